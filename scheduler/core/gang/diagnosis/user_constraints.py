"""Restates a rejection in terms of the constraints that the user wrote, instead of their internal equivalents."""

from dataclasses import replace

from scheduler.core.gang.constraints import spread_placement
from scheduler.core.gang.diagnosis import probes
from scheduler.core.gang.queries import placing
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.snapshot import node_masks


def blame_selectors_or_taints(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Report node selectors or taints as the reason if they rule out every node of a domain that pods are assigned to."""
    gang, fleet = probe.gang, probe.fleet
    if refusal.reason is Reason.NO_SUCH_NODE and any(role.request.nodes.terms == ((),) for role in gang.roles):
        return replace(refusal, causes=(Cause("EmptyTerm"),))
    if (
        refusal.reason not in reasons.SHORTAGES | {Reason.DOMAIN, Reason.TOO_LARGE}
        or gang.min_pods_to_start < gang.size
    ):
        return refusal
    for role in gang.roles:
        for name in filter(None, [place.domain for place in role.places] or [gang.within]):
            there, own = (
                node_masks.node_rows_of_domain(fleet, name),
                node_masks.find_eligible_nodes(fleet, role.request.nodes),
            )
            if (
                there is not None
                and own.allowed_by_permanent_constraints.any()
                and not own.allowed_by_permanent_constraints[there].any()
            ):
                tainted = bool(own.selected[there].any())
                cause = Cause.from_facts("NoNodeInDomain", role=role.name, domain=name, tainted=tainted)
                reason = Reason.TAINTS if tainted else Reason.NO_SUCH_NODE
                return replace(refusal, reason=reason, nearest="", causes=(cause,), confined=True)
    return refusal


def restate_as_too_few_leader_domains(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Reword a rejection to state that too few domains can hold a leader pod together with its followers.

    Followers are pods that a controller creates only after their leader pod is placed. The placement engine reports
    this as a violation of internal constraints that the user never wrote.
    """
    gang, named = probe.gang, refusal.message_argument_of_cause("Role", "role")
    role = next((role for role in gang.roles if len(gang.roles) == 1 or role.name == named), None)
    if role is None or role.followers is None or not role.followers.level:
        return refusal
    level, size = role.followers.level, role.followers.count + 1
    if refusal.reason is Reason.SPREAD and (role.count == 1 or any(other != level for other, _ in role.request.caps)):
        return refusal  # The user wrote this spread rule.
    refusal = replace(refusal, reason=Reason.DOMAIN).with_causes_prepended(
        Cause.from_facts("Leaders", count=role.count, level=level, size=size)
    )
    if gang.size > 1 or gang.within or role.places or role.request.alternatives:
        return refusal
    [asked] = placing.build_restricted_request(probe.machine, gang).roles
    group = gangs.Role(role.name, size, replace(asked.request, caps=()))
    whole = gangs.Gang(gang.name, (group,), constraint=gangs.TopologyConstraint(level))
    own = probe.rejection_from_resource_totals(whole, probe.machine.capacity.free_capacity_for(gang))
    if own.reason is not Reason.DOMAIN or own.permanent != refusal.permanent:
        return refusal
    return replace(refusal.with_shortage_from(own), level=level)


def move_spread_level_into_cause(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Move a spread rejection's level into a cause, so that the message does not imply the gang needs a single domain."""
    if refusal.nearest or refusal.level in ("", probe.gang.constraint.required):
        return refusal
    return replace(refusal, level="").with_causes_prepended(Cause.from_facts("AtLevel", level=refusal.level))


def add_segment_size_cause(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Add a cause stating that only one segment, and not the whole gang, has to fit in a domain of the rejection's level.

    A segment is a group of consecutive pods of a role that must share one domain.
    """
    gang, level = probe.gang, refusal.level
    segments = (role.segment for role in gang.roles if role.segment and role.segment.size < gang.size)
    sizes = {segment.size for segment in segments if segment.level == level}
    if len(sizes) != 1 or level in ("", gang.constraint.required):
        return refusal
    return refusal.with_causes_prepended(Cause.from_facts("Segment", size=min(sizes), level=level))


def omit_closest_domain_for_spread(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Omit the domain closest to fitting, and its pod count, from the rejection of a gang with topology spread.

    That count would mislead, because the engine assumes equal shares and ignores the allowed skew.
    """
    gang = probe.gang
    rule = next((rule for rule in gang.balances if rule.skew and not (rule.soft or rule.most)), None)
    if rule is None or refusal.resource != "pods" or gang.size < 2:
        return refusal
    return replace(
        refusal,
        nearest="",
        causes=refusal.causes or spread_placement.build_spread_rejection(gang, rule, gang.size).causes,
    )
