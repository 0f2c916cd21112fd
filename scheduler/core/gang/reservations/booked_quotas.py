"""Compares the GPUs in tenants' advance reservations (bookings) with their quotas."""

from collections import Counter
from collections.abc import Iterable, Iterator

from scheduler.core.gang import state_views
from scheduler.core.gang.parts.reserved_capacity import Entry, Purpose
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import accounts, cluster_models
from scheduler.core.gang.tenants.tenant_trees import WHOLE, Tree
from scheduler.core.model.causes import Cause


def active(state: state_views.StateView) -> dict[str, int]:
    """Return the milli-GPUs of each tenant's advance reservations that have started."""
    fleet, booked = state.scoring.topology, Counter[str]()
    for each in state.reservations.of(Purpose.CALENDAR).values():
        if each.owner.tenant and each.needed_at <= state.now:
            rows = [fleet.row[node] for node in each.nodes if node in fleet.row]
            booked[each.owner.tenant] += int(fleet.gpus[rows].sum()) * WHOLE
    return booked


def problems(state: state_views.StateView, entry: Entry) -> Iterator[Cause]:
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
    by_model = _gpus(state, most)
    booked, usable = by_model.total(), _usable(tree, tenant, by_model)
    if usable < booked:
        yield Cause.of("BookingExceedsQuota", booked=booked, usable=usable)
    nominal, left = tree[tenant].limit().nominal // WHOLE, int(state.scoring.topology.gpus.sum()) - booked
    path = tree[tenant].path
    beside = (node for name, node in tree.nodes.items() if node.path and name not in path)
    others = sum(node.limit().nominal for node in beside if set(node.path[1:]) <= set(path[1:])) // WHOLE
    if booked > nominal and left < others:
        yield Cause.of("BookingTakesNominal", left=left, others=others)


def _gpus(state: state_views.StateView, nodes: Iterable[str]) -> Counter[str]:
    fleet = state.scoring.topology
    machines = (fleet.shapes[fleet.shape[fleet.row[node]]].machine for node in nodes if node in fleet.row)
    return Counter(cluster_models.product(gpu.model.name) for machine in machines for gpu in machine.gpus)


def _usable(tree: Tree, tenant: str, by_model: Counter[str]) -> int:
    """Return how many of the GPUs in `by_model` a tenant and its descendants may use in an idle cluster."""
    use = accounts.Accounts(tree)
    leaves = [name for name, node in tree.nodes.items() if tenant in node.path and not node.has_children] or [tenant]
    for model, gpus in sorted(by_model.items()):
        for leaf in leaves:
            rest = gpus * WHOLE - use.of(tenant, model)
            allowed = max(0, rest - max(use.excess(leaf, each, rest).milli for each in (ANY, model)))
            for each in (ANY, model):
                use.add(leaf, each, allowed)
    return use.of(tenant) // WHOLE
