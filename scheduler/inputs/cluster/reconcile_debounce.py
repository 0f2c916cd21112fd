"""Debounces the reconciliation of a gang while its pods progress from creation to binding.

Each pod causes about nine events: it is created, its claim is created, annotated and allocated, and it is ungated,
nominated and bound. Reconciling after each would take quadratic time in the gang's size. A gang is therefore reconciled
when it may be complete, and when its last pod is bound. A slower watch would skip the intermediate states too. No event
is deferred for longer than `DEFER_S`, or `DEFER_MAX_S` when many pods are starting.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads import derivations

DEFER_S = 1.0
"""The gang is reconciled this long after the first deferred event if the remaining ones have not come."""

DEFER_POD_S = 0.1
"""The delay per pod of the gang and per other deferred gang. Controllers are slower for large gangs and in bursts."""

DEFER_MAX_S = 8.0
"""The longest delay. It is below `patience.REPORT_S`, after which a gang must report that its pods are unbound."""

_GATED, _UNGATED, _BOUND = range(3)

type Members = dict[informer_store.Key, pods.Pod]


@dataclass(slots=True, eq=False)
class PlanProgress:
    """Decides which pod and claim events can skip an immediate reconciliation of their gang, and sets a timer instead.

    In all methods, `members` are the gang's pods after the event.

    Parameters
    ----------
    is_planned : callable
        Returns whether the pod with a given UID is part of a plan.
    reconcile : callable
        Queues the gang with a given key for reconciliation.
    store : InformerStore, optional
        The source of claims. Events for new pods are deferred only after it has synced.
    """

    is_planned: Callable[[str], bool] = lambda _: False
    reconcile: Callable[[str], None] = lambda _: None
    store: informer_store.InformerStore | None = None
    _timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)

    @property
    def deferred_gang_count(self) -> int:
        """Return the number of gangs whose reconciliation is currently deferred."""
        return len(self._timers)

    def defers_arrival(self, gang: str, pod: pods.Pod, members: Members, last: derivations.Derivation | None) -> bool:
        """Defer reconciliation for a new gated pod or its claim, unless the gang may now be complete. True if deferred."""
        is_new = (
            names.GATE in pod.gates
            and pod.has_devices
            and not (pod.is_finished_or_abandoned or self.is_planned(pod.uid))
        )
        if not is_new or self.store is None or not self.store.synced:
            return False
        if last is not None and any(stage.complete for stage in last.stages):
            return False
        lacks_pods = last is not None and len(members) - len(last.members) < min(each.missing for each in last.stages)
        others = reversed(members.values()) if pod.claims else ()  # without claims, the search would never end early
        return (lacks_pods or any(map(self._lacks_claim, others))) and self.defer(gang, members)

    def defers_pod(self, gang: str, before: pods.Pod, after: pods.Pod, members: Members) -> bool:
        """Defer reconciliation when a planned pod is ungated, nominated or bound while others still start. True if deferred."""
        if not self._is_starting(after):
            return False
        if _step(before) < _step(after):
            is_slowest = not self._has_pod_up_to(_step(before), members)
            return self.defers_until_bound(gang, members) if is_slowest else self.defer(gang, members)
        # kube-scheduler nominates a node just before it binds a pod with claims. A preempting pod is also marked
        # unschedulable.
        is_nominated = after.ungated and not after.unbound and (before.nominated, after.nominated) == ("", after.pinned)
        return is_nominated and self.defer(gang, members)

    def defers_claim(self, gang: str, change: informer_store.Change, pod: pods.Pod, members: Members) -> bool:
        """Defer reconciliation for an expected update of a planned pod's claim while pods are unbound. True if deferred."""
        expected = change.before and change.after and _advances(change.before, change.after) and self._is_starting(pod)
        return bool(expected) and self._has_pod_up_to(_UNGATED, members) and self.defer(gang, members)

    def defers_until_bound(self, gang: str, members: Members) -> bool:
        """Defer reconciliation if the gang only waits for kube-scheduler to bind its pods. True if deferred."""
        only_planned = all(self._is_starting(pod) and not pod.unbound for pod in members.values())
        return only_planned and self._has_pod_up_to(_UNGATED, members) and self.defer(gang, members)

    def cancel(self, gang: str) -> None:
        """Cancel a gang's deferral timer, because the gang is about to be reconciled or no longer exists."""
        if timer := self._timers.pop(gang, None):
            timer.cancel()

    def _lacks_claim(self, pod: pods.Pod) -> bool:
        """Return whether a gated pod waits for the claim controller."""
        made = self.store["claims"] if self.store is not None else ()
        waits = names.GATE in pod.gates and not pod.is_finished_or_abandoned
        return waits and any(ref.template and (pod.namespace, ref.claim) not in made for ref in pod.claims)

    def _is_starting(self, pod: pods.Pod) -> bool:
        return self.is_planned(pod.uid) and not (pod.finished or pod.deleting)

    def _has_pod_up_to(self, step: int, members: Members) -> bool:
        # The pods advance roughly in order, so the search ends soonest from the back.
        return any(_step(pod) <= step and self._is_starting(pod) for pod in reversed(members.values()))

    def defer(self, gang: str, members: Members) -> bool:
        if gang not in self._timers:
            wait_s = max(DEFER_S, min(DEFER_POD_S * (len(members) + self.deferred_gang_count), DEFER_MAX_S))
            self._timers[gang] = asyncio.get_running_loop().call_later(wait_s, self._expire, gang)
        return True

    def _expire(self, gang: str) -> None:
        del self._timers[gang]
        self.reconcile(gang)


def _step(pod: pods.Pod) -> int:
    if pod.node:
        return _BOUND
    return _UNGATED if pod.ungated else _GATED


def _advances(before: claims.Claim, after: claims.Claim) -> bool:
    """Return whether a claim update is normal progress: it may gain an allocation or consumers, but loses nothing.

    The devices of an already allocated claim, and their binding status, must be unchanged.
    """
    same_devices = (before.rows, before.unattached, before.refusal) == (after.rows, after.unattached, after.refusal)
    stays = before.uid == after.uid and not after.deleting and set(before.reserved) <= set(after.reserved)
    return stays and (before.rows is None or same_devices)
