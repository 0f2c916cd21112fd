"""What is known of a gang from the decision logs alone."""

from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import effects, events
from scheduler.core.model import causes, gangs, node_constraints
from scheduler.record import gang_records, journals
from tests.support import small_core

LONG_S = 60.0


def log(folder: Path, term: str) -> journals.Journal:
    return journals.Journal(small_core.core(), folder, f"{term}-muster-0")


def feed(journal: journals.Journal, *happened: events.Event, since: float = 500.0) -> None:
    """Let a second pass before each event."""
    for second, event in enumerate(happened):
        journal.handle(event, since + second)
    journal.close()


def test_a_gang_is_found_with_its_last_run_and_its_devices(tmp_path: Path) -> None:
    gang = small_core.gang("ml/job-train", 2, 4)
    other = small_core.gang("ml/job-train-2", 1, 4)
    again = (events.GangSubmitted(gang), events.Bound(gang.name), events.GangFinished(gang.name))
    feed(log(tmp_path, "20261222T220000.000000"), events.Tick(), events.GangSubmitted(other), *again, *again)
    record = gang_records.find(tmp_path, "ml", ["train", "job-train"], LONG_S)
    assert record is not None and record.key == "ml/job-train" and record.gang == gang
    assert [step.event for step in record.steps] == ["GangSubmitted", "Bound", "GangFinished"]
    assert isinstance(record.steps[0].follows[0], effects.Start)
    nodes = gang_records.node_devices(tmp_path, record.fleet)
    assert record.placement is not None
    assert {nodes[grant.node][0] for grant in record.placement.grants} <= set(small_core.NAMES)
    assert gang_records.find(tmp_path, "ml", ["job-trai"], LONG_S) is None


def test_a_run_goes_on_under_the_next_leader(tmp_path: Path) -> None:
    gang = small_core.gang("ml/train", 1, 4)
    first = log(tmp_path, "20261222T220000.000000")
    feed(first, events.GangSubmitted(gang), events.Bound(gang.name))
    grants = first.machine.placed_gangs[gang.name].placement.grants
    feed(log(tmp_path, "20261223T030000.000000"), events.Adopted(gang, grants), events.GangFinished(gang.name), since=7)
    record = gang_records.find(tmp_path, "ml", ["train"], LONG_S)
    assert record is not None
    assert [step.event for step in record.steps] == ["GangSubmitted", "Bound", "Adopted", "GangFinished"]
    assert record.steps[-1].at - record.steps[0].at == 5 * 3600 + 1
    assert gang_records.ended(tmp_path, 10) == [(record.steps[-1].at, "ml/train")]


def test_a_search_that_takes_too_long_reports_how_far_it_came(tmp_path: Path) -> None:
    feed(log(tmp_path, "20261222T220000.000000"), events.Tick())
    with pytest.raises(gang_records.TooLong, match="20261222T220000"):
        gang_records.find(tmp_path, "ml", ["train"], -1.0)


def on_nodes(*required: node_constraints.Requirement) -> gangs.Gang:
    gang = small_core.gang("ml/train", 1, 4)
    [role] = gang.roles
    return replace(
        gang, roles=(replace(role, request=replace(role.request, nodes=node_constraints.NodeConstraints(required))),)
    )


@pytest.mark.parametrize(
    "gang",
    [
        on_nodes(node_constraints.Requirement("pool", "In", ("h200",))),
        on_nodes(
            node_constraints.Requirement(
                node_constraints.NODE_NAME_FIELD, "NotIn", tuple(small_core.NAMES), True, "its volume"
            )
        ),
    ],
    ids=["selector", "nested-causes"],
)
def test_a_logged_refusal_has_the_causes_and_the_words_that_it_had(tmp_path: Path, gang: gangs.Gang) -> None:
    journal = log(tmp_path, "20261222T220000.000000")
    [decided] = journal.handle(events.GangSubmitted(gang), 0)
    journal.close()
    [logged] = gang_records.find(tmp_path, "ml", ["train"], LONG_S).steps[0].follows
    assert decided.rejection.causes and logged.rejection == decided.rejection
    assert refusal_messages.text(logged.rejection) == refusal_messages.text(decided.rejection)


def test_facts_of_every_type_come_back_from_json() -> None:
    taints = ((("gpu", "", "NoSchedule"), 2),)
    rules = (gangs.RolesApart("rack", ("a", "b")),)
    cause = causes.Cause.from_facts("Any", taints=taints, rules=rules, rule=gangs.LabelRule("pool", "together", ("a",)))
    assert gang_records._fact(msgspec.json.decode(msgspec.json.encode(cause))) == cause
