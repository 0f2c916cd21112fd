"""The changes in the cluster that the control loop has not processed yet."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads import observed_gangs


@dataclass(slots=True, eq=False)
class PendingChanges:
    """The work queues between the cache and its consumer. Any code may add work, and only the consumer takes it.

    Attributes
    ----------
    wake : Event
        Wakes the control loop. The cache sets it on every watch event; adding work does not.
    gangs : dict of key to Identity
        Gangs to reconcile, in the order of their events.
    starting : dict of key to dict of UID to Pod
        Updated pods that did not queue their gang: running pods that changed only in `pods.PROGRESS` fields, and pods
        whose ungating or binding `PlanProgress` defers.
    moved_pods, moved_claims : dict of UID
        Changed pods and claims. A deleted object appears in its last state.
    moved_pools : set of str
        Pools with allocations or deallocations.
    unsettled : set of key
        Standalone claims that may have lost the pod their devices are assigned to.
    fleet_changed : bool
        The fleet needs recompiling.
    devices_changed : bool
        Slices or taint rules changed since device taints were last processed.
    foreign_changed : bool
        Claims or the fleet changed in a way that matters for third-party devices.
    """

    wake: asyncio.Event = field(default_factory=asyncio.Event)
    gangs: dict[str, observed_gangs.Identity] = field(default_factory=dict)
    starting: dict[str, dict[str, pods.Pod]] = field(default_factory=dict)
    moved_pods: dict[str, pods.Pod] = field(default_factory=dict)
    moved_claims: dict[str, claims.Claim] = field(default_factory=dict)
    moved_pools: set[str] = field(default_factory=set)
    unsettled: set[informer_store.Key] = field(default_factory=set)
    fleet_changed: bool = True
    devices_changed: bool = True
    foreign_changed: bool = True

    def reset(self, uncounted: dict[str, pods.Pod]) -> None:
        """Return to the initial state, with only the pods `uncounted` (by UID) queued."""
        self.gangs, self.starting = {}, {}
        self.moved_pods, self.moved_claims = uncounted, {}
        self.moved_pools, self.unsettled = set(), set()
        self.fleet_changed = self.devices_changed = self.foreign_changed = True

    def add_gang(self, key: str, identity: observed_gangs.Identity) -> None:
        """Queue a gang with its latest identity. A gang that is already queued keeps its position."""
        self.gangs[key] = identity

    def requeue_gang(self, identity: observed_gangs.Identity) -> None:
        """Queue a gang, which need not have pods, unless it is already queued."""
        self.gangs.setdefault(identity.key, identity)

    def take_gang(self, key: str) -> observed_gangs.Identity:
        return self.gangs.pop(key)

    def take_gangs(self) -> dict[str, observed_gangs.Identity]:
        taken, self.gangs = self.gangs, {}
        return taken

    def add_starting(self, gang: str, pod: pods.Pod) -> None:
        self.starting.setdefault(gang, {})[pod.uid] = pod

    def drop_starting_pod(self, gang: str, uid: str) -> None:
        if gang in self.starting:
            self.starting[gang].pop(uid, None)

    def drop_starting_gang(self, gang: str) -> None:
        self.starting.pop(gang, None)

    def take_starting(self) -> dict[str, dict[str, pods.Pod]]:
        taken, self.starting = self.starting, {}
        return taken

    def add_pods(self, by_uid: Mapping[str, pods.Pod]) -> None:
        self.moved_pods |= by_uid

    def requeue_pod(self, pod: pods.Pod) -> None:
        """Queue an unchanged pod to have its resource usage recomputed, unless it is already queued."""
        self.moved_pods.setdefault(pod.uid, pod)

    def take_pods(self) -> dict[str, pods.Pod]:
        taken, self.moved_pods = self.moved_pods, {}
        return taken

    def add_claims(self, by_uid: Mapping[str, claims.Claim]) -> None:
        self.moved_claims |= by_uid

    def requeue_claim(self, claim: claims.Claim) -> None:
        """Queue an unchanged claim to have its device usage recomputed, unless it is already queued."""
        self.moved_claims.setdefault(claim.uid, claim)

    def take_claims(self) -> dict[str, claims.Claim]:
        taken, self.moved_claims = self.moved_claims, {}
        return taken

    def add_pools(self, pools: Iterable[str]) -> None:
        self.moved_pools.update(pools)

    def take_pools(self) -> set[str]:
        taken, self.moved_pools = self.moved_pools, set()
        return taken

    def unsettle(self, keys: Iterable[informer_store.Key]) -> None:
        """Queue claims that may be shared for a check of which pod their devices are charged to."""
        self.unsettled.update(keys)

    def settle(self, key: informer_store.Key) -> None:
        """Record that a claim needs no check of which pod its devices are charged to."""
        self.unsettled.discard(key)

    def mark_fleet(self) -> None:
        self.fleet_changed = True

    def take_fleet_change(self) -> bool:
        taken, self.fleet_changed = self.fleet_changed, False
        return taken

    def mark_devices(self) -> None:
        self.devices_changed = True

    def take_device_change(self) -> bool:
        taken, self.devices_changed = self.devices_changed, False
        return taken

    def mark_foreign(self) -> None:
        self.foreign_changed = True

    def take_foreign_change(self) -> bool:
        taken, self.foreign_changed = self.foreign_changed, False
        return taken
