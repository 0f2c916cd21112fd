"""What the machine has to know of other drivers' devices beside what planned pods ask for.

It counts each kind of request as a resource of which all nodes have as many as the richest. The rest is reported as held:
what a node does not publish, what taints close, and what claims have that no pod counts under that name.
"""

from collections import Counter
from collections.abc import Callable, Iterator

from scheduler.kube.cluster import world
from scheduler.kube.device_requests import claim_drivers
from scheduler.kube.objects import claims

Counted = Callable[[str], tuple[tuple[str, int], ...]]
"""Returns the resources that the machine counts with a pod, by its UID."""


def missing(known: world.World, counted: Counted) -> dict[str, Counter[str]]:
    """Return by node how much of each such resource no pod can get."""
    catalog, by_node = known.live.catalog(), dict[str, Counter[str]]()
    classes = {name: each for (_, name), each in known.store["classes"].items()}
    for kind in list(known.device_kinds) if catalog.foreign else ():
        request = claims.Request("", kind.device_class, selectors=kind.selectors)
        supply = claim_drivers.supply(kind, classes, catalog)
        if not supply.resource or claim_drivers.planned(request, classes, catalog) is not False:
            continue
        taken = Counter(_taken(supply, known, counted))
        for node, count in supply.counts.items():
            if count and (lacking := supply.each - count + taken[node]):
                by_node.setdefault(node, Counter())[supply.resource] = lacking
    return by_node


def _taken(supply: claim_drivers.Supply, known: world.World, counted: Counted) -> Iterator[str]:
    """Yield the node of each suiting device that a claim has and the machine does not count."""
    for claim in known.foreign_claims.values():
        suiting = supply.devices.get(claim.node, ())
        rows = [row for row in claim.rows or () if (row.driver, row.device) in suiting]
        users = [pod for pod in map(known.pod, known.gangs.users(claim)) if pod is not None] if rows else []
        staying = [pod for pod in users if not (pod.finished or pod.deleting or pod.evicted)]
        ends = not staying and (bool(users) or claim.owner.kind == "Pod")  # kube-scheduler waits that moment
        if not ends and not any(supply.resource in dict(counted(pod.uid)) for pod in staying):
            yield from (claim.node for _ in rows)
