"""Indexes what the leader has decided, which the API may not show yet: its plans, and the preemptions that they need."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans


@dataclass(slots=True, eq=False)
class PlanIndex:
    """The pods, claims and volumes of active plans and their victims. A standby replica has no plans.

    Parameters
    ----------
    listener : callable
        Called with a pod's UID, namespace and claim names after its entry in `planned` was set or removed.

    Attributes
    ----------
    planned : dict of pod UID to node
        The node of each pod in an active plan, even before the plan is written.
    holders : dict of UID to str
        The gang of each planned pod and claim, by its name in the decision machine.
    receivers : dict of claim UID to pod UID
        The pod to which an active plan assigns each claim's devices.
    rejected_and_deleted : set of UID
        Planned pods that their kubelet rejected and that have since been deleted.
    leaving : dict of pod UID to Identity
        Evicted pods that still exist, with the gang that preempted them.
    unreleased : set of (pool, claim UID)
        Claims that are overdue for deallocation, so that plans no longer count on their devices.
    kept_volumes : dict of key to (str, float)
        PersistentVolumeClaims reserved for a gang that preempted their users, with the expiry time.
    thought_away : frozenset of str
        UIDs of pods whose volumes are ignored while their preemption is simulated.
    assumed : dict of pod UID to node
        The pods that Muster is binding, until the informer store shows them bound or the binding fails. Also a gang's
        pods without devices, from their ungating until kube-scheduler answers.
    set_aside : dict of pod UID to node
        Gated pods without devices whose gang has a placement. They count on these nodes until they are `assumed`.
    """

    listener: Callable[[str, str, Iterable[str]], None]
    planned: dict[str, str] = field(default_factory=dict)
    holders: dict[str, str] = field(default_factory=dict)
    receivers: dict[str, str] = field(default_factory=dict)
    rejected_and_deleted: set[str] = field(default_factory=set)
    leaving: dict[str, observed_gangs.Identity] = field(default_factory=dict)
    unreleased: set[tuple[str, str]] = field(default_factory=set)
    kept_volumes: dict[informer_store.Key, tuple[str, float]] = field(default_factory=dict)
    thought_away: frozenset[str] = frozenset()
    assumed: dict[str, str] = field(default_factory=dict)
    set_aside: dict[str, str] = field(default_factory=dict)

    def add(self, plan: plans.Plan, key: str) -> None:
        """Index the pods and claims of a plan as belonging to the gang `key`."""
        for pod in plan.pods:
            self.holders[pod.uid] = key
            self.planned[pod.uid] = pod.node
            self.listener(pod.uid, plan.identity.namespace, (claim.name for claim in pod.claims))
            for claim in pod.claims:
                self.holders[claim.uid] = key
                self.receivers[claim.uid] = pod.uid

    def remove(self, plan: plans.Plan) -> None:
        """Remove a plan's pods and claims, so that they count as resource usage outside Muster's gangs."""
        for pod in plan.pods:
            self.holders.pop(pod.uid, None)
            self.planned.pop(pod.uid, None)
            self.listener(pod.uid, plan.identity.namespace, (claim.name for claim in pod.claims))
            for claim in pod.claims:
                self.holders.pop(claim.uid, None)
                self.receivers.pop(claim.uid, None)

    def assume(self, uid: str, node: str) -> None:
        """Record the node to which a pod is being bound, or with "" that it no longer is."""
        self.set_aside.pop(uid, None)
        if node:
            self.assumed[uid] = node
        else:
            self.assumed.pop(uid, None)

    def reserve_node(self, uid: str, node: str) -> None:
        """Set capacity aside for a gated pod, or with "" stop doing so."""
        if node:
            self.set_aside[uid] = node
        else:
            self.set_aside.pop(uid, None)

    def pod_deleted(self, pod: pods.Pod) -> None:
        """Stop waiting for a deleted pod, and remember it if it was planned and its kubelet rejected it."""
        self.leaving.pop(pod.uid, None)
        self.assume(pod.uid, "")
        if pod.rejected:
            self.rejected_and_deleted = {uid for uid in (*self.rejected_and_deleted, pod.uid) if uid in self.holders}

    def add_victims(self, victims: Iterable[pods.Pod], preemptor: observed_gangs.Identity) -> None:
        self.leaving |= {pod.uid: preemptor for pod in victims}

    def is_leaving(self, pod: pods.Pod) -> bool:
        """Return whether a pod terminates, or is about to: the watch cache sees an eviction only after the decision."""
        return bool(pod.deleting or pod.evicted) or pod.uid in self.leaving

    def remove_victim(self, uid: str) -> observed_gangs.Identity | None:
        """Stop expecting a pod to terminate, and return the gang that preempted it, if any."""
        return self.leaving.pop(uid, None)

    def set_unreleased(self, overdue: set[tuple[str, str]]) -> None:
        self.unreleased = overdue

    def reserve_volumes(self, claims: Iterable[informer_store.Key], gang: str, until: float) -> None:
        self.kept_volumes |= dict.fromkeys(claims, (gang, until))

    def expire_volumes(self, now: float, waits: Callable[[str], bool]) -> bool:
        """Drop the volume reservations that have expired or whose gang no longer waits. Return whether there were any."""
        before = self.kept_volumes
        self.kept_volumes = {
            claim: (gang, until) for claim, (gang, until) in before.items() if now < until and waits(gang)
        }
        return len(self.kept_volumes) < len(before)

    @contextlib.contextmanager
    def ignoring_volumes_of(self, uids: Iterable[str]) -> Iterator[None]:
        """Treat the volumes of these pods as free for the duration of a block, which must not await."""
        self.thought_away = frozenset(uids)
        try:
            yield
        finally:
            self.thought_away = frozenset()
