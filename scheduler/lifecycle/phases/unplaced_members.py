"""Keeps a gang from starting without a member that it does not count: a pod without devices or room, or a late launcher."""

import functools
import re
import time
from collections.abc import Hashable
from dataclasses import replace

import numpy as np

from scheduler.cluster import world
from scheduler.common.apiserver import timestamps
from scheduler.gang import preemptible_gangs
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.phases.operators import outranked_gangs
from scheduler.model import gangs, names
from scheduler.node_rules import inter_pod_affinity
from scheduler.objects import pods
from scheduler.placement import engine
from scheduler.service.loop import decisions
from scheduler.snapshot import admissions, snapshots
from scheduler.workloads import observed_gangs

VERDICT_S = 2.0
"""kube-scheduler binds or refuses a new pod within milliseconds, and the time of its creation is in whole seconds."""

AGAIN_S = 30.0
"""A gang whose member has no node is looked at so often: no pod of it changes when less important ones take that room."""

FEW_NODES = 4
"""Where no more nodes have room for a member, each is asked whether the gang needs that room itself: two searches."""

NO_ROOM = re.compile(r"0/\d+ nodes are available: \d+ ")
"""kube-scheduler counts nodes by reason where its filters have refused them. What it refuses before it looks at nodes, as
its gang plugins do, may wait for the gang itself.
"""


def awaited(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a gang that has not started as one that still waits, if its devices would stand idle for lack of a member."""
    if gang.plan is not None or not workload.complete or any(member.pod.place for member in workload.members):
        return workload
    living = [pod for pod in core.known.gangs.members(gang.key) if not pod.gone]
    late, left_s = _late_pod(living)
    if left_s > 0:
        core.registry.look_at(gang, now + left_s)
        return replace(workload, waiting_for=f"its {late}")
    unplaced = [pod for pod in living if _waits_alone(pod, core.known)]
    spare = max(0, len(living) - _least(workload, living)) if unplaced else 0
    if len(unplaced) <= spare:
        return workload
    if workload.identity in core.known.leaving.values():
        return workload
    assert workload.gang is not None
    dangers = list(filter(None, (outranked_gangs.danger(core, gang, workload.gang, pod, now) for pod in unplaced)))
    if len(dangers) > spare:
        return replace(workload, waiting_for=dangers[0], unbindable=True)
    may_evict = _may_evict(core, workload)
    if may_evict or _may_reclaim(core, workload):
        judged = _beyond_evictions(core, gang, workload, unplaced, spare, now)
        if judged is not workload or (may_evict and gang.key not in core.machine.held):
            return judged
    refused = [pod for pod in unplaced if NO_ROOM.match(pod.unbound) and not may_evict]
    if len(refused) > spare:
        why = f"room for pod {refused[0].name}, which needs no devices; kube-scheduler says: {refused[0].unbound}"
        return replace(workload, waiting_for=why, unbindable=True)
    unjudged, holding = [pod for pod in unplaced if not pod.unbound], core.holding(gang)
    if holding is not None:  # its gated members go to kube-scheduler now
        left_s = holding.since + VERDICT_S - now if unjudged else 0.0
    else:
        newest = pods.newest_created(pod for pod in unjudged if not pod.gates)
        left_s = timestamps.seconds(newest) + VERDICT_S - time.time() if newest else 0.0
    if left_s <= 0 or (holding is None and core.machine.knows(gang.key)):
        return workload
    core.registry.look_at(gang, now + left_s)
    return replace(workload, waiting_for="nodes for its pods without devices")


def _beyond_evictions(
    core: decisions.Decisions,
    gang: tracked_gangs.TrackedGang,
    workload: observed_gangs.ObservedGang,
    unplaced: list[pods.Pod],
    spare: int,
    now: float,
) -> observed_gangs.ObservedGang:
    """Return a gang that may evict as one that waits, if members would have no node whoever left.

    kube-scheduler can't be asked: it sees these pods only after the evictions.
    """
    asked = workload.gang
    assert asked is not None
    unplaced = [inter_pod_affinity.with_near_nodes(pod, core.known) for pod in unplaced]
    news = [pod for pod in unplaced if core.known.look_for(pod.nodes)]
    alike = {_wants(pod): pod for pod in unplaced}
    nodeless = {wants for wants, pod in alike.items() if _has_no_node(core, asked, pod)}
    hopeless = [pod for pod in unplaced if _wants(pod) in nodeless]
    if news or (hopeless and core.known.fleet_changed):  # the next turn has the labels that they select
        core.registry.look_at(gang, now + patience.LOOK_S)
        core.known.wake.set()
        if any(pod.gates for pod in unplaced):  # they keep it from starting, and lose their gates unless it is whole
            return replace(workload, gang=replace(asked, preempts=False))
        return replace(workload, waiting_for="nodes for its pods without devices")
    if len(hopeless) <= spare:
        return workload
    core.registry.look_at(gang, now + AGAIN_S)
    why = f"room for pod {hopeless[0].name}, which needs no devices; no eviction would make that"
    said = hopeless[0].unbound and f"; kube-scheduler says: {hopeless[0].unbound}"
    return replace(workload, waiting_for=why + said, unbindable=True)


def _wants(pod: pods.Pod) -> Hashable:
    return pod.nodes, pod.cpu_milli, pod.memory_mib, pod.priority


def _has_no_node(core: decisions.Decisions, gang: gangs.Gang, pod: pods.Pod) -> bool:
    """Return whether no node admits a member and has its CPU and memory, even without all that may leave for its gang."""
    machine, fleet = core.machine, core.compiled.topology
    if len(fleet.nodes) < len(core.known.store["nodes"]):
        return False
    admitted = admissions.admitted(fleet, pod.nodes).both.copy()
    admitted[[fleet.row[name] for name in core.known.live.unfit(pod.nodes) if name in fleet.row]] = False

    def able(room: snapshots.Snapshot) -> list[int]:
        fitting = admitted & (room.cpu_free >= pod.cpu_milli) & (room.memory_free >= pod.memory_mib)
        return [int(row) for row in np.flatnonzero(fitting)[: FEW_NODES + 1]]

    rows = able(machine.snapshot)
    if not admitted.any() or len(rows) > FEW_NODES or not fleet.gpus[rows].all():
        return not admitted.any()
    room = preemptible_gangs.room_without(machine, gang, max(gang.in_pods, pod.priority), machine.foreign.waiting)
    rows = able(room)
    if len(rows) > FEW_NODES or gang.name in machine.held:  # that room is what its own pods leave
        return not rows
    return all(_crowds_out(core, gang, pod, room, row) for row in rows)


def _crowds_out(core: decisions.Decisions, gang: gangs.Gang, pod: pods.Pod, room: snapshots.Snapshot, row: int) -> bool:
    """Return whether a gang lacks room only because its member takes CPU and memory of a node."""
    machine, left = core.machine, room.copy()
    left.hold(snapshots.Grant(row, cpu_milli=pod.cpu_milli, memory_mib=pod.memory_mib, pods=0))
    fits = functools.partial(engine.fits, gang=gang, score=machine.scoring, tiers=machine.tiers)
    return not fits(left) and fits(room)


def is_in_the_way(core: decisions.Decisions, gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether a node that is kept for a gang has become too full, with one of its own members."""
    taken = set(filter(core.machine.foreign.is_overfull, {pod.node for pod in core.view.companions(gang.workload)}))
    grants = gang.placement.grants if taken and gang.placement else ()
    return any(core.compiled.topology.nodes[grant.node].name in taken for grant in grants)


def _late_pod(living: list[pods.Pod]) -> tuple[str, float]:
    """Return the late pod set that a gang lacks, and for how long it still waits for that: others would take its room."""
    said = {pod.annotations.get(names.LATE_POD, "") for pod in living} - {""}
    newest = pods.newest_created(living) if said and names.THIS_POD not in said else ""
    return (min(said), timestamps.seconds(newest) + patience.BEHIND_S - time.time()) if newest else ("", 0.0)


def _may_evict(core: decisions.Decisions, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether less important gangs run, which may have to leave for a gang: their CPUs may be what its member lacks."""
    machine, gang = core.machine, workload.gang
    assert gang is not None
    return machine.config.preempt and any(held.gang.priority < gang.priority for held in machine.held)


def _may_reclaim(core: decisions.Decisions, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether borrowers run, which may have to leave for a gang."""
    machine = core.machine
    assert workload.gang is not None
    return bool(machine.config.preempt and machine.ledger.quotas and preemptible_gangs.names(machine, workload.gang))


def _waits_alone(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod without devices lacks a node, and can get one before the rest of its gang does."""
    if pod.claims or pod.node or set(pod.gates) - {names.GATE}:
        return False
    return not (pod.group or pod.spread or inter_pod_affinity.follows_waiting(pod, known))


def _least(workload: observed_gangs.ObservedGang, living: list[pods.Pod]) -> int:
    """Return how many pods a gang needs, those without devices included."""
    gang = workload.gang
    assert gang is not None
    if workload.min_member or gang.minimum < gang.size:
        return workload.min_member or gang.minimum
    size = workload.members[0].pod.annotations.get(names.GANG_SIZE, "")
    return int(size) if size.isdecimal() else len(living)
