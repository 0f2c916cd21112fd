"""Holds back the Event `GangEvicted` until the eviction happens, which is when its first pod begins to terminate."""

import functools
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from scheduler.controller.writer.kubernetes_events import Reason
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import pods


@dataclass(slots=True, eq=False)
class EvictionEvents:
    """The Events of this term's evictions, by victim. An entry lasts until its pod is gone, has succeeded or is spared.

    The watch decides, so it does not matter whether Muster, the Job controller or Kueue removes the pod.
    """

    cache: caches.ClusterCache
    _by_uid: dict[str, list[Callable[[], None]]] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        self.cache.listen(self._record_if_pod_left)

    def add(self, victims: Iterable[pods.Pod], reason: Reason, record: Callable[[], None]) -> None:
        """Call `record` once, when the first of the `victims` leaves, or now if none of them is left to evict.

        Events with other reasons than `GangEvicted` report a fault that has already happened, so they do not wait.
        """
        staying = [pod.uid for pod in victims if _stays(self.cache.pod_of(pod.uid))]
        once = functools.cache(record)
        for uid in staying:
            self._by_uid.setdefault(uid, []).append(once)
        if not staying or reason is not Reason.GANG_EVICTED:
            once()

    def has_event(self, victims: Iterable[pods.Pod]) -> bool:
        """Return whether the eviction of one of the `victims` has an Event, whether recorded or held back."""
        return any(pod.uid in self._by_uid for pod in victims)

    def cancel(self, victims: Iterable[pods.Pod]) -> None:
        """Drop the Events of an eviction that was cancelled."""
        for pod in victims:
            self._by_uid.pop(pod.uid, None)

    def _record_if_pod_left(self, change: informer_store.Change) -> None:
        if change.kind != "pods" or change.before is None or (uid := change.before.uid) not in self._by_uid:
            return
        is_gone = change.after is None or change.after.uid != uid
        if not is_gone and change.after.phase == "Succeeded" and not change.after.deleting:
            del self._by_uid[uid]  # It has done its work while the eviction was waiting.
        elif is_gone or change.after.deleting:
            for record in self._by_uid.pop(uid) if is_gone else self._by_uid[uid]:
                record()


def _stays(pod: pods.Pod | None) -> bool:
    return pod is not None and not (pod.deleting or pod.finished)
