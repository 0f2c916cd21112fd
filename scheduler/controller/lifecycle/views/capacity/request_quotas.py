"""For how many pods the limits of a gang's tenant allow new nodes, beside the requests that a ledger has been charged."""

import bisect
import math
from collections.abc import Iterator
from dataclasses import replace

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import preempted_quotas
from scheduler.core.gang import decision_machine
from scheduler.core.gang.queries import exclusions
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import cluster_models, quotas
from scheduler.core.model import gangs, plugin_resources, reasons
from scheduler.core.model.node_constraints import NodeConstraints
from scheduler.inputs.workloads import well_known


def is_limited(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang's request for nodes counts against a limit."""
    asked, ledger = gang.workload.gang, ctx.machine.ledger
    if asked is None or not (ctx.cache.admission.autoscaler and ledger.quotas):
        return False
    return (
        asked.guaranteed
        or ledger.must_stay_within_nominal_quota(asked)
        or ledger.tree.by_model
        or ledger.tree.has_usage_ceiling(asked.tenant)
    )


def count_running(gang: TrackedGang) -> int:
    return gang.count_ranked(gang.workload) if gang.placement is not None else 0


def charge(ctx: Context, ledger: quotas.Ledger, gang: TrackedGang) -> float:
    """Charge a scratch ledger for as many of a gang's pending pods as it allows. Return how many, or infinity for all."""
    asked, placed, runs = gang.workload.gang, ctx.placed_gang(gang), count_running(gang)
    assert asked is not None
    if placed is not None:
        ledger.adjust_usage_by_gang(placed.gang_with_allocated_pods_only(), -1)
    sizes = range(min(max(asked.min_pods_to_start, runs + 1), asked.size), asked.size + 1)
    # The ledger knows the models of a gang only from the nodes that it may use.
    selected = _selected_model(asked) if ledger.tree.by_model and not ledger.usable_gpu_models(asked) else ""

    def is_beyond(size: int) -> bool:
        part = _part(asked, size)
        return not ledger.is_within_tenant_limits(part) or bool(
            selected and _exceeds(ledger, part, selected, ledger.full_cost_milli(part))
        )

    if count := bisect.bisect_left(sizes, True, key=is_beyond):
        ledger.adjust_usage_by_gang(part := _part(asked, sizes[count - 1]), +1)
        if selected:
            ledger.use.add_usage(asked.tenant, selected, ledger.full_cost_milli(part))
        return math.inf if count == len(sizes) else sizes[count - 1] - runs
    if placed is not None:
        ledger.adjust_usage_by_gang(placed.gang_with_allocated_pods_only(), +1)
    elif model := _allowed_model_without_nodes(ctx, ledger, gang):
        for each in ANY, model:
            ledger.use.add_usage(asked.tenant, each, ledger.minimum_cost_milli(asked))
        return asked.min_pods_to_start
    elif pods := preempted_quotas.count_pods(ctx.machine, ledger, asked):
        ledger.adjust_usage_by_gang(quotas.smallest_startable_gang(asked), +1)
        return pods
    return 0


def _part(gang: gangs.Gang, size: int) -> gangs.Gang:
    return quotas.smallest_startable_gang(
        gang if size == gang.min_pods_to_start else replace(gangs.truncate_to_first_pods(gang, size), min_member=0)
    )


def _selected_model(gang: gangs.Gang) -> str:
    """Return the GPU model that all pods of a gang select by its name or instance type, or ""."""
    models = set()
    for nodes in (role.request.nodes for role in gang.roles if role.request.gpus):
        required = *nodes.selector, *(nodes.terms[0] if len(nodes.terms) == 1 else ())
        labels = {each.key: each.values[0] for each in required if each.operator == "In" and len(each.values) == 1}
        models.add(plugin_resources.gpu_model_from_labels(labels).name)
    return models.pop() if len(models) == 1 and plugin_resources.UNKNOWN not in models else ""


def has_quota_for_some(ctx: Context, gang: TrackedGang, rejection: reasons.Rejection) -> bool:
    """Return whether a gang that lacks quota has it for its next pod, on a GPU model without nodes, or by preemption."""
    asked = gang.workload.gang
    if asked is None or rejection.reason is not reasons.Reason.QUOTA or not ctx.cache.admission.autoscaler:
        return False
    if gang.key not in ctx.machine.placed_gangs:
        ledger = ctx.machine.ledger
        return bool(
            _allowed_model_without_nodes(ctx, ledger, gang) or preempted_quotas.count_pods(ctx.machine, ledger, asked)
        )
    size = count_running(gang) + 1
    return asked.min_pods_to_start < size < asked.size and not exclusions.find_quota_rejection_for_growth(
        ctx.machine, gangs.truncate_to_first_pods(asked, size)
    )


def _allowed_model_without_nodes(ctx: Context, ledger: quotas.Ledger, gang: TrackedGang) -> str:
    """Return a model without nodes on which a waiting gang would be within its limits and may get nodes, or "".

    Nobody knows which models a selector admits before their nodes exist. So a gang with one only goes on with a request
    that has brought a model for which it never has quota. Otherwise it would ask again once those nodes are removed.
    """
    asked, tree = gang.workload.gang, ledger.tree
    if asked is None or not tree.by_model or not any(pod.plugin_devices for pod in gang.pods):
        return ""
    is_free = all(role.request.nodes.user_declared_constraints == NodeConstraints() for role in asked.roles)
    is_steered = is_free and ctx.cache.admission.autoscaler == well_known.KARPENTER
    if not (
        is_steered
        or (gang.lacks_nodes_since is not None and not ledger.copy_without_usage().is_within_tenant_limits(asked))
    ):
        return ""
    need, nodeless_models = (
        ledger.minimum_cost_milli(asked),
        sorted(tree[asked.tenant].stated - {ANY, *tree.models.device_count_by_model}),
    )
    if ledger.guaranteed_milli_over_nominal(asked) or _selected_model(asked):
        return ""
    return next(
        (model for model in nodeless_models if not any(_exceeds(ledger, asked, each, need) for each in (ANY, model))),
        "",
    )


def _exceeds(ledger: quotas.Ledger, gang: gangs.Gang, model: str, milli: int) -> bool:
    """Return whether more GPUs of a model exceed a tenant's limit. One that lists only other models may use none."""
    found, own = ledger.use.find_exceeded_limit(gang.tenant, model, milli), ledger.tree[gang.tenant]
    return (bool(found.milli) and found.node in own.path) or bool(model and own.stated.isdisjoint((ANY, model)))


def _models_without_quota(machine: decision_machine.MachineView, gang: gangs.Gang) -> set[str]:
    """Return the cluster's GPU models on which a gang's new pods would exceed a limit. A new node may name none yet."""
    ledger = machine.ledger
    had = (
        ledger.full_cost_milli(machine.placed_gangs[gang.name].gang_with_allocated_pods_only())
        if gang.name in machine.placed_gangs
        else 0
    )
    need = max(ledger.minimum_cost_milli(gang) - had, quotas.largest_pod_cost_milli(gang))
    models = ledger.tree.models.gpus if ledger.tree.by_model else ()
    return {model for model in models if model != plugin_resources.UNKNOWN and _exceeds(ledger, gang, model, need)}


def types_without_quota(ctx: Context, gang: gangs.Gang) -> Iterator[str]:
    """Yield the instance type of each node whose GPUs the tenant's quota would refuse to a gang."""
    models = _models_without_quota(ctx.machine, gang)
    for each in ctx.machine.scoring.topology.nodes if models else ():
        if each.gpus and cluster_models.strip_resource_prefix(each.gpus[0].model.name) in models:
            node = ctx.cache.live.node(each.name)
            yield from (value for key, value in (node.labels if node else ()) if key == plugin_resources.INSTANCE_TYPE)
