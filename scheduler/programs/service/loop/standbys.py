"""The state that a standby replica keeps up to date for a fast failover, and its handover on becoming the leader.

The leader's loop, decision machine and decision log are new, and get the same events as after a cold start. Only
results that would come out the same are reused: the informer store, the fleet, derived gangs, and the usage of plain pods.
"""

import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.core.gang import events
from scheduler.inputs.cluster import caches, foreign_usage
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import decisions

PAUSE_S = 1.0
"""The interval between passes over the changed gangs. It batches the many changes of a starting gang."""

AT_ONCE = 50
"""The number of gangs derived in one iteration. Extender requests are answered between iterations."""


@dataclass(slots=True, eq=False)
class Preparation:
    """Groups pods into gangs ahead of time on a standby replica, so that a failover is quick.

    The leader validates each entry, so a stale one only costs time.
    """

    core: decisions.Decisions
    _free_at: float = -math.inf

    @property
    def next_due(self) -> float:
        """Return when the standby next reads changed gangs from their pods, or infinity."""
        return self._free_at if self.core.cache.pending.gangs else math.inf

    def step(self, now: float) -> None:
        """Read some of the changed gangs from their pods to warm the standby's cache, if it is time."""
        core, pending = self.core, self.core.cache.pending
        pending.take_starting()
        if now < self.next_due:
            return
        for key in list(itertools.islice(pending.gangs, AT_ONCE)):
            core.cache.gangs.unsubscribe_started(key)
            list(core.view.see(pending.take_gang(key), core.compiled))
        self._free_at = now if pending.gangs else now + PAUSE_S


def take_over(cache: caches.ClusterCache, counted: foreign_usage.ForeignUsage) -> list[list[events.Occupied]]:
    """Prepare a standby's cache for a new loop, and return the usage events of its plain pods, grouped by equal requests.

    A plain pod is running, belongs to no gang, has no devices or volumes, and is unchanged since the standby counted
    it. Its usage depends only on the pod itself. All other pods are counted again.
    """
    of_gangs = (pod.uid for gang in cache.gangs.heeded() for pod in cache.gangs.members(gang.key))
    special = {*of_gangs, *cache.pending.moved_pods}
    plain: dict[tuple[int, int | None], list[events.Occupied]] = {}
    others: dict[str, pods.Pod] = {}
    for pod in cache.store["pods"].values():
        holder = f"pod/{pod.uid}"
        reported = counted.reported.get(holder)
        is_plain = pod.node and not (pod.uid in special or pod.volumes or pod.disks or pod.deleting or pod.evicted)
        if is_plain and reported is not None and reported.holder == holder and reported.plugin_priority is None:
            plain.setdefault((id(reported.use), reported.yields), []).append(
                reported
            )  # equal amounts mostly are one object
        else:
            others[pod.uid] = pod
    cache.rewind(others)
    return list(plain.values())


def count_plain(core: decisions.Decisions, plain: list[list[events.Occupied]], now: float) -> Iterator[None]:
    """Send the resource usage of ordinary pods, as a standby counted it, to the decision machine, yielding after each group.

    The cluster may change meanwhile.
    """
    for group in plain:
        core.decide(core.foreign.inherit(group), now)
        yield
