"""Compares the GPUs in tenants' advance reservations (bookings) with their quotas."""

from collections import Counter
from collections.abc import Iterable, Iterator

from scheduler.core.gang import state_views
from scheduler.core.gang.parts.reserved_capacity import CalendarEntry, Purpose
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import accounts, cluster_models
from scheduler.core.gang.tenants.tenant_trees import WHOLE, TenantTree
from scheduler.core.model.causes import Cause


def active_booked_milli_by_tenant(state: state_views.StateView) -> dict[str, int]:
    """Return the milli-GPUs of each tenant's advance reservations that have started."""
    fleet, booked = state.scoring.topology, Counter[str]()
    for each in state.reservations.with_purpose(Purpose.CALENDAR).values():
        if each.owner.tenant and each.needed_at <= state.now:
            rows = [fleet.row[node] for node in each.nodes if node in fleet.row]
            booked[each.owner.tenant] += int(fleet.gpus[rows].sum()) * WHOLE
    return booked


def find_quota_problems_of_booking(state: state_views.StateView, entry: CalendarEntry) -> Iterator[Cause]:
    """Yield the quota problems of an advance reservation, as causes.

    One cause says that the tenant's limits never allow it to use all booked GPUs. The other says that the booking takes
    GPUs from other tenants' nominal quotas. The tenant's other bookings count too, at the time when it has the most
    nodes.
    """
    booking, tree = entry.booking, state.ledger.tree
    if booking is None or not (booking.tenant and state.ledger.quotas):
        return
    tenant, entries = booking.tenant, {**state.calendar.entries, entry.wanted.name: entry}
    own = [each.booking for each in entries.values() if each.booking and each.booking.tenant == tenant]
    starts = (each.start for each in own if booking.start <= each.start < booking.end)
    together = ([node for each in own if each.start <= time < each.end for node in each.nodes] for time in starts)
    most: list[str] = max(together, key=len, default=[])
    by_model = _count_gpus_by_model(state, most)
    booked, usable = by_model.total(), _count_gpus_allowed_by_limits(tree, tenant, by_model)
    if usable < booked:
        yield Cause.from_facts("BookingExceedsQuota", booked=booked, usable=usable)
    nominal, left = tree[tenant].quota_limit().nominal // WHOLE, int(state.scoring.topology.gpus.sum()) - booked
    path = tree[tenant].path
    beside = (node for name, node in tree.nodes.items() if node.path and name not in path)
    others = sum(node.quota_limit().nominal for node in beside if set(node.path[1:]) <= set(path[1:])) // WHOLE
    if booked > nominal and left < others:
        yield Cause.from_facts("BookingTakesNominal", left=left, others=others)


def _count_gpus_by_model(state: state_views.StateView, nodes: Iterable[str]) -> Counter[str]:
    fleet = state.scoring.topology
    machines = (fleet.shapes[fleet.shape[fleet.row[node]]].machine for node in nodes if node in fleet.row)
    return Counter(cluster_models.strip_resource_prefix(gpu.model.name) for machine in machines for gpu in machine.gpus)


def _count_gpus_allowed_by_limits(tree: TenantTree, tenant: str, by_model: Counter[str]) -> int:
    """Return how many of the GPUs in `by_model` a tenant and its descendants may use in an idle cluster."""
    use = accounts.Accounts(tree)
    leaves = [name for name, node in tree.nodes.items() if tenant in node.path and not node.has_children] or [tenant]
    for model, gpus in sorted(by_model.items()):
        for leaf in leaves:
            rest = gpus * WHOLE - use.used_milli(tenant, model)
            allowed = max(0, rest - max(use.find_exceeded_limit(leaf, each, rest).milli for each in (ANY, model)))
            for each in (ANY, model):
                use.add_usage(leaf, each, allowed)
    return use.used_milli(tenant) // WHOLE
