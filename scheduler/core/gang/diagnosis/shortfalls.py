"""Recomputes a gang's full shortage, because the engine stops at the first role, resource or domain that fails."""

from dataclasses import replace

import numpy as np

from scheduler.core.gang.diagnosis import probes
from scheduler.core.model import causes, requests
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.placement import alternatives
from scheduler.core.placement.feasibility import node_capacity, short_resources
from scheduler.core.snapshot import trees

LATER_STAGES = Cause("LaterStages")


def correct_unusable_closest_domain(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Correct the domain that a rejection names as closest to fitting, if it has no node that suits the gang.

    When no domain has capacity, the engine just names the first.
    """
    tree = probe.fleet.tree
    named = trees.vertex_index_by_name(tree).get(refusal.nearest, 0) if refusal.level else 0
    if not named:
        return refusal
    domain_capacity = tree.sum_by_domain(
        probe.pod_capacity_of_empty_nodes(*(role.request for role in probe.effective_request.roles))
    ) * (tree.level == tree.level[named])
    if domain_capacity[named] or not domain_capacity.any():
        return refusal
    return refusal.with_shortage_from(
        probe.rejection_from_resource_totals(probe.effective_request, within=int(domain_capacity.argmax()))
    )


def recount_shortage_including_followers(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Replace an inconclusive rejection with the shortage of the gang and its followers together, if any.

    Followers are pods that a controller creates only after their leader pod is placed. The placement engine
    skips such roles when it sums requests.
    """
    if not any(role.followers for role in probe.gang.roles):
        return refusal
    summed = probe.rejection_from_resource_totals(
        replace(
            probe.effective_request,
            roles=tuple(replace(role, followers=None) for role in probe.effective_request.roles),
        )
    )
    if summed.permanent or summed.reason is Reason.SEARCH_LIMIT:
        return refusal
    return _replace_with_proven_shortage(refusal, summed.with_causes_prepended(LATER_STAGES))


def add_cause_if_future_pods_counted(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Add a cause saying that a shortage counts pods which the workload creates later, so the user cannot see them."""
    counted = probe.gang.later_stage_roles and probe.effective_request.size > probe.gang.size
    return refusal.with_causes_prepended(LATER_STAGES) if counted and LATER_STAGES not in refusal.causes else refusal


def recount_shortage_on_usable_nodes(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Replace an inconclusive rejection with the shortage on only the nodes that the roles may use, if any.

    The placement engine sums the capacity of all nodes.
    """
    summed = probe.find_shortage_on_usable_nodes(probe.effective_request)
    has_alternatives = alternatives.has_alternative_requests(probe.effective_request)
    if summed is None and has_alternatives and not refusal.is_device_search_cut_off:
        summed = probe.find_shortage_on_usable_nodes(
            next(alternatives.list_uniform_variants(probe.effective_request)).gang
        )
        summed = summed and summed.with_causes_prepended(Cause("FirstAlternatives"))
    if summed is None:
        return refusal
    later = any(role.followers for role in probe.gang.roles)
    return _replace_with_proven_shortage(
        refusal, summed.with_causes_prepended(LATER_STAGES) if later else summed
    ).for_gang(probe.gang)


def recount_shortage_over_all_alternatives(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Recompute the GPU shortage so that it holds for any request alternatives. The engine counts one combination."""
    summed = (
        probe.find_shortage_on_usable_nodes(probe.effective_request)
        if probe.gang.size > 1 and alternatives.has_alternative_requests(probe.gang)
        else None
    )
    alike = summed and (summed.reason, summed.level) == (refusal.reason, refusal.level)
    return refusal.with_shortage_from(summed) if summed and alike else refusal


def add_non_device_shortages_in_domain(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Add to a rejection the resources, such as CPU, that the domain closest to fitting lacks despite enough devices."""
    tree, asked = probe.fleet.tree, probe.effective_request
    nearest = trees.vertex_index_by_name(tree).get(refusal.nearest)
    if nearest is None or len(asked.roles) > 1 or not asked.gpus or alternatives.has_alternative_requests(asked):
        return refusal
    part = slice(int(tree.first_node[nearest]), int(tree.last_node[nearest]))
    devices, *others = node_capacity.pod_limits_by_resource(
        probe.free_capacity, probe.machine.scoring.compile_request(asked.roles[0].request)
    )
    pods = devices.pods[part]
    short = tuple(
        each.unit for each in others if np.minimum(each.pods[part], pods).sum() < asked.min_pods_to_start <= pods.sum()
    )
    return refusal.with_causes_prepended(Cause.from_facts("BesideDevices", units=short)) if short else refusal


def add_other_lacking_resources(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Add to a rejection every other resource whose shortage alone would block the gang. The engine names only one."""
    asked, of_gpus = probe.effective_request, short_resources.DEVICE_REASONS
    if alternatives.has_alternative_requests(asked) or refusal.level:
        return refusal
    named = (refusal.resource, *(unit for cause in refusal.causes for unit in cause.get_fact("units", ())))
    units = dict.fromkeys(
        requests.normalize_host_port_resource(limit.unit)
        for role in asked.roles
        for limit in short_resources.resources_whose_freeing_suffices(
            probe.free_capacity,
            probe.machine.scoring.compile_request(role.request),
            min(role.count, asked.min_pods_to_start),
        )
        if not (limit.reason in of_gpus and refusal.reason in of_gpus)
    )
    others = tuple(unit for unit in units if unit not in map(requests.normalize_host_port_resource, named))
    return refusal.with_causes_appended(Cause.from_facts("OtherResources", units=others)) if others else refusal


def _replace_with_proven_shortage(refusal: Rejection, proof: Rejection) -> Rejection:
    """Replace an inconclusive rejection with the proven shortage `proof`, keeping its other causes."""
    refusal = refusal.with_cause_replaced(causes.DEVICE_SEARCH_CUT_OFF, causes.UNPROVEN)
    return replace(proof, causes=refusal.with_cause_replaced(causes.UNPROVEN, *proof.causes).causes)
