"""Indexes Kueue's Workloads by owner and by ClusterQueue, and derives the terms on which each was admitted."""

from collections import Counter
from dataclasses import dataclass, field

from scheduler.core.model import gangs
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import pod_sets
from scheduler.inputs.objects import kueue


@dataclass(slots=True, eq=False)
class KueueWorkloads:
    """The indexes of the Workloads in `store`.

    Attributes
    ----------
    by_owner : dict of UID to set of key
        The Workloads of each job.
    _admitted, _borrowing : dict of str to set of key
        By ClusterQueue, the Workloads that hold its quota, and those of them that exceed the nominal quota.
    _subscribers : dict of key to set of key
        By Workload, the pods whose gangs depend on its admission. `_subscribed` is the inverse.
    """

    store: informer_store.InformerStore
    by_owner: dict[str, set[informer_store.Key]] = field(default_factory=dict)
    _admitted: dict[str, set[informer_store.Key]] = field(default_factory=dict)
    _borrowing: dict[str, set[informer_store.Key]] = field(default_factory=dict)
    _subscribers: dict[informer_store.Key, set[informer_store.Key]] = field(default_factory=dict)
    _subscribed: dict[informer_store.Key, informer_store.Key] = field(default_factory=dict)

    def admission(self, workload: kueue.Workload) -> gangs.QueueAdmission:
        """Return a Workload's ClusterQueue and its policy. An unreadable queue has Kueue's defaults: it never preempts."""
        name = workload.quota.queue
        queue: kueue.ClusterQueue = self.store[kueue.QUEUES].get(("", name)) or kueue.ClusterQueue()
        borrows = (workload.namespace, workload.name) in self._borrowing.get(name, ())
        return gangs.QueueAdmission(name, queue.cohort, queue.policy, borrows, queue.is_strict_fifo, workload.admitted)

    def subscribe(self, pod: informer_store.Key, workload: informer_store.Key) -> None:
        """Have `change` return a pod whenever the admission of a Workload may have changed, until the pod is deleted."""
        if pod in self.store["pods"]:
            self._unsubscribe(pod)
            self._subscribed[pod] = workload
            pod_sets.enter(self._subscribers, workload, pod, True)

    def change(self, change: informer_store.Change) -> list[informer_store.Key]:
        """Update the indexes for a watch event of any kind, and return the subscribed pods that it affects."""
        if change.kind == "pods" and change.after is None:
            self._unsubscribe(change.key)
        if change.kind == kueue.WORKLOADS:
            affected = self._workload(change)
        elif change.kind == kueue.QUEUES and change.before != change.after:
            affected = self._recount(change.key[1]).union(self._admitted.get(change.key[1], ()))
        else:
            return []
        return [pod for key in affected for pod in self._subscribers.get(key, ())]

    def _unsubscribe(self, pod: informer_store.Key) -> None:
        if workload := self._subscribed.pop(pod, None):
            pod_sets.enter(self._subscribers, workload, pod, False)

    def _workload(self, change: informer_store.Change) -> set[informer_store.Key]:
        """Reindex a Workload, and return the Workloads whose admission may have changed."""
        before, after, queues = change.before, change.after, set()
        for workload, there in ((before, False), (after, True)):
            if workload and workload.owner.uid:
                pod_sets.enter(self.by_owner, workload.owner.uid, change.key, there)
            if workload and workload.quota.queue:
                pod_sets.enter(self._admitted, workload.quota.queue, change.key, there)
                queues.add(workload.quota.queue)
        if before and after and (before.quota, before.priority) == (after.quota, after.priority):
            return set() if before.admitted == after.admitted else {change.key}
        return {change.key}.union(*map(self._recount, queues))

    def _recount(self, queue: str) -> set[informer_store.Key]:
        """Update which Workloads of a ClusterQueue borrow, and return those for which that changed."""
        before, after = self._borrowing.pop(queue, set()), self._beyond_nominal(queue)
        if after:
            self._borrowing[queue] = after
        return before ^ after

    def _beyond_nominal(self, name: str) -> set[informer_store.Key]:
        """Return the Workloads whose devices exceed a ClusterQueue's nominal quota, which goes to the earliest admitted.

        The queue's own status is not used, because it lags behind admissions. Within one second the highest priority
        counts as the last, so that a tie permits the fewest preemptions.
        """
        queue: kueue.ClusterQueue | None = self.store[kueue.QUEUES].get(("", name))
        if queue is None or not queue.cohort:
            return set()
        admitted = filter(None, map(self.store[kueue.WORKLOADS].get, self._admitted.get(name, ())))
        left, beyond = Counter(queue.nominal), set()
        for workload in sorted(admitted, key=lambda each: (each.quota.since, each.priority, each.key)):
            left.subtract(workload.quota.devices)
            if any(left[device] < 0 for device in workload.quota.devices):
                beyond.add((workload.namespace, workload.name))
        return beyond
