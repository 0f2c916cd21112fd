"""Counts the jobs of a replayed week that wait for long beside idle GPUs or within their quota.

It sees only which job runs on which nodes, so it treats every scheduler alike.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from benchmarks.week import clusters, demand, measures
from benchmarks.week.checker import complaints

REPEATED_EVICTIONS = 3


class LongWaits:
    """A wait counts if it lasts for more than `complaints.LONG_S` without a break. Each job counts once."""

    def __init__(self, cluster: clusters.Cluster, submissions: Iterable[demand.Job], counted: Iterable[str]) -> None:
        self._cluster, self._jobs, self._counted = cluster, {job.key: job for job in submissions}, set(counted)
        self._nominal = {each["metadata"]["name"]: each["spec"]["quotas"][0]["nominal"] for each in cluster.tenants()}
        self._since: dict[tuple[str, str], float] = {}
        self._long: set[tuple[str, str]] = set()
        self._evictions = Counter[str]()

    def observe(
        self, now: float, waiting: Collection[str], running: Mapping[str, Iterable[str]], unusable: Collection[str]
    ) -> None:
        """Take the state from `now` on. `running` has the node of each pod of each job."""
        self._long.update(each for each, since in self._since.items() if now - since > complaints.LONG_S)
        free, used = Counter(dict.fromkeys(self._cluster.rack_of, self._cluster.node_gpus)), Counter[str]()
        for key, nodes in running.items():
            job = self._jobs[key]
            used[job.tenant] += job.pods * job.pod_blocks
            for node in nodes:
                free[node] -= job.pod_blocks
        idle = [gpus for node, gpus in free.items() if gpus > 0 and node not in unusable]
        present = []
        for job in map(self._jobs.__getitem__, self._counted.intersection(waiting)):
            if sum(gpus // job.pod_blocks for gpus in idle) >= job.pods:
                present.append((measures.BESIDE_IDLE, job.key))
            if used[job.tenant] + job.pods * job.pod_blocks <= self._nominal[job.tenant]:
                present.append((measures.WITHIN_QUOTA, job.key))
        self._since = {each: self._since.get(each, now) for each in present}

    def count_evictions(self, keys: Iterable[str]) -> None:
        """Count evictions that the scheduler has chosen. Those of a node failure are the same for every scheduler."""
        self._evictions.update(self._counted.intersection(keys))

    def counts(self) -> dict[str, float]:
        """Return the number of jobs for each of `measures.COUNTS`."""
        found = Counter(measure for measure, _ in self._long)
        found[measures.REPEATED] = sum(count >= REPEATED_EVICTIONS for count in self._evictions.values())
        return {measure: found[measure] for measure in measures.COUNTS}
