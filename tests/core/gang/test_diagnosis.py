"""The diagnosis drops constraints in turn, and goes by their sources, whatever their words are."""

from dataclasses import replace

import pytest

from scheduler.core.gang import effects, events
from scheduler.core.gang.diagnosis import diagnoses, relaxations
from scheduler.core.model import gangs, node_constraints
from scheduler.core.model.causes import Source
from scheduler.core.model.reasons import Reason
from tests.support.small_core import NAMES, core, gang


def lower(by: int) -> relaxations.Relaxation:
    return lambda asked: replace(asked, priority=asked.priority - by)


@pytest.mark.parametrize(("fits_from", "found", "searches"), [(-1, 1, 2), (-3, 2, 2), (-4, None, 1)])
def test_the_first_drop_that_suffices_is_found_and_a_true_shortage_costs_one_search(fits_from, found, searches) -> None:
    drops, tried = [lower(0), lower(1), lower(2)], []

    def fits(asked: gangs.Gang) -> bool:
        tried.append(asked)
        return asked.priority <= fits_from

    answer = relaxations.first_relaxation_that_fits(replace(gang("g", 1), priority=0), fits, *drops)
    assert (answer, len(tried)) == (None if found is None else drops[found], searches)


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        (Source.TOPOLOGY_SPREAD, Reason.SPREAD),
        (Source.POD_AFFINITY, Reason.CLOSED),
        (Source.OTHER_DEVICES, Reason.GPUS),
    ],
)
def test_the_source_of_a_requirement_decides_the_reason(source: Source, reason: Reason) -> None:
    machine, rule = core(), node_constraints.build_allowed_nodes_requirement(NAMES[:1], "any words", source)
    asked = gangs.map_node_constraints(gang("g", 2, 4), lambda nodes: replace(nodes, selector=(rule,)))
    event = events.GangSubmitted(asked)
    [effect] = machine.handle(event, 0)
    assert isinstance(effect, effects.Wait) and effect.rejection.reason is Reason.GPUS
    diagnosed = diagnoses.refine_rejection_in_effect(machine, effect, event).rejection
    assert diagnosed.reason is reason and diagnosed.has_cause_from_source(source)
    assert diagnosed.message_argument_of_cause("CapacityElsewhere", "missing") == (None if reason is Reason.GPUS else 4)
    assert diagnoses.diagnose_why_gang_waits(machine, "g") == diagnosed
