"""Keeps a GangPlacement current between status writes: its pod counts, and its own Events.

Both wait for `DELAY_S`, so a gang that starts or ends without trouble costs no additional request.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.writer import event_recorder, gang_placement, gang_statuses, kubernetes_events, plan_writer
from scheduler.controller.writer.kubernetes_events import Reason
from scheduler.inputs.cluster import caches

DELAY_S = 5.0

ADVICE = frozenset({Reason.ANNOTATION_NOT_READ, Reason.LEVEL_MISSING, Reason.NO_GANG, Reason.WHOLE_GPU_ASKED})
"""Events about a manifest, which are not copied to the GangPlacement. Even gangs that start at once get them."""


@dataclass(slots=True, eq=False)
class PlacementRefresh:
    """Updates the pod counts of GangPlacements and copies Events to them, after a delay.

    Parameters
    ----------
    until_written : callable
        Runs a named write in the background, and retries it while a condition holds.
    tracked : mapping of gang key to TrackedGang
        The control loop's gangs.
    """

    cache: caches.ClusterCache
    writer: plan_writer.PlanWriter
    recorder: event_recorder.EventRecorder
    until_written: Callable[[str, Callable[[], Coroutine[Any, Any, None]], Callable[[], bool]], None]
    tracked: Mapping[str, tracked_gangs.TrackedGang]
    _timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict, init=False)
    _events: dict[str, dict[Reason, str]] = field(default_factory=dict, init=False)

    def schedule(self, gang: tracked_gangs.TrackedGang) -> None:
        """Schedule a refresh of the gang's GangPlacement in `DELAY_S`, unless one is pending."""
        if (gang.status.recorded or not gang.lone) and gang.key not in self._timers:
            self._timers[gang.key] = asyncio.get_running_loop().call_later(DELAY_S, self._refresh, gang.key)

    def copy_event(self, gang: tracked_gangs.TrackedGang, reason: Reason, text: str) -> None:
        """Queue a gang's Event for delayed recording on its GangPlacement. Only the latest Event of each reason is copied."""
        if reason in ADVICE or (gang.lone and not gang.status.recorded):
            return
        if reason is Reason.GANG_PLANNED and not gang.status.has_own_events:
            self._events.pop(gang.key, None)  # it has waited for moments only
            return
        pending = self._events.setdefault(gang.key, {})
        pending.pop(reason, None)  # keeps them in the order of time
        pending[reason] = text
        self.schedule(gang)

    def close(self) -> None:
        """Cancel all pending refreshes. The next leader checks the pod counts again."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def counts(self, key: str) -> gang_placement.PodCounts | None:
        """Return the current pod counts of a gang, or None if it is not tracked."""
        gang = self.tracked.get(key)
        return None if gang is None else gang_statuses.pod_counts(gang, self.cache)

    def _refresh(self, key: str) -> None:
        del self._timers[key]
        gang, records = self.tracked.get(key), self.writer.records
        if gang is None or not gang.status.recorded or not self.writer.is_leader():
            self._events.pop(key, None)
            return
        shown = records.shown.get(key)
        if not gang.settled or (shown is None and key in self._events):  # a write is under way
            self.schedule(gang)
            return
        if shown is None:
            return
        identity = gang.workload.identity
        subject = kubernetes_events.Subject.placement(identity.namespace, identity.name, shown.uid)
        for reason, text in self._events.pop(key, {}).items():
            gang.status.has_own_events = True
            self.recorder.record(subject, reason, text)
        if shown.counts != self.counts(key):
            self.until_written(f"count {key}", lambda: records.update_counts(identity), lambda: key in self.tracked)
