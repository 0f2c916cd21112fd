"""What the machine has to know of other drivers' devices beside what planned pods ask for.

It counts each kind of request as a resource of which all nodes have as many as the richest. The rest is reported as held:
what a node does not publish, what taints close, and what claims have that no pod counts under that name. A device that
several nodes publish under one name is gone on all of them once a claim has it. Shares and partitions that other
claims leave no capacity or counters for are held too.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from scheduler.kube.cluster import world
from scheduler.kube.device_requests import claim_drivers
from scheduler.kube.device_requests.other_drivers import divided_devices
from scheduler.kube.objects import claims
from scheduler.model import gangs

Counted = Callable[[str], tuple[tuple[str, int], ...]]
"""Returns the resources that the machine counts with a pod, by its UID."""

Device = tuple[str, str, str]
"""Driver, pool and name."""


def missing(known: world.World, counted: Counted) -> dict[str, Counter[str]]:
    """Return by node how much of each such resource no pod can get."""
    by_node = dict[str, Counter[str]]()
    for supply in _supplies(known):
        taken = _taken(supply, known, counted)
        taken.update(node for _, node in _copies(supply, known))
        for node, count in supply.counts.items():
            if count and (lacking := supply.each - count + taken[node]):
                by_node.setdefault(node, Counter())[supply.resource] = lacking
    return by_node


def doubles_text(known: world.World, gang: gangs.Gang) -> str:
    """Say that a claim has a device which a gang may need, and which other nodes publish too; "" for none."""
    copies = (device for supply in _asked(known, gang) for device, _ in _copies(supply, known))
    return f"; {_is_one(first)}" if (first := min(copies, default=None)) else ""


def awaited(known: world.World, gang: gangs.Gang) -> str:
    """Say that a gang needs more devices than there are, since several nodes publish the same; "" if it does not."""
    for supply in _asked(known, gang) if gang.minimum > 1 else ():
        first = (role.request for rank, role, _ in gang.ranks() if rank < gang.minimum)
        needed = sum(dict(request.resources).get(supply.resource, 0) for request in first)
        suited = {device: _suited(supply, device, nodes) for device, nodes in known.live.catalog().doubles.items()}
        copies = {device: len(nodes) - 1 for device, nodes in suited.items() if len(nodes) > 1}
        if copies and needed > sum(supply.counts.values()) - sum(copies.values()):
            return f"more devices of another driver: {_is_one(min(copies))}"
    return ""


def _is_one(device: Device) -> str:
    remedy = "have its driver name a pool for each node"
    return f"several nodes publish {'/'.join(device)}, which is one device to Kubernetes: {remedy}"


def _asked(known: world.World, gang: gangs.Gang) -> list[claim_drivers.Supply]:
    """Return what other drivers have for a gang; nothing unless several nodes publish one device."""
    asked = {name for role in gang.roles for name, _ in role.request.resources}
    doubles = asked and known.live.catalog().doubles
    return [supply for supply in _supplies(known) if supply.resource in asked] if doubles else []


def _supplies(known: world.World) -> Iterator[claim_drivers.Supply]:
    """Yield what other drivers have for each kind of request that the machine counts."""
    catalog = known.live.catalog()
    classes = {name: each for (_, name), each in known.store["classes"].items()}
    for kind in list(known.device_kinds) if catalog.foreign else ():
        request = claims.Request("", kind.device_class, selectors=kind.selectors)
        supply = claim_drivers.supply(kind, classes, catalog)
        if supply.resource and claim_drivers.planned(request, classes, catalog) is False:
            yield supply


def _copies(supply: claim_drivers.Supply, known: world.World) -> Iterator[tuple[Device, str]]:
    """Yield the suiting devices that claims have, with each other node that publishes them too."""
    doubles = known.live.catalog().doubles
    for claim in known.foreign_claims.values() if doubles else ():
        for device in ((row.driver, row.pool, row.device) for row in claim.rows or ()):
            yield from (
                (device, node) for node in _suited(supply, device, doubles.get(device, ())) if node != claim.node
            )


def _suited(supply: claim_drivers.Supply, device: Device, nodes: Iterable[str]) -> list[str]:
    driver, _, name = device
    return [node for node in nodes if (driver, name) in supply.devices.get(node, ())]


def _taken(supply: claim_drivers.Supply, known: world.World, counted: Counted) -> Counter[str]:
    """Return by node how many suiting devices claims have or block, beside those that the machine counts with their pods."""
    layouts, taken = known.live.catalog().layouts, Counter[str]()
    held: dict[tuple[str, str, divided_devices.Layout], list[claims.Claim]] = {}
    for claim in known.foreign_claims.values():
        suiting, pools = supply.devices.get(claim.node, ()), layouts.get(claim.node, {})
        rows = [row for row in claim.rows or () if (row.driver, row.device) in suiting]
        there = {(row.pool, each) for row in claim.rows or () for each in pools.get(row.pool, ())} if suiting else set()
        users = [pod for pod in map(known.pod, known.gangs.users(claim)) if pod is not None] if rows or there else []
        staying = [pod for pod in users if not (pod.finished or pod.deleting or pod.evicted)]
        if not staying and (users or claim.owner.kind == "Pod"):  # kube-scheduler waits that moment
            continue
        for pool, layout in there:
            held.setdefault((claim.node, pool, layout), []).append(claim)
        taken[claim.node] += sum(not any(each.has(row) for each in pools.get(row.pool, ())) for row in rows)
        if any(supply.resource in dict(counted(pod.uid)) for pod in staying):
            taken[claim.node] -= len(rows)
    for (node, pool, layout), holders in held.items():
        rows = [row for claim in holders for row in claim.rows or () if row.pool == pool and layout.has(row)]
        suiting = supply.devices[node]
        taken[node] += layout.room(suiting, supply.asked) - layout.room(suiting, supply.asked, rows)
    return +taken
