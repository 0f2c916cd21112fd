"""Whether the cluster has enough usable GPUs to honour all nominal quotas."""

from collections import Counter
from collections.abc import Iterable

from scheduler.core.gang import state_views
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import added_nodes
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import cluster_models, quotas
from scheduler.core.model import gangs, requests


def do_quotas_exceed_usable_gpus(state: state_views.StateView, gang: gangs.Gang, models: Iterable[str]) -> bool:
    """Return whether the nominal quotas exceed the usable GPUs, in total or for one of `models`.

    They do not for a gang for which nodes can be added.
    """
    if added_nodes.can_autoscaler_add_nodes(state, gang):
        return False
    usable, top = (
        _count_usable_milli_by_model(state),
        [node for node in state.ledger.tree.nodes.values() if len(node.path) == 1],
    )
    usable[ANY] = usable.total()
    usable.update({product: count * quotas.WHOLE for product, count in state.ledger.tree.models.cards.items()})
    return any(sum(node.quota_limit(model).nominal for node in top) > usable[model] for model in (ANY, *models))


def _count_usable_milli_by_model(state: state_views.StateView) -> Counter[str]:
    """Count the healthy GPUs by model. Of a node that is cordoned or in maintenance, only those in use count."""
    fleet, health = state.scoring.topology, state.capacity.health
    booked = state.reservations.with_purpose(Purpose.CALENDAR).values()
    down = set(health.down).union(
        *(each.nodes for each in booked if each.needed_at <= state.now and not each.owner.tenant)
    )
    milli = Counter(
        {model: gpus * quotas.WHOLE for model, gpus in cluster_models.count_cluster_gpu_models(fleet).gpus.items()}
    )
    lost = set(health.failed_gpus)
    for name in down.intersection(fleet.row):
        row = fleet.row[name]
        lost.update((name, gpu) for gpu in range(len(fleet.nodes[row].gpus)))
        grants = (
            grant for each in state.placed_gangs.on_node(row) for grant in each.placement.grants if grant.node == row
        )
        milli.update(dict(cluster_models.allocated_milli_by_model(fleet, grants)))
    for name, gpu in lost:
        milli[cluster_models.strip_resource_prefix(fleet.nodes[fleet.row[name]].gpus[gpu].model.name)] -= quotas.WHOLE
    # Quotas also count time slices, the partitions of a device plugin, and other accelerators.
    others = Counter(each.kind for node in fleet.nodes if node.name not in down for each in node.accelerators)
    if others:
        milli[ANY] += quotas.pods_cost_milli(1, requests.PodRequest(accelerators=tuple(sorted(others.items()))))
    return milli
