"""Decides whether the node or the workload is to blame for pods that do not start. All times are Unix times."""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.common.apiserver import backoffs
from scheduler.model import health_signals

FORGET_S = 86_400.0
EXCLUSIONS = backoffs.Backoff(600.0, 4 * 3600.0)
"""How long a node is excluded. Only a pod can show that it works again, so it has to be tried from time to time."""

WORKLOADS = 8
"""The maximum number of failures that are stored for a node."""


@dataclass(slots=True)
class Failures:
    """The workloads that have failed to start on a node since a pod last started there.

    The value in `workloads` says whether that workload has started on some other node.
    """

    last: float
    workloads: dict[str, bool] = field(default_factory=dict)
    exclusions: int = 0
    excluded_until: float = 0.0


@dataclass(slots=True, eq=False)
class StartFailures:
    """The failed starts of pods, by node."""

    nodes: dict[str, Failures] = field(default_factory=dict)
    _node_counts: Counter[str] = field(default_factory=Counter)

    def restore(self, node: str, failures: Failures) -> None:
        self.nodes[node] = failures
        self._node_counts.update(failures.workloads.keys())

    def add(self, node: str, workload: str, runs_elsewhere: bool, now: float) -> list[str]:
        """Record a failed start, and return the nodes whose signals may have changed."""
        own = self.nodes.setdefault(node, Failures(now))
        self._node_counts[workload] += workload not in own.workloads
        own.last, own.workloads[workload] = now, own.workloads.pop(workload, False) or runs_elsewhere
        if len(own.workloads) > WORKLOADS:
            self._drop(own, next(iter(own.workloads)))
        if self._blamed(own) > 1 and own.excluded_until <= now:
            own.exclusions += 1
            own.excluded_until = now + EXCLUSIONS.pause_s(own.exclusions)
        return self._nodes_of(workload)

    def acquit(self, workload: str) -> list[str]:
        """Record that a pod of a workload has started, and return the nodes whose signals may have changed."""
        nodes = self._nodes_of(workload)
        for node in nodes:
            self.nodes[node].workloads[workload] = True
        return nodes

    def forget(self, node: str) -> bool:
        """Drop a node's failures, and return whether they had proved it faulty."""
        own = self.nodes.pop(node, Failures(0.0))
        was_faulty = self._blamed(own) > 1
        for workload, started in list(own.workloads.items()):
            self._drop(own, workload)
            # Otherwise the last node of a workload that fails everywhere would get the blame.
            for other in () if started else self._nodes_of(workload):
                self._drop(self.nodes[other], workload)
        return was_faulty

    def expire(self, now: float) -> None:
        for node in [node for node, own in self.nodes.items() if own.last + FORGET_S <= now]:
            self.forget(node)

    def signals(self, node: str, now: float) -> Iterator[str]:
        own = self.nodes.get(node)
        if own is not None and (blamed := self._blamed(own)):
            yield health_signals.START_FAILED
            if blamed > 1 and now < own.excluded_until:
                yield health_signals.STARTS_KEEP_FAILING

    def next_change(self, now: float) -> float:
        times = (own.excluded_until if now < own.excluded_until else own.last + FORGET_S for own in self.nodes.values())
        return min(times, default=math.inf)

    def _blamed(self, own: Failures) -> int:
        """Count a node's failures, except those of workloads that have failed on other nodes too and started on none."""
        return sum(started or self._node_counts[workload] == 1 for workload, started in own.workloads.items())

    def _nodes_of(self, workload: str) -> list[str]:
        if workload not in self._node_counts:
            return []
        return [node for node, own in self.nodes.items() if workload in own.workloads]

    def _drop(self, own: Failures, workload: str) -> None:
        del own.workloads[workload]
        self._node_counts[workload] -= 1
        if not self._node_counts[workload]:
            del self._node_counts[workload]
