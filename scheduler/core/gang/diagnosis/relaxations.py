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

Drop = Callable[[gangs.Gang], gangs.Gang]
"""Returns a gang without the constraints of one source."""


def blocking(gang: gangs.Gang, fits: Callable[[gangs.Gang], bool], *drops: Drop) -> Drop | None:
    """Apply the relaxations in `drops` cumulatively, and return the first after which the gang fits, or None.

    The fully relaxed gang is tried first. Most gangs really lack capacity, and that then costs only one search.
    """
    _, *variants = itertools.accumulate(drops, lambda before, drop: drop(before), initial=gang)
    if variants[-1] == gang or not fits(variants[-1]):
        return None
    changed = ((drop, each) for drop, each in zip(drops, variants, strict=True) if each != gang)
    return next(drop for drop, each in changed if each == variants[-1] or fits(each))


def by_node_rules(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Replace a shortage with the blocking rule if the gang would fit on nodes that it is excluded from.

    Spread is reported only if dropping it is enough while volume and pod affinity constraints still apply.
    """
    asked = (each for role in probe.gang.roles for each in (role.request, *role.request.alternatives))
    own = {name for each in asked for name in each.nodes.closed}  # For example, GPUs that its claims do not select.

    def without_excluded_domains(gang: gangs.Gang) -> gangs.Gang:
        return gangs.with_nodes(
            gang, lambda nodes: replace(nodes, closed=tuple(filter(own.__contains__, nodes.closed)))
        )

    found = blocking(probe.asked, probe.fits, without_excluded_domains, lambda gang: gangs.with_nodes(gang, _unruled))
    if found is None:
        return refusal
    return _elsewhere(refusal, _excluding(probe) if found is without_excluded_domains else Reason.CLOSED)


def by_own_pods(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Replace a shortage with spread or anti-affinity if only the gang's own running pods exclude a new pod."""
    if not blocking(probe.asked, probe.fits, _without_caps):
        return refusal
    spread = any(rule.skew and not rule.soft for rule in probe.asked.balances)
    return _elsewhere(refusal, Reason.SPREAD if spread else Reason.CLOSED)


def by_spread(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Change the rejection's reason to `SPREAD` if the gang would fit without its topology spread constraints."""

    def fits(gang: gangs.Gang) -> bool:
        assert probe.entry is not None
        return probe.fits(placing.request_of_waiting(probe.machine, replace(probe.entry, gang=gang)))

    return replace(refusal, reason=Reason.SPREAD) if blocking(probe.gang, fits, _without_spread) else refusal


def by_unschedulable_nodes(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Report taints or unschedulable nodes as the reason if the remaining nodes could not hold the gang even when idle.

    Otherwise the reason stays a shortage, because tainted nodes are usually meant for other users.
    """
    gang = probe.gang
    if alternatives.exist(gang) or (
        probe.machine.capacity.idle_for(gang) is None and not node_masks.tainted(probe.fleet)
    ):
        return refusal

    def may_fit(variant: gangs.Gang) -> bool:
        answer = probe.refuse(variant, probe.idle)
        return answer.permanent or answer.reason is Reason.SEARCH_LIMIT

    tolerating = replace(gang, roles=tuple(map(_with_taints_only, gang.roles)))
    if may_fit(tolerating):
        return refusal
    reason = Reason.TAINTS if blocking(tolerating, may_fit, refusals.lasting) else Reason.CLOSED
    return replace(refusal, reason=reason).preceded_by(causes.TOO_FEW_NODES)


def without_idle_rules(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Remove spread causes from a rejection if they only exclude domains that the gang could not use anyway."""
    if not probe.gang.balances:
        return refusal
    fleet, asked = probe.fleet, probe.asked
    full = (vertex for vertex, _ in excluded_domains.excess(asked, probe.machine.held, fleet, soft=False))
    if node_masks.may_use(fleet, asked, full):
        return refusal
    return refusal.without(
        *unsuited_nodes.balances(fleet.tree, asked, probe.machine.scoring.demand(asked.roles[0].request))
    )


def _elsewhere(refusal: Rejection, reason: reasons.Reason) -> Rejection:
    cause = Cause.of("CapacityElsewhere", missing=refusal.missing, unit=refusal.resource)
    return replace(refusal, reason=reason, nearest="").preceded_by(cause)


def _excluding(probe: probes.Probe) -> reasons.Reason:
    """Return why the gang is excluded from the domains where it would fit: spread, local disks or another exclusion."""
    for rule in (rule for rule in probe.asked.balances if rule.skew or rule.source is Source.LOCAL_DISKS):
        if any(excluded_domains.overfull(replace(probe.asked, balances=(rule,)), probe.machine.held, probe.fleet)):
            return Reason.SPREAD if rule.skew else Reason.RESOURCE
    return Reason.CLOSED


def _unruled(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
    """Drop the node requirements that come from other pods or from volumes.

    Requirements for other drivers' devices stay, because a node without them has no capacity either way.
    """
    selector = (
        each for each in nodes.selector if each.source is Source.OTHER_DEVICES or not (each.passing or each.volume)
    )
    terms = tuple(tuple(each for each in term if not (each.passing or each.volume)) for term in nodes.terms)
    anywhere = any(before and not term for before, term in zip(nodes.terms, terms, strict=True))
    return replace(nodes, selector=tuple(selector), terms=() if anywhere else terms)


def _without_spread(gang: gangs.Gang) -> gangs.Gang:
    unspread = gangs.with_nodes(gang, lambda nodes: nodes.without_source(Source.TOPOLOGY_SPREAD))
    return replace(unspread, balances=tuple(rule for rule in gang.balances if not rule.skew))


def _without_caps(gang: gangs.Gang) -> gangs.Gang:
    def uncapped(request: requests.PodRequest) -> requests.PodRequest:
        return replace(request, caps=(), alternatives=tuple(map(uncapped, request.alternatives)))

    return replace(
        gang, roles=tuple(replace(role, request=uncapped(role.request)) for role in gang.roles), roles_apart=()
    )


def _with_taints_only(role: gangs.Role) -> gangs.Role:
    """Return `role` without its transient node constraints, but still subject to taints."""
    own = role.request.nodes.tolerations
    return replace(role, request=role.request.with_nodes(lambda nodes: replace(nodes.lasting, tolerations=own)))
