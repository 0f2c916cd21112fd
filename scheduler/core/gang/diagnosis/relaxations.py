"""Finds the rule that blocks a gang by dropping constraints, one source after the other, until the gang fits.

The engine counts only the nodes that a gang may use, so it reports a shortage where a rule keeps the gang off free GPUs.
"""

import itertools
from collections.abc import Callable
from dataclasses import replace

from scheduler.core.gang.constraints import excluded_domains
from scheduler.core.gang.diagnosis import probes
from scheduler.core.gang.queries import placing
from scheduler.core.model import causes, gangs, node_constraints, reasons, requests
from scheduler.core.model.causes import Cause, Source
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.placement import alternatives
from scheduler.core.placement.feasibility import refusals, unsuited_nodes
from scheduler.core.snapshot import node_masks

type Relaxation = Callable[[gangs.Gang], gangs.Gang]
"""Returns a gang without the constraints of one source."""


def first_relaxation_that_fits(
    gang: gangs.Gang, fits: Callable[[gangs.Gang], bool], *drops: Relaxation
) -> Relaxation | None:
    """Apply the relaxations in `drops` cumulatively, and return the first after which the gang fits, or None.

    The fully relaxed gang is tried first. Most gangs really lack capacity, and that then costs only one search.
    """
    _, *variants = itertools.accumulate(drops, lambda before, drop: drop(before), initial=gang)
    if variants[-1] == gang or not fits(variants[-1]):
        return None
    changed = ((drop, each) for drop, each in zip(drops, variants, strict=True) if each != gang)
    return next(drop for drop, each in changed if each == variants[-1] or fits(each))


def blame_node_exclusions(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Replace a shortage with the blocking rule if the gang would fit on nodes that it is excluded from.

    Spread is reported only if dropping it is enough while volume and pod affinity constraints still apply.
    """
    asked = (each for role in probe.gang.roles for each in (role.request, *role.request.alternatives))
    own = {name for each in asked for name in each.nodes.closed}  # For example, GPUs that its claims do not select.

    def without_excluded_domains(gang: gangs.Gang) -> gangs.Gang:
        return gangs.map_node_constraints(
            gang, lambda nodes: replace(nodes, closed=tuple(filter(own.__contains__, nodes.closed)))
        )

    found = first_relaxation_that_fits(
        probe.effective_request,
        probe.fits_now,
        without_excluded_domains,
        lambda gang: gangs.map_node_constraints(gang, _drop_pod_and_volume_requirements),
    )
    if found is None:
        return refusal
    return _restate_as_capacity_elsewhere(
        refusal, _reason_for_domain_exclusion(probe) if found is without_excluded_domains else Reason.CLOSED
    )


def blame_rules_among_own_pods(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Replace a shortage with spread or anti-affinity if only the gang's own running pods exclude a new pod."""
    if not first_relaxation_that_fits(probe.effective_request, probe.fits_now, _without_rules_among_own_pods):
        return refusal
    spread = any(rule.skew and not rule.soft for rule in probe.effective_request.balances)
    return _restate_as_capacity_elsewhere(refusal, Reason.SPREAD if spread else Reason.CLOSED)


def blame_topology_spread(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Change the rejection's reason to `SPREAD` if the gang would fit without its topology spread constraints."""

    def fits(gang: gangs.Gang) -> bool:
        assert probe.entry is not None
        return probe.fits_now(placing.build_request_for_waiting_gang(probe.machine, replace(probe.entry, gang=gang)))

    return (
        replace(refusal, reason=Reason.SPREAD)
        if first_relaxation_that_fits(probe.gang, fits, _without_topology_spread)
        else refusal
    )


def blame_taints_or_unschedulable_nodes(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Report taints or unschedulable nodes as the reason if the remaining nodes could not hold the gang even when idle.

    Otherwise the reason stays a shortage, because tainted nodes are usually meant for other users.
    """
    gang = probe.gang
    if alternatives.has_alternative_requests(gang) or (
        probe.machine.capacity.empty_cluster_with_outages(gang) is None and not node_masks.has_tainted_node(probe.fleet)
    ):
        return refusal

    def may_fit(variant: gangs.Gang) -> bool:
        answer = probe.rejection_from_resource_totals(variant, probe.capacity_if_cluster_idle)
        return answer.permanent or answer.reason is Reason.SEARCH_LIMIT

    tolerating = replace(gang, roles=tuple(map(_drop_transient_rules_except_taints, gang.roles)))
    if may_fit(tolerating):
        return refusal
    reason = (
        Reason.TAINTS
        if first_relaxation_that_fits(tolerating, may_fit, refusals.without_transient_constraints)
        else Reason.CLOSED
    )
    return replace(refusal, reason=reason).with_causes_prepended(causes.TOO_FEW_NODES)


def remove_irrelevant_spread_causes(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Remove spread causes from a rejection if they only exclude domains that the gang could not use anyway."""
    if not probe.gang.balances:
        return refusal
    fleet, asked = probe.fleet, probe.effective_request
    full = (
        vertex
        for vertex, _ in excluded_domains.spread_excess_by_domain(asked, probe.machine.placed_gangs, fleet, soft=False)
    )
    if node_masks.is_gang_allowed_in_any_domain(fleet, asked, full):
        return refusal
    return refusal.without_causes(
        *unsuited_nodes.list_spread_rule_causes(
            fleet.tree, asked, probe.machine.scoring.compile_request(asked.roles[0].request)
        )
    )


def _restate_as_capacity_elsewhere(refusal: Rejection, reason: reasons.Reason) -> Rejection:
    """Give a rejection the new `reason`, and a cause which says that capacity is free where the gang may not go."""
    cause = Cause.from_facts("CapacityElsewhere", missing=refusal.missing, unit=refusal.resource)
    return replace(refusal, reason=reason, nearest="").with_causes_prepended(cause)


def _reason_for_domain_exclusion(probe: probes.PlacementProbe) -> reasons.Reason:
    """Return why the gang is excluded from the domains where it would fit: spread, local disks or another exclusion."""
    for rule in (rule for rule in probe.effective_request.balances if rule.skew or rule.source is Source.LOCAL_DISKS):
        if any(
            excluded_domains.domains_at_spread_limit(
                replace(probe.effective_request, balances=(rule,)), probe.machine.placed_gangs, probe.fleet
            )
        ):
            return Reason.SPREAD if rule.skew else Reason.RESOURCE
    return Reason.CLOSED


def _drop_pod_and_volume_requirements(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
    """Drop the node requirements that come from other pods or from volumes.

    Requirements for other drivers' devices stay, because a node without them has no capacity either way.
    """
    selector = (
        each for each in nodes.selector if each.source is Source.OTHER_DEVICES or not (each.passing or each.volume)
    )
    terms = tuple(tuple(each for each in term if not (each.passing or each.volume)) for term in nodes.terms)
    anywhere = any(before and not term for before, term in zip(nodes.terms, terms, strict=True))
    return replace(nodes, selector=tuple(selector), terms=() if anywhere else terms)


def _without_topology_spread(gang: gangs.Gang) -> gangs.Gang:
    unspread = gangs.map_node_constraints(gang, lambda nodes: nodes.without_requirements_from(Source.TOPOLOGY_SPREAD))
    return replace(unspread, balances=tuple(rule for rule in gang.balances if not rule.skew))


def _without_rules_among_own_pods(gang: gangs.Gang) -> gangs.Gang:
    def uncapped(request: requests.PodRequest) -> requests.PodRequest:
        return replace(request, caps=(), alternatives=tuple(map(uncapped, request.alternatives)))

    return replace(
        gang, roles=tuple(replace(role, request=uncapped(role.request)) for role in gang.roles), roles_apart=()
    )


def _drop_transient_rules_except_taints(role: gangs.Role) -> gangs.Role:
    """Return `role` without its transient node constraints, but still subject to taints."""
    own = role.request.nodes.tolerations
    return replace(
        role,
        request=role.request.map_node_constraints(lambda nodes: replace(nodes.permanent_constraints, tolerations=own)),
    )
