"""Loads the usage of a listing's pods and claims into a decision machine. All of it is foreign, since there are no plans."""

from collections import Counter
from collections.abc import Iterator, Sequence

from scheduler.core.gang import decision_machine, events
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import caches, fleet, foreign_devices, foreign_usage
from scheduler.inputs.node_rules import registry
from scheduler.inputs.objects import pods


class Usage:
    """The resource usage of a listed cluster, loaded into a decision machine with one named entry for each user."""

    def __init__(self, cache: caches.ClusterCache, compiled: fleet.Compiled) -> None:
        self._cache, self._foreign = cache, foreign_usage.ForeignUsage()
        self.machine = decision_machine.Machine(compiled.scoring)
        for event in self._events(compiled):
            self.machine.handle(event, 0.0)

    def holders(self, members: Sequence[pods.Pod]) -> list[str]:
        """Return the names of the usage entries for the pods `members` and their claims, except claims shared with others."""
        uids, foreign = {pod.uid for pod in members}, self._foreign
        named = (self._cache.claim(pod.namespace, ref.claim) for pod in members for ref in pod.claims)
        claims = {claim.uid for claim in named if claim is not None}
        for pod in (pod for pod in members if pod.claimed):  # kube-scheduler's claim for its extended resources
            claims |= {
                claim.uid
                for claim in self._cache.claim_index.on_pool.get(pod.node, {}).values()
                if pod.uid in claim.reserved
            }
        own = (uid for uid in claims if foreign.users.get(uid, frozenset()) <= uids)
        claim_holders = {f"claim/{uid}/{pool}" for uid in own for pool in foreign.pools.get(uid, ())}
        return sorted((claim_holders | {f"pod/{uid}" for uid in uids}) & foreign.reported.keys())

    def tainted(self) -> list[str]:
        """Return the names of the placeholder usage entries that keep tainted devices from being allocated."""
        return [holder for holder in self._foreign.reported if holder.startswith("taint/")]

    def _events(self, compiled: fleet.Compiled) -> Iterator[events.Event]:
        cache, foreign = self._cache, self._foreign
        for claim in cache.store["claims"].values():
            yield from foreign.claim(claim, False, cache.live)
        plain: dict[str, list[pods.Pod]] = {}
        for pod in (pod for pod in cache.store["pods"].values() if pod.node and not pod.finished):
            if pod.claims or pod.extended or pod.mounts:
                yield from foreign.pod(registry.with_extra_node_resources(pod, cache), False, cache.live)
            else:
                plain.setdefault(pod.node, []).append(pod)
        yield from (events.Occupied(f"pods/{node}", node, _together(there)) for node, there in plain.items())
        yield from foreign.foreign_devices(foreign_devices.missing(cache, self._counted))
        yield from foreign.taints([(node, device) for node, device, _ in compiled.tainted], cache.live)
        for node in sorted(compiled.closed):
            yield events.NodeCordoned(node, compiled.entrances.get(node, ()))

    def _counted(self, uid: str) -> tuple[tuple[str, int], ...]:
        reported = self._foreign.reported.get(f"pod/{uid}")
        return reported.use.resources if reported is not None else ()


def _together(several: Sequence[pods.Pod]) -> snapshots.Grant:
    """Sum the requests of a node's pods without devices into one entry, which is as cheap to process as a single pod."""
    resources = Counter[str]()
    for name, amount in (each for pod in several for each in pod.resources):
        resources[name] += amount
    return snapshots.Grant(
        0,
        cpu_milli=sum(pod.cpu_milli for pod in several),
        memory_mib=sum(pod.memory_mib for pod in several),
        pods=len(several),
        resources=tuple(sorted(resources.items())),
    )
