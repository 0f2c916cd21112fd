"""Models admission fair sharing: within a ClusterQueue, the LocalQueue with the lowest past usage goes first."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from simulator.planning.kueue import configurations, objects


@dataclass(slots=True, eq=False)
class LocalUsages:
    """The past usage of each LocalQueue, which decays over time.

    Parameters
    ----------
    rules : UsageSharing
    queues : mapping of str to LocalUsage
        What each has used at the beginning.
    """

    rules: objects.UsageSharing
    queues: Mapping[str, objects.LocalUsage]
    _used: dict[str, dict[str, float]] = field(default_factory=dict)
    _running: dict[str, dict[str, float]] = field(default_factory=dict)
    _since_s: dict[str, float] = field(default_factory=dict)

    def start(self, admitted: objects.Admitted, now: float, *, is_new: bool = True) -> None:
        """Count a workload that has quota; a new one counts at once as if it had run for a while."""
        used = self._current(admitted.workload.local, now)
        running = self._running.setdefault(admitted.workload.local, {})
        for (_, resource), amount in admitted.usage.items():
            plain = amount / configurations.unit(resource)
            running[resource] = running.get(resource, 0.0) + plain
            if is_new:
                used[resource] = used.get(resource, 0.0) + plain * self._weight_of(self.rules.sampling_s)

    def stop(self, admitted: objects.Admitted, now: float) -> None:
        """Stop counting a workload toward its LocalQueue's usage."""
        self._current(admitted.workload.local, now)
        running = self._running.setdefault(admitted.workload.local, {})
        for (_, resource), amount in admitted.usage.items():
            running[resource] = running.get(resource, 0.0) - amount / configurations.unit(resource)

    def usage(self, local: str, now: float) -> float:
        """Return what a LocalQueue has used, over its weight."""
        weights, queue = dict(self.rules.weights), self.queues.get(local, objects.LocalUsage())
        used = sum(weights.get(resource, 1.0) * value for resource, value in self._current(local, now).items())
        if not queue.weight:
            return math.inf if used else -math.inf
        return used / queue.weight

    def _current(self, local: str, now: float) -> dict[str, float]:
        """Return what a LocalQueue has used until now: it comes closer to what runs, by half in each half-life."""
        used = self._used.setdefault(local, dict(self.queues.get(local, objects.LocalUsage()).consumed))
        running, weight = self._running.get(local, {}), self._weight_of(now - self._since_s.get(local, now))
        for resource in used.keys() | running.keys():
            used[resource] = used.get(resource, 0.0) * (1 - weight) + running.get(resource, 0.0) * weight
        self._since_s[local] = now
        return used

    def _weight_of(self, span_s: float) -> float:
        """Return how much the last seconds count against all that was before."""
        return 1 - 0.5 ** (span_s / self.rules.half_life_s) if self.rules.half_life_s else 0.0
