"""Keeps a gang that has lost pods on its nodes during its grace period, and while a restart would not help.

The grace period starts over after a change of leader.
"""

import itertools
import math
from dataclasses import dataclass, field, replace

from scheduler.controller.lifecycle import actions, patience
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import wanted_capacity
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.core.gang import effects
from scheduler.core.gang.strategies import repairs
from scheduler.core.model import gangs, node_constraints, requests
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches, informer_gaps
from scheduler.inputs.node_rules import inter_pod_affinity, volume_binding
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import identities, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups, group_rules
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

SUBGROUP_GRACE_S = 120.0
"""The minimum grace period for a subgroup to replace its lost pods."""


@dataclass(slots=True, eq=False)
class SubgroupEvictions:
    """Evicts the remaining pods of optional subgroups that are below their minimum, if a waiting gang then fits.

    Attributes
    ----------
    _due : dict of gang key to list
        The remaining pods of each subgroup whose grace period is over.
    """

    ctx: Context
    _due: dict[str, list[list[pods.Pod]]] = field(default_factory=dict)

    def step(self, identity: observed_gangs.Identity, now: float) -> Step[None]:
        """Update the timers of a gang's subgroups, and evict at most one expired subgroup whose capacity is needed."""
        self._due.pop(identity.key, None)
        gang = self.ctx.registry.gangs.get(identity.key)
        if gang is None:
            return
        before, gang.recovery.subgroups_since = gang.recovery.subgroups_since, {}
        if not operators.of(identity).of_batch_scheduler or gang.plan is None or gang.workload.evicted:
            return
        if not self.ctx.machine.config.preempt or not (stale := self._stale(identity)):
            return
        since = gang.recovery.subgroups_since = {name: before.get(name, now) for name in stale}
        grace_s = {name: batch_pod_groups.grace_s(rest, self.ctx.objects) for name, rest in stale.items()}
        due = {name: since[name] + max(SUBGROUP_GRACE_S, grace_s[name]) for name in stale}
        self._due[identity.key] = [rest for name, rest in stale.items() if now >= due[name]]
        yield WakeAt(gang, max(min(due.values()), now + patience.REPORT_S))
        for name, rest in stale.items():
            if now >= due[name] and (by := self._claimant(gang, rest)):
                yield actions.request_eviction(gang, effects.Eviction.STALE_SUBGROUP, name, only=rest, by=by)
                # The freed devices may complete another subgroup, so restart the other grace periods.
                gang.recovery.subgroups_since = dict.fromkeys(stale, now)
                return

    def _stale(self, identity: observed_gangs.Identity) -> dict[str, list[pods.Pod]]:
        members, objects = self.ctx.members(identity.key), self.ctx.objects
        group = batch_pod_groups.of(members[0], objects) if members else None
        if group is None or group.name != identity.owner:
            return {}
        if group_rules.beside(identity.namespace, group_rules.marked(group.name), members, objects):
            return {}  # a subgroup may have pods of those gangs too
        try:
            return group.stale(members)
        except ValueError:  # the gang's status reports the error
            return {}

    def _claimant(self, gang: TrackedGang, rest: list[pods.Pod]) -> effects.Claimant | None:
        """Return a waiting gang that needs the capacity of the pods `rest`, alone or with other incomplete subgroups."""
        machine, tracked = self.ctx.machine, self.ctx.registry.gangs
        if not (own := self._spare(gang, rest)):
            return None
        rests = ((tracked[key], each) for key, several in self._due.items() if key in tracked for each in several)
        idle = [
            (machine.placed_gangs[other.key].gang, grant) for other, each in rests for grant in self._spare(other, each)
        ]
        waiting, _ = wanted_capacity.needed_by(machine, machine.placed_gangs[gang.key].gang, own, idle)
        return effects.Claimant.from_gang(waiting) if waiting else None

    def _spare(self, gang: TrackedGang, rest: list[pods.Pod]) -> list[snapshots.Grant]:
        """Return the allocations of a subgroup's remaining pods `rest`, or nothing if they may not be evicted."""
        placed = self.ctx.placed_gang(gang)
        if (
            placed is None
            or not gang.settled
            or not placed.may_be_preempted
            or self.ctx.machine.gang_history.violated_budget_counts.get(gang.key)
        ):
            return []
        uids = {pod.uid for pod in rest} if all(pod.replaceable for pod in rest) else set()
        return [grant for uid, grant in zip(gang.ranked, placed.placement.grants, strict=False) if uid in uids]


def hold_in_place_for_grace_period(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float
) -> Verdict | None:
    """Let a gang below its minimum keep its nodes until its grace period expires, and allow a restart after that."""
    asked = workload.gang
    if asked is None:
        return None
    members = [member.pod for member in workload.members]
    grace_s = batch_pod_groups.grace_s(members, ctx.objects) if asked.waits_in_place else 0.0
    if not (0 < grace_s < math.inf and _is_stale(ctx, workload, asked.min_pods_to_start)):
        gang.recovery.stop_grace()
        return None
    gang.recovery.start_grace(grace_s, now)
    if now < gang.recovery.grace_until:
        return Verdict(workload, gang.recovery.grace_until)
    return Verdict(replace(workload, gang=replace(asked, waits_in_place=False)))


def hold_in_place_if_restart_is_futile(
    ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float
) -> Verdict | None:
    """Prevent the restart of a gang below its minimum if a restart is forbidden, unnecessary or would find no nodes."""
    asked = workload.gang
    if asked is None or asked.waits_in_place or gang.plan is None or gang.key not in ctx.machine.placed_gangs:
        return None
    if not 0 < gang.count_ranked(workload) < asked.min_pods_to_start:
        return None
    if yields_soon(ctx, gang, workload) or budgets_against_restart(ctx, gang, workload):
        return Verdict(replace(workload, gang=replace(asked, waits_in_place=True)))
    anew = as_recreated(workload, asked, ctx.cache)
    if anew is None or repairs.fits_after_evicting_gangs(
        ctx.machine, inter_pod_affinity.without_affinity(anew), (), (gang.key,)
    ):
        return None
    return Verdict(replace(workload, gang=replace(asked, restart_is_futile=True)))


def budgets_against_restart(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> list[str]:
    """Return the PodDisruptionBudgets that forbid restarting a gang that runs below its minimum."""
    if gang.plan is None or workload.gang is None or gang.count_ranked(workload) >= workload.gang.min_pods_to_start:
        return []
    space = workload.identity.namespace
    if informer_gaps.may_miss_disruption_budgets(ctx.cache.store, space):
        return ["(unknown)"]
    budgets = {key: budget for key, budget in ctx.stored("budgets").items() if key[0] == space}
    if budgets and ctx.victims:  # the disruption controller may not have counted these evictions yet
        there = ctx.cache.indexed.in_namespace(space)
        budgets = {key: disruption_budgets.corrected(each, there, ctx.victims) for key, each in budgets.items()}
    return disruption_budgets.forbidding(budgets, plan_members.evicted_with(ctx.cache, workload)) if budgets else []


def yields_soon(ctx: Context, gang: TrackedGang, workload: ObservedGang) -> bool:
    """Return whether a terminating pod of the gang is about to free a usable node for a new pod that is anti-affine to it."""
    had = set(gang.ranked)
    new = [member.pod for member in workload.members if member.pod.uid not in had]
    if not new:
        return False
    everyone = ctx.members(identities.base(gang.workload.identity).key)
    terminating = (
        pod for pod in everyone if pod.node and pod.deleting and not (pod.finished or ctx.overdue.any_of((pod,)))
    )
    return any(
        inter_pod_affinity.are_apart(old, pod, ctx.cache) and not ctx.compiled.closes(old.node, pod.nodes)
        for old in terminating
        for pod in new
    )


def as_recreated(workload: ObservedGang, asked: gangs.Gang, cache: caches.ClusterCache) -> gangs.Gang | None:
    """Return the gang with the volume and inter-pod constraints that would apply if its running pods were recreated.

    Return None if there are none. Running pods are read without these constraints, so the decision machine would move
    them to unusable nodes. A role whose pods differ is split and loses its topology constraint, so the result may fit
    where the real gang does not, but never the reverse.
    """
    with cache.unchanged():
        ties = {member.rank: ties_of(member.pod, cache) for member in workload.members if member.pod.node}
    if not any(any(each) for each in ties.values()):
        return None
    roles, ranks = [], itertools.count()
    for role in asked.roles:
        runs = [
            (tie, len(list(same))) for tie, same in itertools.groupby(ties.get(next(ranks)) for _ in range(role.count))
        ]
        for number, (tie, count) in enumerate(runs):
            request = _tied(role.request, *tie) if tie else role.request
            part = gangs.Role(f"{role.name}/{number}" if number else role.name, count, request)
            roles.append(part if len(runs) > 1 else replace(role, request=request))
    return replace(asked, roles=tuple(roles))


def ties_of(
    pod: pods.Pod, cache: caches.ClusterCache
) -> tuple[volumes.Terms, tuple[node_constraints.Requirement, ...]]:
    """Return the node constraints from the pod's non-ephemeral volumes, and those from inter-pod affinity."""
    lasting = replace(pod, volumes=tuple(volume for volume in pod.volumes if volume.coming is None))
    return volume_binding.bound(lasting, cache), inter_pod_affinity.requirements(pod, cache)


def _tied(
    request: requests.PodRequest, places: volumes.Terms, beside: tuple[node_constraints.Requirement, ...]
) -> requests.PodRequest:
    return request.map_node_constraints(lambda nodes: volumes.joined(nodes, [places, (beside,)]))


def _is_stale(ctx: Context, workload: ObservedGang, minimum: int) -> bool:
    """Return whether a gang is below its minimum size while pods of it, or of another part of its workload, run."""
    if ctx.machine.is_waiting_for_missing_pods(workload.identity.key):
        return True
    everyone = ctx.members(identities.base(workload.identity).key)
    return sum(_runs(member.pod) for member in workload.members) < minimum and any(map(_runs, everyone))


def _runs(pod: pods.Pod) -> bool:
    return bool(pod.has_devices and pod.place) and not (pod.is_finished_or_abandoned or pod.deleting)
