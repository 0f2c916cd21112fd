"""Decides whether the node or the pod template is to blame for pods that do not start. All times are Unix times."""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.common.apiserver import backoffs
from scheduler.core.model import health_signals

FORGET_S = 86_400.0
EXCLUSIONS = backoffs.Backoff(600.0, 4 * 3600.0)
"""How long a node is excluded. Only a pod can show that it works again, so it has to be tried from time to time."""

PROOF = 2
"""So many pods must fail on a node while their templates start elsewhere. One can be the victim of a restart."""

FAILED_TEMPLATES, STARTED_TEMPLATES = 8, 10_000
"""How many templates are remembered as failed on each node, and as started in the cluster."""


@dataclass(slots=True)
class Failures:
    """The pod templates that have failed to start on a node since a pod last started there.

    `workloads` says for each whether it has started on some other node, and `pods` how many of its pods have failed.
    """

    last: float
    workloads: dict[str, bool] = field(default_factory=dict)
    exclusions: int = 0
    excluded_until: float = 0.0
    pods: dict[str, int] = field(default_factory=dict)

    @property
    def is_proven(self) -> bool:
        return sum(self.pods.get(template, 1) for template, started in self.workloads.items() if started) >= PROOF

    def exclude_if_proven(self) -> None:
        """Begin an exclusion. It counts from the last failure, so that a start long after it closes no node."""
        if self.is_proven and self.excluded_until <= self.last:
            self.exclusions += 1
            self.excluded_until = self.last + EXCLUSIONS.pause_s(self.exclusions)


@dataclass(slots=True, eq=False)
class StartFailures:
    """The failed starts of pods by node, and the last two nodes on which each template has started."""

    nodes: dict[str, Failures] = field(default_factory=dict)
    _node_counts: Counter[str] = field(default_factory=Counter)
    _started_on: dict[str, tuple[str, ...]] = field(default_factory=dict)

    def restore(self, node: str, failures: Failures) -> None:
        self.nodes[node] = failures
        self._node_counts.update(failures.workloads.keys())

    def add_failure(self, node: str, template: str, now: float) -> list[str]:
        """Record a failed start, and return the nodes whose signals may have changed."""
        own = self.nodes.setdefault(node, Failures(now))
        elsewhere = any(other != node for other in self._started_on.get(template, ()))
        self._node_counts[template] += template not in own.workloads
        own.last, own.workloads[template] = now, own.workloads.pop(template, False) or elsewhere
        own.pods[template] = own.pods.get(template, 0) + 1
        if len(own.workloads) > FAILED_TEMPLATES:
            self._drop(own, next(iter(own.workloads)))
        own.exclude_if_proven()
        return self._nodes_of(template)

    def add_start(self, node: str, template: str) -> list[str]:
        """Record that a pod has started, and return the nodes whose signals may have changed."""
        self._started_on[template] = tuple(dict.fromkeys((node, *self._started_on.pop(template, ()))))[:2]
        if len(self._started_on) > STARTED_TEMPLATES:
            del self._started_on[next(iter(self._started_on))]
        failed = self._nodes_of(template)
        for other in failed:
            self.nodes[other].workloads[template] = True
            self.nodes[other].exclude_if_proven()
        return failed

    def forget(self, node: str) -> bool:
        """Drop a node's failures, and return whether they had proved it faulty."""
        own = self.nodes.pop(node, Failures(0.0))
        was_faulty = own.is_proven
        for template, started in list(own.workloads.items()):
            self._drop(own, template)
            # Otherwise the last node of a template that fails everywhere would get the blame.
            for other in () if started else self._nodes_of(template):
                self._drop(self.nodes[other], template)
        return was_faulty

    def expire(self, now: float) -> None:
        for node in [node for node, own in self.nodes.items() if own.last + FORGET_S <= now]:
            self.forget(node)

    def signals(self, node: str, now: float) -> Iterator[str]:
        own = self.nodes.get(node)
        if own is not None and self._is_suspect(own):
            yield health_signals.START_FAILED
            if own.is_proven and now < own.excluded_until:
                yield health_signals.STARTS_KEEP_FAILING

    def next_change(self, now: float) -> float:
        times = (own.excluded_until if now < own.excluded_until else own.last + FORGET_S for own in self.nodes.values())
        return min(times, default=math.inf)

    def _is_suspect(self, own: Failures) -> bool:
        """Return False if a node's failures are all of templates that have failed elsewhere too, and started nowhere."""
        return any(started or self._node_counts[template] == 1 for template, started in own.workloads.items())

    def _nodes_of(self, template: str) -> list[str]:
        if template not in self._node_counts:
            return []
        return [node for node, own in self.nodes.items() if template in own.workloads]

    def _drop(self, own: Failures, template: str) -> None:
        del own.workloads[template]
        own.pods.pop(template, None)
        self._node_counts[template] -= 1
        if not self._node_counts[template]:
            del self._node_counts[template]
