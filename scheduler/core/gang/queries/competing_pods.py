"""Whether the devices that an eviction frees would go to pods that wait in kube-scheduler's queue.

Nothing reserves a device plugin's devices, and a gang is ungated only when all of its devices are free. So a pod without
the gate always comes first.

Some pending pods do not compete: those of a lower priority, unless they count against another tenant's quota; those of
another scheduler's gang; and those that may stay pending beside free GPUs, for a volume, a claim or a rule between pods.
A gang that has waited long enough reclaims its quota even so, if borrowers hold enough for it and for the pending pods.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.disruption_limits import Competitor
from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import bulk, snapshots

type Grants = Sequence[snapshots.Grant]

COMPETITOR_TIMEOUT_S = 300.0
"""How long a gang waits before it reclaims despite competitors. Otherwise one pending pod would void every guarantee."""

SPARE_NODES = 32
"""On how many further nodes such a gang looks for borrowers, in case that competitors take the first ones."""


def find_competing_pods_and_nodes(
    state: state_views.StateView, gang: gangs.Gang
) -> Iterator[tuple[Competitor, set[str]]]:
    """Yield the pending pods that would get freed devices before a gang, each with the nodes on which both could run."""
    fleet = state.scoring.topology
    for each in _list_competitors(state, gang):
        both = (
            _count_fitting_pods_per_node(state, node_capacity.empty_cluster_snapshot(fleet), each) > 0
        ) & state.usable_nodes_in_empty_cluster(gang).nodes
        if nodes := {fleet.nodes[row].name for row in np.flatnonzero(both & state.snapshot.up).tolist()}:
            yield each, nodes


def has_wait_for_competitors_expired(state: state_views.StateView, entry: queues.QueueEntry | None) -> bool:
    """Return whether a gang has waited long enough to reclaim its quota, although competitors exist.

    Competitors are pending pods that would get the freed devices first. Without any, the result is False.
    """
    return bool(state.disruptions.competitors) and entry is not None and entry.since + COMPETITOR_TIMEOUT_S <= state.now


def find_contested_nodes(state: state_views.StateView, gang: gangs.Gang) -> set[str]:
    """Return the nodes that suit both the gang and a pending pod which would get freed devices before it."""
    return {node for _, nodes in find_competing_pods_and_nodes(state, gang) for node in nodes}


def find_nodes_lost_to_competitors(
    state: state_views.StateView, gang: gangs.Gang, victim_grants: Grants, planned_grants: Grants
) -> set[str]:
    """Return the nodes on which competitors would take a gang's `planned_grants` once `victim_grants` are freed.

    There are none if the victims free enough for both, whichever nodes kube-scheduler chooses.
    """
    if not (victim_grants and (ahead := _list_competitors(state, gang))):
        return set()
    after, rows = (
        state.capacity.free_capacity_after_terminations(gang, victim_grants),
        {grant.node for grant in planned_grants},
    )
    opened, contested, coming = rows.intersection(grant.node for grant in victim_grants), set[int](), []
    for each in ahead:
        if own := opened.intersection(np.flatnonzero(_count_fitting_pods_per_node(state, after, each)).tolist()):
            contested |= own
            coming.append(each)
    if not coming:
        return set()
    pods = sum(each.count for each in coming)
    if (rest := _copy_with_grants_taken(after, planned_grants)) is not None:
        beside = np.minimum.reduce([_count_fitting_pods_per_node(state, rest, each) for each in coming])
        contested = {row for row in contested if beside[row] < pods}
    gpus, usable = np.bitwise_count(after.free_mask), state.usable_nodes_in_empty_cluster(gang).nodes & after.up
    most = max([1, *(int(gpus[row]) for row in contested)])
    spare = [row for row in {grant.node for grant in victim_grants} - rows if usable[row] and gpus[row] >= most]
    # A pod that is too large for the gang's nodes can still take a spare one.
    pods += sum(
        each.count
        for each in ahead
        if each not in coming and _count_fitting_pods_per_node(state, after, each)[spare].any()
    )
    return set() if len(spare) >= pods else {after.topology.nodes[row].name for row in contested}


def _list_competitors(state: state_views.StateView, gang: gangs.Gang) -> list[Competitor]:
    """Return the pending pods that would get freed devices before the gang does.

    These are neither its own pods nor those that kube-scheduler would preempt for it, unless a quota may protect them.
    """

    def yields(each: Competitor) -> bool:
        is_weaker = state.config.preempt and gang.preempts and each.priority < gang.kube_preemption_priority_threshold
        return is_weaker and (each.tenant in ("", gang.tenant) or not state.ledger.quotas)

    return [each for each in state.disruptions.competitors if each.gang != gang.name and not yields(each)]


def _count_fitting_pods_per_node(
    state: state_views.StateView, free: snapshots.Snapshot, competitor: Competitor
) -> node_capacity.Counts:
    return node_capacity.pod_count_upper_bound_by_node(free, competitor.request, state.scoring.compile_request)


def _copy_with_grants_taken(free: snapshots.Snapshot, grants: Grants) -> snapshots.Snapshot | None:
    """Return a copy of `free` in which the grants are allocated, or None if they are not all free."""
    rest = free.copy()
    try:
        bulk.take_all(rest, grants)
    except snapshots.InvariantError:
        return None
    return rest
