"""Computes how many devices of third-party DRA drivers, which Muster does not allocate, are unavailable.

The decision machine models each kind of device request as a countable resource, and assumes that every node has as many
as the best-equipped node. The difference is reported as occupied: devices that a node does not publish, tainted
devices, and allocated devices that no pod accounts for under that resource name.

A device that several nodes publish under one name is unavailable on all of them once it is allocated. A device is also
unavailable if other allocations have consumed the shared counters that it needs.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping

from scheduler.core.model import gangs, requests
from scheduler.inputs.claims import claim_drivers, joined_claims, selector_costs
from scheduler.inputs.claims.other_drivers import shared_counters
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import claims, device_classes, pods

type Counted = Callable[[str], tuple[tuple[str, int], ...]]
"""Maps a pod UID to the resources that the decision machine already charges to that pod."""

type Device = tuple[str, str, str]
"""Driver, pool and name."""


def missing(cache: caches.ClusterCache, counted: Counted) -> dict[str, Counter[str]]:
    """Return, per node and resource, how much to mark as occupied so that only usable third-party DRA devices look free.

    Muster counts these devices as node resources, and assumes the same amount on every node. The result covers devices
    that a node lacks, or that are tainted, blocked by shared counters, or allocated without being charged to a pod.
    """
    by_node = dict[str, Counter[str]]()
    supplies = list(_supplies(cache))
    is_named = _may_allocate_by_name(cache)
    staying = list(_staying(cache)) if supplies or is_named else []
    blocked = list(_blocked(cache, (claim for claim, _ in staying)))

    def uncounted(resource: str) -> Iterator[claims.Claim]:
        return (claim for claim, users in staying if not any(resource in dict(counted(uid)) for uid in users))

    def note(resource: str, totals: Mapping[str, int], taken: Counter[str]) -> None:
        each = requests.default_node_capacity(resource)
        for node, count in totals.items():
            if count and (lacking := each - count + taken[node]):
                by_node.setdefault(node, Counter())[resource] = lacking

    for supply in (supply for supply in supplies if supply.resource):
        taken = _count_blocked_devices(supply, blocked)
        taken.update(node for _, node in _copies(supply, cache))
        for claim in uncounted(supply.resource):
            taken[claim.node] += _devices_of(claim, supply)
        note(supply.resource, supply.counts, taken)
    shared = {shares.resource: (each, shares) for each in supplies for shares in each.shares}
    for supply, shares in shared.values():
        taken = Counter[str]()
        if shares.capacity:
            for claim in uncounted(shares.resource):
                taken[claim.node] += sum(shares.taken_by(claim.node, row) for row in claim.rows or ())
        else:
            taken.update(
                {node: count * requests.DEVICE_PARTS for node, count in _count_blocked_devices(supply, blocked).items()}
            )
        note(shares.resource, shares.totals, taken)
    for (node, _), taken in _uncounted_named_devices(cache, staying if is_named else (), counted).items():
        by_node.setdefault(node, Counter()).update(taken)
    return by_node


def resources_of_terminating_pods(cache: caches.ClusterCache, counted: Counted) -> dict[tuple[str, str], Counter[str]]:
    """Return the third-party device resources that terminating pods will free, keyed by (pod UID, node).

    Resources that the decision machine already charges to the pods are omitted.
    """
    by_pod_and_node, supplies = dict[tuple[str, str], Counter[str]](), list(_supplies(cache))
    is_named, leaving = _may_allocate_by_name(cache), []
    for claim in cache.claim_index.foreign_claims.values() if supplies or is_named else ():
        users = _users(claim, cache)
        living = [pod.uid for pod in users if not pod.finished]
        if not (living and claim.node) or any(map(_stays, users)):
            continue
        leaving += [(claim, living)] * is_named
        has = {supply.resource: _devices_of(claim, supply) for supply in supplies if supply.resource}
        for shares in (shares for supply in supplies for shares in supply.shares if shares.capacity):
            has[shares.resource] = sum(shares.taken_by(claim.node, row) for row in claim.rows or ())
        with_pods = {resource for uid in living for resource, _ in counted(uid)}
        if uncounted := {resource: amount for resource, amount in has.items() if amount and resource not in with_pods}:
            by_pod_and_node.setdefault((min(living), claim.node), Counter()).update(uncounted)
    for (node, uid), taken in _uncounted_named_devices(cache, leaving, counted).items():
        by_pod_and_node.setdefault((uid, node), Counter()).update(taken)
    return by_pod_and_node


def _may_allocate_by_name(cache: caches.ClusterCache) -> bool:
    """Return whether Muster may allocate another driver's devices: PCI devices, or any in a claim with its own.

    Only then does the decision machine need to know which of these devices are taken, and not just how many.
    """
    catalog, classes = cache.live.catalog(), cache.device_classes()
    for kinds in list(cache.claim_index.device_kinds) if catalog.others.slices else ():
        if selector_costs.are_known_to_be_affordable(kinds, classes, catalog):
            known = [device_classes.selectors_of(kind, classes) for kind in kinds if kind.device_class in classes]
            others = [selectors for selectors in known if catalog.is_for_others(selectors)]
            if 0 < len(others) < len(known) or any(joined_claims.have_pcie_root(each, catalog) for each in others):
                return True
    return False


def _uncounted_named_devices(
    cache: caches.ClusterCache, holders: Iterable[tuple[claims.Claim, list[str]]], counted: Counted
) -> dict[tuple[str, str], Counter[str]]:
    """Return what claims take of single devices beyond what their pods are charged, by node and first pod UID or ""."""
    others, taken, pods_of = (
        cache.live.catalog().others,
        dict[tuple[str, str], Counter[str]](),
        dict[tuple[str, str], set[str]](),
    )
    for claim, users in holders:
        key = claim.node, min(users, default="")
        taken.setdefault(key, Counter()).update(others.taken_by(claim.node, claim.rows or ()))
        pods_of.setdefault(key, set[str]()).update(users)
    for key, uids in pods_of.items():
        for uid in uids:
            taken[key].subtract(dict(counted(uid)))
    return {key: +amounts for key, amounts in taken.items() if +amounts}


def _devices_of(claim: claims.Claim, supply: claim_drivers.Supply) -> int:
    suiting = supply.devices.get(claim.node, ())
    return sum((row.driver, row.device) in suiting for row in claim.rows or ())


def _count_blocked_devices(
    supply: claim_drivers.Supply, blocked: Iterable[tuple[str, str, frozenset[str]]]
) -> Counter[str]:
    """Count, per node, the third-party devices matching a request (`supply`) that exhausted shared counters have `blocked`."""
    there = supply.devices
    return Counter(node for node, driver, names in blocked for name in names if (driver, name) in there.get(node, ()))


def doubles_text(cache: caches.ClusterCache, gang: gangs.Gang) -> str:
    """Return a message suffix if a device that the gang could use is allocated and published by several nodes, else ""."""
    copies = (device for supply in _asked(cache, gang) for device, _ in _copies(supply, cache))
    return f"; {_is_one(first)}" if (first := min(copies, default=None)) else ""


def too_few_distinct(cache: caches.ClusterCache, gang: gangs.Gang) -> str:
    """Return a message if a gang lacks devices once duplicates published by several nodes are discounted, else ""."""
    for supply in _asked(cache, gang) if gang.min_pods_to_start > 1 else ():
        first = (role.request for rank, role, _ in gang.pods_in_rank_order() if rank < gang.min_pods_to_start)
        needed = sum(dict(request.resources).get(supply.resource, 0) for request in first)
        suited = {device: _suited(supply, device, nodes) for device, nodes in cache.live.catalog().doubles.items()}
        copies = {device: len(nodes) - 1 for device, nodes in suited.items() if len(nodes) > 1}
        if copies and needed > sum(supply.counts.values()) - sum(copies.values()):
            return f"more devices of another driver: {_is_one(min(copies))}"
    return ""


def _is_one(device: Device) -> str:
    remedy = "have its driver name a pool for each node"
    return f"several nodes publish {'/'.join(device)}, which is one device to Kubernetes: {remedy}"


def _asked(cache: caches.ClusterCache, gang: gangs.Gang) -> list[claim_drivers.Supply]:
    """Return the sets of third-party DRA devices that a gang requests, or [] if no device is published by several nodes."""
    asked = {name for role in gang.roles for name, _ in role.request.resources}
    doubles = asked and cache.live.catalog().doubles
    return [supply for supply in _supplies(cache) if supply.resource in asked] if doubles else []


def _supplies(cache: caches.ClusterCache) -> Iterator[claim_drivers.Supply]:
    """Yield the matching third-party DRA devices for each kind of request that Muster counts as a node resource."""
    catalog = cache.live.catalog()
    classes = {name: each for (_, name), each in cache.store["classes"].items()}
    of_claims = list(cache.claim_index.device_kinds) if catalog.foreign else ()
    affordable = (kinds for kinds in of_claims if selector_costs.are_known_to_be_affordable(kinds, classes, catalog))
    for kind in dict.fromkeys(kind for kinds in affordable for kind in kinds):
        request = claims.Request("", kind.device_class, selectors=kind.selectors)
        supply = claim_drivers.supply(kind, classes, catalog)
        if (supply.shares or supply.resource) and claim_drivers.planned(request, classes, catalog) is False:
            yield supply


def _copies(supply: claim_drivers.Supply, cache: caches.ClusterCache) -> Iterator[tuple[Device, str]]:
    """Yield (device, node) for each allocated third-party device in `supply` and each other node that also publishes it."""
    doubles = cache.live.catalog().doubles
    for claim in cache.claim_index.foreign_claims.values() if doubles else ():
        for device in ((row.driver, row.pool, row.device) for row in claim.rows or ()):
            yield from (
                (device, node) for node in _suited(supply, device, doubles.get(device, ())) if node != claim.node
            )


def _suited(supply: claim_drivers.Supply, device: Device, nodes: Iterable[str]) -> list[str]:
    driver, _, name = device
    return [node for node in nodes if (driver, name) in supply.devices.get(node, ())]


def _staying(cache: caches.ClusterCache) -> Iterator[tuple[claims.Claim, list[str]]]:
    """Yield each claim on third-party devices that will stay allocated, with the UIDs of its non-terminating pods."""
    for claim in cache.claim_index.foreign_claims.values():
        users = _users(claim, cache)
        staying = [pod.uid for pod in users if _stays(pod)]
        if staying or not (users or claim.owner.kind == "Pod"):  # otherwise it is about to be deallocated
            yield claim, staying


def _users(claim: claims.Claim, cache: caches.ClusterCache) -> list[pods.Pod]:
    return [pod for pod in map(cache.pod, cache.gangs.users(claim)) if pod is not None]


def _stays(pod: pods.Pod) -> bool:
    return not (pod.finished or pod.deleting or pod.evicted)


def _blocked(cache: caches.ClusterCache, holders: Iterable[claims.Claim]) -> Iterator[tuple[str, str, frozenset[str]]]:
    """Yield (node, driver, device names) for devices whose shared counters are exhausted by the claims in `holders`."""
    layouts, allocated = cache.live.catalog().layouts, dict[tuple[str, str, str], set[str]]()
    for claim in holders if layouts else ():
        for row in claim.rows or ():
            allocated.setdefault((claim.node, row.driver, row.pool), set()).add(row.device)
    for key in allocated.keys() & layouts.keys():
        node, driver, _ = key
        yield node, driver, shared_counters.blocked(layouts[key], frozenset(allocated[key]))
