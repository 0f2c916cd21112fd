"""Starts the pods without devices (companions) of a gang that has its placement, ahead of the pods with devices.

They go first because they hold no GPU if the start fails after all.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from scheduler.controller.lifecycle import transitions
from scheduler.controller.lifecycle.actions import CountForeignUsage, Decide, Do, Requeue, SetAside, Step, Task, Ungate
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import gated_members
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.planning import companion_limits
from scheduler.core.gang import events
from scheduler.core.gang.constraints import companion_nodes, gangs_with_companions
from scheduler.core.model import gangs
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import snapshots


class _Nodes(NamedTuple):
    """The nodes of the companions, or None if they are left to their scheduler, and the capacity that was assumed."""

    found: companion_nodes.Assignment | None
    free: snapshots.Snapshot


def start(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Ungate or bind the companions that go first, and return whether the pods with devices may follow now."""
    asked = gang.workload.gang
    if asked is None or asked.companions is None:
        return True
    if (nodes := _nodes(ctx, gang, asked)) is None:
        yield from _place_again(ctx, gang, asked)
        return False
    placement, actions = gang.placement, list(_ungates(ctx, gang, asked, nodes))
    early = actions[: len(nodes.found.early)] if nodes.found else actions
    first = [each for each in early if gated_members.is_gated(each.pod)]
    yield _setting_aside(actions)
    if gang.placement is not placement:  # another gang has preempted it meanwhile
        return False
    if first and (yield from _passes_dry_run(ctx, gang, now)):
        for each in first:
            yield from gated_members.ungate_unless_it_preempts(ctx, gang.key, each, now)
        yield CountForeignUsage()
    return not first


def set_aside(ctx: Context, gang: TrackedGang) -> Step[None]:
    """Count the companions of a gang that was just placed on their nodes, before the next gang is submitted."""
    asked = gang.workload.gang
    if asked and asked.companions and gang.key in ctx.machine.placed_gangs and (nodes := _nodes(ctx, gang, asked)):
        yield _setting_aside(_ungates(ctx, gang, asked, nodes))


def _setting_aside(actions: Iterable[Ungate]) -> SetAside:
    return SetAside([(each.pod, each.expected) for each in actions if gated_members.is_gated(each.pod)])


def _nodes(ctx: Context, gang: TrackedGang, asked: gangs.Gang) -> _Nodes | None:
    """Find the companions' nodes on free capacity, or else on capacity that is about to be freed. None if there are none."""
    machine, placement = ctx.machine, ctx.machine.placed_gangs[gang.key].placement
    assert asked.companions is not None

    own = {f"pod/{each.pod.uid}" for each in gang.workload.companions if each.pod.uid in ctx.cache.plans.set_aside}

    def leaving() -> Iterator[set[str]]:
        yield set()
        yield machine.foreign.terminating
        if asked.preempts and machine.foreign.lowest_preemptible_priority < asked.kube_preemption_priority_threshold:
            yield machine.foreign.terminating | machine.foreign.preemptible_pods_on(
                ctx.compiled.topology.row, asked.kube_scheduler_priority
            )

    for freed_holders in leaving():
        free = machine.capacity.free_capacity_without_pods(asked, own | freed_holders, placement.grants)
        if found := gangs_with_companions.assign_nodes_to_companions(free, asked, placement):
            return _Nodes(found, free)
    free = machine.capacity.free_capacity_without_pods(asked, own, placement.grants)
    return (
        _Nodes(None, free) if gangs_with_companions.companion_roles_that_fit_nowhere(free, asked.companions) else None
    )


def _place_again(ctx: Context, gang: TrackedGang, asked: gangs.Gang) -> Step[None]:
    """Replace a placement that leaves the companions no nodes, such as one made before they existed, or give it up."""
    yield from gated_members.free_nodes(ctx, gang.key)
    yield Decide(events.GangChanged(asked))
    if gang.key in ctx.machine.placed_gangs and _nodes(ctx, gang, asked) is None:
        gang.waits()
        yield Decide(events.BindFailed(gang.key), Cause("CompanionsDisplaced"))
    yield Requeue(gang)


def _ungates(ctx: Context, gang: TrackedGang, asked: gangs.Gang, nodes: _Nodes) -> Iterator[Ungate]:
    """Yield the action for each companion, first for those that go ahead of the pods with devices."""
    members, placement = list(gang.workload.companions), ctx.machine.placed_gangs[gang.key].placement
    assert asked.companions is not None
    if nodes.found is None:
        roles = gangs_with_companions.companion_roles_that_fit_nowhere(nodes.free, asked.companions)
        nodeless = (each.pod for each in members if each.role in roles)
        yield from (Ungate(pod, gated_members.too_full(ctx, gang.key, pod)) for pod in nodeless)
        return
    every = (*nodes.found.early, *nodes.found.late, *gangs_with_companions.role_and_node_of_pods(asked, placement))
    left = gangs_with_companions.snapshot_minus_non_device_resources(nodes.free, placement)
    for index, (role, node) in enumerate(every[: len(members)]):
        pod = members.pop(next(turn for turn, each in enumerate(members) if each.role == role)).pod
        expected = left.topology.nodes[node].name
        yield Ungate(pod, required=companion_limits.of(left, asked.companions, every, index), expected=expected)


def _passes_dry_run(ctx: Context, gang: TrackedGang, now: float) -> Step[bool]:
    """Return whether the API server would let every role start. If it would not, give up the placement."""
    if gang.dry_run is None:
        yield Do(Task.DRY_RUN, gang)
        return False
    if problem := gang.dry_run.problem:
        gang.write_failed(None, now)
        ctx.refused.hold_back(gang, now)
        yield from transitions.after_failed_write(ctx, gang, problem, now)
        yield Requeue(gang)
    return problem == ""
