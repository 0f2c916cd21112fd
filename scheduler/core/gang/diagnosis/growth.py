"""Diagnoses why the new pods of a running gang do not fit next to its existing pods."""

from collections import Counter
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np

from scheduler.core.gang.constraints import replacements
from scheduler.core.gang.diagnosis import probes, relaxations, shortfalls
from scheduler.core.gang.queries import placing, pod_fitting
from scheduler.core.model import gangs, requests
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.placement import alternatives, engine
from scheduler.core.placement.feasibility import short_resources
from scheduler.core.snapshot import snapshots, trees


@dataclass
class GrowthProbe(probes.PlacementProbe):
    """Read-only placement queries about the new pods of a running gang.

    `stays` has each pod's previous rank, or -1 for a new pod.
    """

    stays: tuple[int, ...] = field(kw_only=True)

    @cached_property
    def running_grants_by_rank(self) -> replacements.RunningGrants:
        """The grants of the pods that keep running, by rank."""
        return pod_fitting.grants_of_kept_pods(self.machine, self.gang, self.stays)

    @cached_property
    def effective_request(self) -> gangs.Gang:
        """The gang with exclusions added for the domains that it may not use."""
        return placing.build_restricted_request(self.machine, self.gang)

    @cached_property
    def free_capacity(self) -> snapshots.Snapshot:
        """The capacity available to the new pods, including the grants of the gang's lost pods."""
        grants = self.machine.placed_gangs[self.gang.name].placement.grants
        return self.machine.capacity.free_capacity_for(
            self.gang, [grant for old, grant in enumerate(grants) if old not in self.stays]
        )

    @cached_property
    def unplaced_pod_counts_by_role(self) -> list[tuple[gangs.Role, int]]:
        """The roles that have unplaced pods, with the number of those."""
        running = Counter(role.name for _, role, _ in self.effective_request.pods_at_ranks(self.running_grants_by_rank))
        return [(role, count) for role in self.effective_request.roles if (count := role.count - running[role.name])]

    @cached_property
    def new_pods_as_gang(self) -> gangs.Gang:
        """The unplaced pods as a separate gang, without topology or inter-pod constraints."""
        counts = Counter[requests.PodRequest]()
        for role, count in self.unplaced_pod_counts_by_role:
            counts[role.request] += count
        roles = (gangs.Role(f"new-{turn}", counts[pod], replace(pod, caps=())) for turn, pod in enumerate(counts))
        return gangs.Gang(self.gang.name, tuple(roles))

    def fits_now(self, gang: gangs.Gang) -> bool:
        """Return whether the new pods of `gang`, a variant of the probed gang, fit next to the running pods."""
        answer = replacements.place_missing_pods(
            self.free_capacity, gang, self.running_grants_by_rank, self.machine.scoring, self.machine.tiers
        )
        return not isinstance(answer, Rejection)


def correct_unusable_closest_domain(probe: GrowthProbe, refusal: Rejection) -> Rejection:
    """Correct or clear the domain that a rejection names as closest to fitting, if the new pods can use no node in it.

    When no domain has capacity, the placement engine just names the first. For a segment (pods that must share a
    domain), this names the usable domain with the most free GPUs inside the gang's domain.
    """
    if not probe.running_grants_by_rank:
        return shortfalls.correct_unusable_closest_domain(probes.PlacementProbe(probe.machine, probe.gang), refusal)
    tree, asked = probe.fleet.tree, probe.effective_request
    named = trees.vertex_index_by_name(tree).get(refusal.nearest, 0) if refusal.level else 0
    roles = [role for role, _ in probe.unplaced_pod_counts_by_role]
    pod_requests = {request for role in roles for request in (role.request, *role.request.alternatives)}
    if not named or not roles or tree.sum_by_domain(probe.pod_capacity_of_empty_nodes(*pod_requests))[named]:
        return refusal
    role, top = roles[0], tree.level_index(asked.constraint.required) or 0
    inside = short_resources.node_mask_of_domain(
        probe.free_capacity, int(tree.ancestor[top][next(iter(probe.running_grants_by_rank.values())).node])
    )
    fit = probe.pod_capacity_of_empty_nodes(role.request)
    domain_capacity = tree.sum_by_domain(fit * inside) * (tree.level == tree.level[named])
    segment = role.segment if role.segment and role.segment.level == refusal.level else None
    if (
        any(each.request != role.request for each in roles)
        or not domain_capacity.any()
        or not segment
        or role.constraint.required
    ):
        return replace(refusal, nearest="")  # The engine does not report which new pod failed.
    gpus = tree.sum_by_domain(np.bitwise_count(probe.free_capacity.free_mask).astype(np.int64) * (fit > 0))
    vertex = int(np.where(domain_capacity > 0, gpus, -1).argmax())
    there = probe.rejection_from_resource_totals(
        gangs.Gang(asked.name, (gangs.Role(role.name, segment.size, role.request),)), within=vertex
    )
    if there.permanent or there.reason is Reason.SEARCH_LIMIT:
        return replace(refusal, nearest="")
    return replace(refusal.with_shortage_from(there), nearest=tree.names[vertex])


def replace_shortage_with_blocking_rule(probe: GrowthProbe, refusal: Rejection) -> Rejection:
    """Replace a shortage with the constraint that really blocks the new pods, if they would fit without it."""
    ruled = relaxations.blame_node_exclusions(probe, refusal)
    return (
        relaxations.blame_rules_among_own_pods(probe, refusal)
        if ruled is refusal and probe.running_grants_by_rank
        else ruled
    )


def recount_shortage_for_all_new_pods(probe: GrowthProbe, refusal: Rejection) -> Rejection:
    """Recompute a shortage for all new pods together. The engine only reports the first role, segment or pod."""
    tree, asked = probe.fleet.tree, probe.effective_request
    vertex = trees.vertex_index_by_name(tree).get(refusal.nearest)
    if (
        vertex is None
        or not 0 < len(probe.running_grants_by_rank) < asked.size - 1
        or alternatives.has_alternative_requests(asked)
    ):
        return refusal
    if vertex and tree.level_index(asked.constraint.required) != tree.level[vertex]:
        return refusal
    lack = refusal.reason, refusal.nearest, refusal.resource
    sums = filter(
        None,
        (
            probe.rejection_from_resource_totals(probe.new_pods_as_gang, within=vertex),
            probe.find_shortage_on_usable_nodes(probe.new_pods_as_gang, vertex),
        ),
    )
    missing = max((each.missing for each in sums if (each.reason, each.nearest, each.resource) == lack), default=0)
    if missing <= refusal.missing:
        return refusal
    by_nodes = Counter(
        role.request.nodes.user_declared_constraints for _, role, _ in probe.new_pods_as_gang.pods_in_rank_order()
    )
    # The engine only reports the node constraints of the first pod.
    different = (Cause.from_facts("DifferentNodes", counts=tuple(by_nodes.items())),)
    return replace(refusal, missing=missing, causes=different if len(by_nodes) > 1 else refusal.causes)


def restate_too_large_as_shortage(probe: GrowthProbe, refusal: Rejection) -> Rejection:
    """Turn a "too large" rejection of a growing gang into its current shortage, since new pods can join gradually."""
    if not probe.running_grants_by_rank:
        return refusal
    if never := probe.machine.permanent_rejection(probe.gang):
        return never
    new = probe.new_pods_as_gang
    too_large = any(
        probe.machine.permanent_rejection(replace(new, roles=(replace(role, count=1),))) for role in new.roles
    )
    summed = None if too_large else probe.find_shortage_on_usable_nodes(new)
    return replace(summed, causes=(Cause("NeverAtOnce"), *refusal.causes)).for_gang(new) if summed else refusal


def add_oversized_pod_cause(probe: GrowthProbe, refusal: Rejection) -> Rejection:
    """Extend a quota rejection if a pod is also too large for every node, which the earlier quota check would hide."""
    never = engine.find_permanent_rejection(replace(probe.gang, min_member=0), probe.machine.scoring)
    if never is None or never.reason is not Reason.POD_TOO_LARGE:
        return refusal
    return refusal.with_causes_appended(Cause.from_facts("QuotaAndSize", causes=never.causes))
