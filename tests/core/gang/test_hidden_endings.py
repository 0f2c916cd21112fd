"""A terminating pod of a hidden gang is known twice, as that gang and as a pod. Its GPUs must be freed only once."""

import pytest

from scheduler.core.gang import events
from scheduler.core.gang.diagnosis import blockers
from scheduler.core.gang.reservations import endless_gangs, start_prospects
from scheduler.core.snapshot import snapshots
from tests.core.gang.small_sites import machine, run_on, submit
from tests.support.small_core import gang


def with_terminating_pod(serves):
    """Two nodes of four GPUs. One has a service, and the other a hidden gang. A gang waits for both nodes."""
    core = machine(preempt=False)
    run_on(core, 0, gang("service", 1, 4, serves=True))
    node = core.snapshot.topology.nodes[1].name
    core.handle(events.Occupied("pod/old", node, snapshots.Grant(1, 0b1111, 1000)), 0)
    core.handle(events.GangHidden(gang("hidden", 1, 4, serves=serves), held_as=("pod/old",)), 0)
    core.handle(events.Ending("pod/old"), 0)
    submit(core, gang("wide", 2, 4), 1)
    return core, core.queue.waiting["wide"]


@pytest.mark.parametrize("serves", [False, True])
def test_the_service_is_found_as_the_gang_without_an_end(serves):
    core, entry = with_terminating_pod(serves)
    assert "service" in endless_gangs.EndlessGangs(core).find_endless_blockers(entry)


@pytest.mark.parametrize("serves", [False, True])
def test_a_pod_that_is_ending_anyway_is_no_blocker(serves):
    core, entry = with_terminating_pod(serves)
    assert blockers.find_gangs_that_must_end(core, entry.gang).gang_names == ("service",)


def test_a_gang_can_count_on_the_gpus_of_a_terminating_hidden_gang():
    core, _ = with_terminating_pod(serves=False)
    submit(core, gang("one-node", 1, 4), 2)
    assert start_prospects.assess_whether_gang_will_start(core, "one-node") is start_prospects.Prospect.CERTAIN
    assert start_prospects.assess_whether_gang_will_start(core, "wide") is start_prospects.Prospect.NONE


@pytest.mark.regression
def test_a_hidden_gang_on_an_overcommitted_node_is_freed_once():
    """A node is overcommitted if a DeviceClass provides a pod's nvidia.com/gpu, which is then not in its allocatable."""
    core = machine(preempt=False)
    run_on(core, 0, gang("service", 1, 4, serves=True))
    node = core.snapshot.topology.nodes[1].name
    core.handle(events.Occupied("pod/old", node, snapshots.Grant(1, resources=(("nvidia.com/gpu", 4),))), 0)
    core.handle(events.Occupied("claim/old", node, snapshots.Grant(1, 0b1111, 1000, pods=0)), 0)
    core.handle(events.GangHidden(gang("hidden", 1, 4), held_as=("pod/old", "claim/old")), 0)
    assert node in core.foreign.overcommitted_nodes
    submit(core, gang("wide", 2, 4), 1)
    assert endless_gangs.EndlessGangs(core).find_endless_blockers(core.queue.waiting["wide"]) == ("service",)
