"""Lets a gang wait for its slowest pod on the way from creation to binding.

Each pod causes about nine events: it is created, gets its claim, which is annotated and allocated, and it is ungated,
nominated and bound. To reconcile the gang after each would take time in the square of its size. So it is reconciled when it
may be complete, and when its last pod is bound. The states in between are ones that a slower watch would skip too, and
nothing is put off for longer than `DEFER_S`, or `DEFER_MAX_S` where many pods are under way.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from scheduler.cluster import mirror
from scheduler.model import names
from scheduler.objects import claims, pods
from scheduler.workloads import derivations

DEFER_S = 1.0
"""The gang is reconciled this long after the first deferred event if the remaining ones have not come."""

DEFER_POD_S = 0.1
"""Controllers take longer for a large gang, and in a burst: a gang waits this long for each of its pods and each other gang."""

DEFER_MAX_S = 8.0
"""Less than `patience.SAY_S`, after which a gang has to report that its pods are not bound."""

_GATED, _UNGATED, _BOUND = range(3)

Members = dict[mirror.Key, pods.Pod]


@dataclass(slots=True, eq=False)
class PlanProgress:
    """Decides which events are deferred. `members` are the pods of the gang after the event.

    Parameters
    ----------
    is_planned : callable
        Says whether a pod, by UID, is part of a plan.
    reconcile : callable
        Has a gang reconciled, by its key.
    store : Mirror, optional
        Has the claims. New pods are deferred only once it follows the cluster.
    """

    is_planned: Callable[[str], bool] = lambda _: False
    reconcile: Callable[[str], None] = lambda _: None
    store: mirror.Mirror | None = None
    _timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)

    @property
    def under_way(self) -> int:
        """Return how many gangs wait for their next expected event."""
        return len(self._timers)

    def defers_arrival(self, gang: str, pod: pods.Pod, members: Members, last: derivations.Derivation | None) -> bool:
        """Defer that a gated pod or its claim has come, unless its gang may be complete now; return whether it is deferred."""
        is_new = names.GATE in pod.gates and pod.has_devices and not (pod.gone or self.is_planned(pod.uid))
        if not is_new or self.store is None or not self.store.synced:
            return False
        if last is not None and any(stage.complete for stage in last.stages):
            return False
        lacks_pods = last is not None and len(members) - len(last.members) < min(each.missing for each in last.stages)
        return (lacks_pods or any(map(self._lacks_claim, reversed(members.values())))) and self._defer(gang, members)

    def defers_pod(self, gang: str, before: pods.Pod, after: pods.Pod, members: Members) -> bool:
        """Defer that a planned pod was ungated, nominated or bound, unless that ends the wait; return whether it is deferred."""
        if not self._is_starting(after):
            return False
        if _step(before) < _step(after):
            is_slowest = not self._has_pod_up_to(_step(before), members)
            return self.defers_until_bound(gang, members) if is_slowest else self._defer(gang, members)
        # kube-scheduler nominates the node of a pod with claims just before it binds it. One that preempts has a refusal too.
        is_nominated = (
            after.released and not after.unbound and (before.nominated, after.nominated) == ("", after.pinned)
        )
        return is_nominated and self._defer(gang, members)

    def defers_claim(self, gang: str, change: mirror.Change, pod: pods.Pod, members: Members) -> bool:
        """Defer a step towards the allocation of a planned pod's claim until its gang is bound; return whether it is deferred."""
        expected = change.before and change.after and _advances(change.before, change.after) and self._is_starting(pod)
        return bool(expected) and self._has_pod_up_to(_UNGATED, members) and self._defer(gang, members)

    def defers_until_bound(self, gang: str, members: Members) -> bool:
        """Defer a gang that only waits for kube-scheduler to bind its pods; return whether it is deferred."""
        only_planned = all(self._is_starting(pod) and not pod.unbound for pod in members.values())
        return only_planned and self._has_pod_up_to(_UNGATED, members) and self._defer(gang, members)

    def cancel(self, gang: str) -> None:
        """Take note that a gang is about to be reconciled anyway, or is gone."""
        if timer := self._timers.pop(gang, None):
            timer.cancel()

    def _lacks_claim(self, pod: pods.Pod) -> bool:
        """Return whether a gated pod waits for the claim controller."""
        made = self.store["claims"] if self.store is not None else ()
        waits = names.GATE in pod.gates and not pod.gone
        return waits and any(ref.template and (pod.namespace, ref.claim) not in made for ref in pod.claims)

    def _is_starting(self, pod: pods.Pod) -> bool:
        return self.is_planned(pod.uid) and not (pod.finished or pod.deleting)

    def _has_pod_up_to(self, step: int, members: Members) -> bool:
        # The pods advance roughly in order, so the search ends soonest from the back.
        return any(_step(pod) <= step and self._is_starting(pod) for pod in reversed(members.values()))

    def _defer(self, gang: str, members: Members) -> bool:
        if gang not in self._timers:
            wait_s = max(DEFER_S, min(DEFER_POD_S * (len(members) + self.under_way), DEFER_MAX_S))
            self._timers[gang] = asyncio.get_running_loop().call_later(wait_s, self._expire, gang)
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
