"""Finds what a pod lacks on each single node, where the cluster as a whole has enough or almost enough devices."""

from collections import Counter
from collections.abc import Iterator

import numpy as np

from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.controller.messages import waits, wording
from scheduler.core.model import device_rules, gangs, requests
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, format_count, summarize_names
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import node_masks

NAMED = 3
"""The maximum number of nodes listed in a message."""


def _too_few_nics(each: int, most: int, pods: int, needed: int) -> str:
    lack = f"free NICs for only {pods} of {needed} pods" if pods else f"at most {format_count(most, 'free NIC')}"
    return f"a pod needs {format_count(each, 'NIC')}, and the nodes with enough free GPUs have {lack}"


def _small_groups(attribute: str, gpus: int, most: int) -> str:
    group = "in one NVLink island" if attribute.endswith("/nvlinkIsland") else f"with the same {attribute}"
    return f"no node has {gpus} suitable GPUs {group}, as its claim requires; the most is {most}"


wording.define(
    GPUsOnOneNode="each pod needs {gpus} GPUs on one node, and too few nodes have that many free",
    TooFewNicsBesideGPUs=_too_few_nics,
    DeviceGroupsTooSmall=_small_groups,
    NodesLackGPUs=lambda nodes, full: (
        summarize_names([f"node {name} has only {format_count(count, 'GPU')}" for name, count in nodes], NAMED)
        + f", and other nodes with that GPU model have {full}"
    ),
)


def _roles_with_whole_gpus(gang: gangs.Gang) -> Iterator[gangs.Role]:
    for role in gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles:
        if role.request.kind is requests.RequestKind.WHOLE and not role.request.alternatives:
            yield role


@waits.when({Reason.SHAPE})
def scattered_gpus(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield what each pod lacks if only some of them fit. The engine says that only if none does."""
    request = gang.roles[0].request
    is_plain = len(gang.roles) == 1 and not (request.device_rules or request.gpu_parts or request.alternatives)
    if is_plain and request.kind is requests.RequestKind.WHOLE and request.gpus > 1 and not wait.refusal.permanent:
        yield Cause.from_facts("GPUsOnOneNode", gpus=request.gpus)


@waits.when({Reason.GPUS, Reason.NICS})
def too_few_nics(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if enough GPUs and enough NICs are free for a role, but not on the same nodes."""
    if wait.planned or "NICs" not in (wait.refusal.message_argument_of_cause("OnDifferentNodes", "units") or ()):
        return
    for role in (role for role in _roles_with_whole_gpus(gang) if role.request.nics):
        pod = wait.machine.scoring.compile_request(role.request)
        limits = {each.unit: each for each in node_capacity.pod_limits_by_resource(wait.machine.snapshot, pod)}
        gpus, nics = limits["GPUs"], limits["NICs"]
        if (pods := int(np.minimum(gpus.pods, nics.pods).sum())) < role.count <= gpus.pods.sum():
            most = int(nics.free[gpus.pods > 0].max())
            yield Cause.from_facts("TooFewNicsBesideGPUs", each=nics.each, most=most, pods=pods, needed=role.count)
            return


@waits.when({Reason.SHAPE})
def small_device_groups(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if a ``matchAttribute`` covers more GPUs than share a value on any node."""
    for role in _roles_with_whole_gpus(gang) if wait.refusal.permanent else ():
        by_node_type = [dict(_group_sizes(rules)) for rules in role.request.device_rules]
        for attribute, gpus in by_node_type[0] if by_node_type else ():
            if (most := max(sizes.get((attribute, gpus), gpus) for sizes in by_node_type)) < gpus:
                yield Cause.from_facts("DeviceGroupsTooSmall", attribute=attribute, gpus=gpus, most=most)
                return


def _group_sizes(rules: device_rules.DeviceRules) -> Iterator[tuple[tuple[str, int], int]]:
    """Yield each attribute in which GPUs must match with their number, and the most candidates that share a value."""
    for at, constraint in enumerate(rules.constraints):
        covered = [each for each in rules.requests if at in each.constraints and each.kind == device_rules.GPU]
        if constraint.attribute and not constraint.distinct:
            members = {
                (value, candidate.index)
                for each in covered
                for candidate in each.candidates
                for value in candidate.values[each.constraints.index(at)]
            }
            most = max(Counter(value for value, _ in members).values(), default=0)
            yield (constraint.attribute, sum(each.count for each in covered)), most


@waits.when({Reason.TOO_LARGE, Reason.SHAPE, Reason.DOMAIN})
def incomplete_nodes(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if a role would fit the empty cluster, had some nodes not lost GPUs.

    Servers come with a half or a quarter of the full number, so only a node with more than half is taken for incomplete.
    """
    fleet = wait.machine.snapshot.topology
    for role in _roles_with_whole_gpus(gang) if wait.refusal.permanent else ():
        fitting, wanted = node_demand.capacity(wait.machine, role.request)[1], role.request.gpu_models
        selected = node_masks.find_eligible_nodes(fleet, role.request.nodes).selected
        models = {row: device_rules.model_of(fleet.nodes[row]) for row in np.flatnonzero(selected).tolist()}
        for model in sorted({model for row, model in models.items() if fitting[row] and model in (wanted or [model])}):
            counts = {row: int(fleet.gpus[row]) for row, own in models.items() if own == model}
            full, each = max(counts.values()), role.request.gpus
            short = {row: count for row, count in counts.items() if 2 * count > full and count // each < full // each}
            gain = sum(full // each - count // each for count in short.values())
            if fitting.sum() < role.count <= fitting.sum() + gain:
                nodes = tuple((fleet.nodes[row].name, count) for row, count in short.items())
                yield Cause.from_facts("NodesLackGPUs", nodes=nodes, full=full)
                return
