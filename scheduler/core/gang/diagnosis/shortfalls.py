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


def in_usable_domain(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Correct the domain that a rejection names as closest to fitting, if it has no node that suits the gang.

    When no domain has capacity, the engine just names the first.
    """
    tree = probe.fleet.tree
    named = trees.vertices(tree).get(refusal.nearest, 0) if refusal.level else 0
    if not named:
        return refusal
    held = tree.sums(probe.when_empty(*(role.request for role in probe.asked.roles))) * (
        tree.level == tree.level[named]
    )
    if held[named] or not held.any():
        return refusal
    return refusal.lacking_as(probe.refuse(probe.asked, within=int(held.argmax())))


def with_later_stages(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Try to prove a shortage by summing the requests of the gang's pods and their followers.

    Followers are pods that a controller creates only after their leader pod is placed. The placement engine skips such
    roles when it sums requests.
    """
    if not any(role.followers for role in probe.gang.roles):
        return refusal
    summed = probe.refuse(
        replace(probe.asked, roles=tuple(replace(role, followers=None) for role in probe.asked.roles))
    )
    if summed.permanent or summed.reason is Reason.SEARCH_LIMIT:
        return refusal
    return _proven(refusal, summed.preceded_by(LATER_STAGES))


def naming_later_stages(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """State that a shortage includes the pods of later stages, which the user cannot see yet."""
    counted = probe.gang.later_roles and probe.asked.size > probe.gang.size
    return refusal.preceded_by(LATER_STAGES) if counted and LATER_STAGES not in refusal.causes else refusal


def on_usable_nodes(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Try to prove a shortage by summing capacity over only the nodes that the roles may use. The engine sums all nodes."""
    summed = probe.short(probe.asked)
    if summed is None and alternatives.exist(probe.asked):
        summed = probe.short(next(alternatives.alike(probe.asked)).gang)
        summed = summed and summed.preceded_by(Cause("FirstAlternatives"))
    if summed is None:
        return refusal
    later = any(role.followers for role in probe.gang.roles)
    return _proven(refusal, summed.preceded_by(LATER_STAGES) if later else summed).of(probe.gang)


def with_any_alternative(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Recompute the GPU shortage so that it holds for any request alternatives. The engine counts one combination."""
    summed = probe.short(probe.asked) if probe.gang.size > 1 and alternatives.exist(probe.gang) else None
    alike = summed and (summed.reason, summed.level) == (refusal.reason, refusal.level)
    return refusal.lacking_as(summed) if summed and alike else refusal


def beside_devices(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Add to a rejection the resources, such as CPU, that the domain closest to fitting lacks despite enough devices."""
    tree, asked = probe.fleet.tree, probe.asked
    nearest = trees.vertices(tree).get(refusal.nearest)
    if nearest is None or len(asked.roles) > 1 or not asked.gpus or alternatives.exist(asked):
        return refusal
    part = slice(int(tree.first_node[nearest]), int(tree.last_node[nearest]))
    devices, *others = node_capacity.limits(probe.free, probe.machine.scoring.demand(asked.roles[0].request))
    pods = devices.pods[part]
    short = tuple(each.unit for each in others if np.minimum(each.pods[part], pods).sum() < asked.minimum <= pods.sum())
    return refusal.preceded_by(Cause.of("BesideDevices", units=short)) if short else refusal


def with_other_resources(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Add to a rejection every other resource whose shortage alone would block the gang. The engine names only one."""
    asked, of_gpus = probe.asked, short_resources.DEVICES
    if alternatives.exist(asked) or refusal.level:
        return refusal
    named = (refusal.resource, *(unit for cause in refusal.causes for unit in cause.fact("units", ())))
    units = dict.fromkeys(
        requests.canonical(limit.unit)
        for role in asked.roles
        for limit in short_resources.decisive(
            probe.free, probe.machine.scoring.demand(role.request), min(role.count, asked.minimum)
        )
        if not (limit.reason in of_gpus and refusal.reason in of_gpus)
    )
    others = tuple(unit for unit in units if unit not in map(requests.canonical, named))
    return refusal.followed_by(Cause.of("OtherResources", units=others)) if others else refusal


def _proven(refusal: Rejection, proof: Rejection) -> Rejection:
    """Replace an inconclusive rejection with the proven shortage `proof`, keeping its other causes."""
    return replace(proof, causes=refusal.replacing(causes.UNPROVEN, *proof.causes).causes)
