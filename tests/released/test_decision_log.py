"""The decision log of a release comes out of today's decision machine as it was written."""

import json
import typing

import pytest

from scheduler.gang import effects, events
from scheduler.record import journals, replays
from tests.released import stored

LOG = stored.RELEASE / "decisions"
SECOND = stored.RELEASE.with_name("f5088670") / "decisions"


def test_the_log_has_every_event_and_every_effect_of_its_release() -> None:
    lines = [json.loads(line) for path in LOG.glob("decisions-*") for line in path.read_text().splitlines()[1:]]
    kinds = {line["kind"] for line in lines} | {effect["kind"] for line in lines for effect in line["effects"]}
    assert len(kinds) == 25
    assert all(hasattr(events, kind) or hasattr(effects, kind) for kind in kinds)


def test_every_decision_comes_out_again() -> None:
    replayed = replays.replay(LOG)
    assert replayed.difference is None
    assert (replayed.events, replayed.starts, replayed.refusals, replayed.evictions) == (220, 42, 12, 6)


def test_the_logs_of_the_second_release_have_every_event_effect_and_eviction() -> None:
    lines = [json.loads(line) for path in SECOND.glob("decisions-*") for line in path.read_text().splitlines()[1:]]
    done = [effect for line in lines for effect in line["effects"]]
    assert len({line["kind"] for line in lines}) == 29
    assert {line["kind"] for line in lines} <= {kind.__name__ for kind in typing.get_args(events.Event)}
    assert len({effect["kind"] for effect in done}) == 7
    assert len({effect["reason"] for effect in done if effect["kind"] == "Evict"}) == 7


@pytest.mark.parametrize("term", journals.terms(SECOND))
def test_every_decision_of_the_second_release_comes_out_again(term: str) -> None:
    replayed = replays.replay(SECOND, term)
    assert replayed.difference is None and replayed.starts > 0
