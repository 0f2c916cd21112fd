"""Warns the pods that `bypassed_limits` finds, and evicts those that it still finds a minute later."""

import math
from collections.abc import Collection
from dataclasses import dataclass, field

from scheduler.controller.lifecycle.services import bypassed_limits
from scheduler.controller.messages import service_messages
from scheduler.controller.writer import kubernetes_events
from scheduler.core.gang import effects
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import decisions

LOOK_S = 10.0
"""The polling interval while any pod has bypassed the queue."""

WARNING_S = 60.0
"""The time between the warning and the eviction. It also lets a new leader see the whole cluster, and a rollout end."""


@dataclass(slots=True, eq=False)
class LimitUpdates:
    """Makes the limits of tenants and the minimums of gangs hold again after pods have bypassed the queue.

    Attributes
    ----------
    _evict_at : dict of UID to float
        When each warned pod is evicted. A new leader warns again.
    """

    core: decisions.Decisions
    next_due: float = math.inf
    _evict_at: dict[str, float] = field(default_factory=dict)

    def review(self, adopted: Collection[str], now: float) -> None:
        """Warn and evict if that is due. `adopted` has the UIDs of the gangs' pods that Muster has not placed."""
        core = self.core
        has_untracked = core.machine.disruptions.competitors or core.services.bypassing
        if not (adopted or (core.machine.ledger.quotas and has_untracked)):
            self.next_due, self._evict_at = math.inf, {}
            return
        if now < self.next_due < math.inf:
            return
        self.next_due, warned, self._evict_at = now + LOOK_S, self._evict_at, {}
        for excess in bypassed_limits.find_queue_bypassing_pods_to_evict(core, adopted):
            times = {pod.uid: warned.get(pod.uid, now + WARNING_S) for pod in excess.pods}
            if max(times.values()) <= now:
                core.decide(excess.eviction, now)
                continue
            self._evict_at |= times
            if new := next((pod for pod in excess.pods if pod.uid not in warned), None):
                self._warn(excess, new)

    def _warn(self, excess: bypassed_limits.PodsToEvict, pod: pods.Pod) -> None:
        if excess.eviction.reason is effects.Eviction.PARTLY_STARTED:
            reason = kubernetes_events.Reason.STARTED_WITHOUT_MUSTER
            text = service_messages.partial_start_ends(WARNING_S)
        else:
            reason = kubernetes_events.Reason.QUOTA_EXCEEDED
            text = service_messages.eviction_is_due(excess.tenant, bool(pod.node), WARNING_S)
        self.core.executor.recorder.record(kubernetes_events.Subject.pod(pod), reason, text)
