"""Lets a gang wait for its slowest pod while the expected results of its plan come back.

A plan causes several events for each pod: its claim is annotated and allocated, and it is ungated and bound. To reconcile the
gang after each would take time in the square of its size. So it is reconciled when its last pod is ungated, and when its last pod
is bound. The states in between are ones that a slower watch would skip too, and nothing is put off for longer than `DEFER_S`.
"""

import asyncio
from collections.abc import Callable, Reversible
from dataclasses import dataclass, field

from scheduler.cluster import mirror
from scheduler.objects import claims, pods

DEFER_S = 1.0
"""The gang is reconciled this long after the first deferred event if the remaining ones have not come."""

_GATED, _UNGATED, _BOUND = range(3)


@dataclass(slots=True, eq=False)
class PlanProgress:
    """Decides which events are deferred.

    Parameters
    ----------
    is_planned : callable
        Says whether a pod, by UID, is part of a plan.
    reconcile : callable
        Has a gang reconciled, by its key.
    """

    is_planned: Callable[[str], bool] = lambda _: False
    reconcile: Callable[[str], None] = lambda _: None
    _timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)

    def defers_pod(self, gang: str, before: pods.Pod, after: pods.Pod, members: Reversible[pods.Pod]) -> bool:
        """Defer that a planned pod was ungated or bound, unless it was the slowest of its gang; return whether it is deferred."""
        expected = self._is_starting(after) and _step(before) < _step(after)
        return expected and self._has_pod_up_to(_step(before), members) and self._defer(gang)

    def defers_claim(self, gang: str, change: mirror.Change, pod: pods.Pod, members: Reversible[pods.Pod]) -> bool:
        """Defer a step towards the allocation of a planned pod's claim until its gang is bound; return whether it is deferred."""
        expected = change.before and change.after and _advances(change.before, change.after) and self._is_starting(pod)
        return bool(expected) and self._has_pod_up_to(_UNGATED, members) and self._defer(gang)

    def cancel(self, gang: str) -> None:
        """Take note that a gang is about to be reconciled anyway, or is gone."""
        if timer := self._timers.pop(gang, None):
            timer.cancel()

    def _is_starting(self, pod: pods.Pod) -> bool:
        return self.is_planned(pod.uid) and not (pod.finished or pod.deleting)

    def _has_pod_up_to(self, step: int, members: Reversible[pods.Pod]) -> bool:
        # The pods advance roughly in order, so the search ends soonest from the back.
        return any(_step(pod) <= step and self._is_starting(pod) for pod in reversed(members))

    def _defer(self, gang: str) -> bool:
        if gang not in self._timers:
            self._timers[gang] = asyncio.get_running_loop().call_later(DEFER_S, self._expire, gang)
        return True

    def _expire(self, gang: str) -> None:
        del self._timers[gang]
        self.reconcile(gang)


def _step(pod: pods.Pod) -> int:
    return _BOUND if pod.node else _UNGATED if pod.released else _GATED


def _advances(before: claims.Claim, after: claims.Claim) -> bool:
    """Return whether a claim has lost nothing, and its devices have nothing new to report."""
    same_devices = (before.rows, before.unattached) == (after.rows, after.unattached)
    stays = before.uid == after.uid and not after.deleting and set(before.reserved) <= set(after.reserved)
    return stays and (before.rows is None or same_devices)
