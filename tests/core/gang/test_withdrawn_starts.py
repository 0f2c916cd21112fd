"""A start that is taken back within its event evicts nobody, unless the gang that goes first needs the capacity."""

import pytest

from scheduler.core.gang import decision_machine, effects, events, queue_config
from scheduler.core.gang.handlers import commits
from scheduler.core.gang.queries import demands
from scheduler.core.gang.ways import victims
from scheduler.core.model import gangs, requests
from tests.support import installed, small_core
from tests.support.small_core import gang


@pytest.mark.regression
@pytest.mark.parametrize("scarce", ["nodes", "quota"])
@pytest.mark.parametrize(("gpus", "later_gpus", "evictions"), [(4, 0, 1), (2, 2, 1), (4, 4, 2)])
def test_victims_are_spared_unless_the_later_stage_needs_them(scarce, gpus, later_gpus, evictions):
    """`wide` preempts two jobs of four GPUs, and `urgent` preempts `wide` before anybody hears of that."""
    nodes, quotas = (2, ()) if scarce == "nodes" else (6, (queue_config.Quota("default", 8),))
    machine = decision_machine.Machine(small_core.compiled(small_core.NAMES[:nodes]), installed.queue(quotas=quotas))
    later = [gangs.Role("later", 1, requests.PodRequest(gpus=later_gpus))] if later_gpus else []
    urgent = gangs.with_later_roles(gang("urgent", 1, gpus, priority=2), later)
    for name in "ab":
        machine.handle(events.GangSubmitted(gang(name, 1)), 0)
    for each in gang("wide", 2, priority=1), urgent:
        machine.handle(events.GangSubmitted(each, absent=True), 1)  # No pass lets them preempt.
    for name in "wide", "urgent":
        demand = demands.of_waiting(machine.queue.waiting[name])
        assert commits.commit(machine, victims.VictimSearch(machine, demand).propose())
    decided = machine.outbox.emitted
    assert [each.gang.name for each in decided if isinstance(each, effects.Start)] == ["urgent"]
    assert [each.by.gang for each in decided if isinstance(each, effects.Evict)] == ["urgent"] * evictions
    assert len(machine.held) == 3 - evictions
    assert not any(machine.records.of(each.gang.name).was_evicted for each in machine.held)
    machine.check_invariants()
