"""Decides which eviction conditions on pods count: those that a leader found when its term began, and its own.

Any other is a write of an earlier leader that arrived late. That leader cannot have deleted a pod for it, because it
deletes only after its conditions were confirmed, and only during its term. So nothing is left to complete (ADR 8).
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from scheduler.core.gang import effects
from scheduler.inputs.cluster import caches, informer_store
from scheduler.inputs.objects import pods

REASONS = frozenset(reason.value for reason in effects.Eviction)


@dataclass(slots=True, eq=False)
class EvictionMarks:
    """The pods whose eviction has begun. An entry lasts until its pod is gone, or the eviction is cancelled."""

    _alone: set[str] = field(default_factory=set)
    _with_gang: set[str] = field(default_factory=set)
    _exists: Callable[[str], bool] = lambda _: True

    def take_over(self, cache: caches.ClusterCache, on_late_mark: Callable[[pods.Pod], None]) -> None:
        """Accept the conditions that are in the cache, and keep any later one of another leader out of it.

        The cache must have caught up since the term began. `on_late_mark` gets each version of a pod that has such a
        condition.
        """

        def without_late_mark(pod: pods.Pod) -> pods.Pod:
            if not self._is_late(pod):
                return pod
            on_late_mark(pod)
            is_foreign = pod.disrupted not in REASONS
            return replace(pod, evicted="", disrupted=pod.disrupted if is_foreign or pod.uid in self._alone else "")

        self._exists = cache.by_uid.__contains__
        cache.store.catch_up()
        for pod in cache.store["pods"].values():
            if self._is_late(pod):
                self.add(pod.uid, bool(pod.evicted))
        cache.store.screen("pods", without_late_mark)
        cache.listen(self._forget_deleted_pod)

    def add(self, uid: str, evicts_gang: bool) -> None:
        """Accept a condition on a pod. Call this before it is written, because the watch may be faster than the response."""
        if self._exists(uid):
            (self._with_gang if evicts_gang else self._alone).add(uid)

    def discard(self, uid: str) -> None:
        """Accept no condition on a pod any more."""
        self._alone.discard(uid)
        self._with_gang.discard(uid)

    def _is_late(self, pod: pods.Pod) -> bool:
        is_marked = bool(pod.evicted) or (pod.disrupted in REASONS and pod.uid not in self._alone)
        return is_marked and pod.uid not in self._with_gang

    def _forget_deleted_pod(self, change: informer_store.Change) -> None:
        if change.kind == "pods" and change.before and (change.after is None or change.after.uid != change.before.uid):
            self.discard(change.before.uid)
