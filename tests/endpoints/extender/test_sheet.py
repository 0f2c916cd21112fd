"""What is put together from pieces decodes to the same as what is encoded plainly."""

import json

import numpy as np
from hypothesis import given, strategies

from scheduler.common.http import extender_messages
from scheduler.endpoints.extender import extenders, node_names

NAMES = strategies.text(strategies.characters(exclude_categories=["Cs"]), min_size=1, max_size=6)
NAMES |= strategies.sampled_from(["n-0", "n-1", ",", '"', "\\", '",', "\n"])
FLEETS = strategies.lists(NAMES, unique=True, max_size=8)


@strategies.composite
def asked(draw: strategies.DrawFn) -> tuple[node_names.NodeAnswers, list[str]]:
    """Draw a fleet and names that are asked about: some of it, some of none, some twice."""
    fleet, others = draw(FLEETS), draw(FLEETS)
    return node_names.NodeAnswers(fleet), draw(
        strategies.lists(strategies.sampled_from([*fleet, *others, "n"]), max_size=12)
    )


@given(asked(), strategies.data(), strategies.integers(0, 3))
def test_filter(asking: tuple[node_names.NodeAnswers, list[str]], data: strategies.DataObject, passing: int) -> None:
    known, names = asking
    numbers = data.draw(
        strategies.lists(strategies.integers(extenders.FITS, 2), min_size=len(names), max_size=len(names))
    )
    causes = np.array([numbers[names.index(name)] for name in names], dtype=np.int64)  # one cause for each node
    sentences = ('no "room"', "down\n", "full")
    plain = extenders.FilterVerdict(names, causes, sentences, passing)
    quick = extenders.FilterVerdict(names, causes, sentences, passing, known.quoted(names, known.rows(names)))
    assert json.loads(quick.encoded()) == json.loads(plain.encoded())
    answer = json.loads(quick.encoded())
    assert [*answer["NodeNames"]] == plain.feasible and answer["FailedNodes"] == plain.failed
    assert answer["FailedAndUnresolvableNodes"] == plain.hopeless
    assert {*answer["NodeNames"], *answer["FailedNodes"], *answer["FailedAndUnresolvableNodes"]} == set(names)


@given(asked(), strategies.data(), strategies.sampled_from([1, 10, 121]))
def test_prioritize(asking: tuple[node_names.NodeAnswers, list[str]], data: strategies.DataObject, step: int) -> None:
    known, names = asking
    most = len(known.names)
    numbers = data.draw(strategies.lists(strategies.integers(0, most), min_size=len(names), max_size=len(names)))
    places = np.array(numbers, dtype=np.int64)
    plain = extenders.Ranks(names, places).encoded(step)
    quick = extenders.Ranks(names, places, known.rows(names), known).encoded(step)
    assert json.loads(quick) == json.loads(plain)
    assert json.loads(quick) == [
        {"Host": name, "Score": step * place} for name, place in zip(names, numbers, strict=True)
    ]


def test_names_are_found_whoever_made_them() -> None:
    known = node_names.NodeAnswers(["n-0", "n-1"])
    assert known.rows(["n-1", "x", "n-0", "n-1"]).tolist() == [1, node_names.UNKNOWN, 0, 1]
    assert known.row("n-1") == 1 and known.row("x") == node_names.UNKNOWN
    assert (
        extender_messages.encode(["n-1", "x"])
        == b"[" + b",".join(known.quoted(["n-1", "x"], known.rows(["n-1", "x"]))) + b"]"
    )
