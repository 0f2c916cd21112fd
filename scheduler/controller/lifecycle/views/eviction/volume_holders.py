"""Preempts gangs for their ReadWriteOncePod volumes, as kube-scheduler does with single pods.

A gated pod never reaches kube-scheduler's preemption, because it gets no plan until its volume is available. With
``--preempt execute``, Muster therefore evicts the holders itself, if the decision machine could preempt them too and
the waiting gang then fits. Pods that Muster did not place are never evicted.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from scheduler.controller.lifecycle import gang_registry, tracked_gangs
from scheduler.controller.lifecycle.views import gang_views, workload_priorities
from scheduler.core.gang import decision_machine
from scheduler.core.gang.preemption import candidates
from scheduler.core.gang.strategies import repairs
from scheduler.inputs.cluster import fleet, subscriptions
from scheduler.inputs.objects import volumes
from scheduler.inputs.workloads import identities, observed_gangs

KEPT_S = 60.0
"""How long a volume stays reserved for the preempting gang once it is free."""

type ClaimKey = tuple[str, str]


@dataclass(slots=True, eq=False)
class VolumeHolders:
    """Selects the gangs to preempt for ReadWriteOncePod volumes, and reserves the volumes for the preemptor.

    Attributes
    ----------
    members : Mapping of str to str
        Maps pod UIDs to gang keys.
    """

    view: gang_views.GangView
    compiled: fleet.Compiled
    registry: gang_registry.GangRegistry
    machine: decision_machine.MachineView
    members: Mapping[str, str]
    priorities: workload_priorities.WorkloadPriorities

    def leaving(self, gang: tracked_gangs.TrackedGang, now: float) -> list[str]:
        """Return the gangs to preempt so that `gang` gets its ReadWriteOncePod volumes, and reserve those volumes.

        The result is empty if the preemption would not let the gang start.
        """
        if not self.machine.config.preempt:
            return []
        cache, claims = self.view.cache, self._for_one_pod(gang)
        pods = [member.pod for member in gang.workload.members if not member.pod.node]
        holders = {other.uid: other for pod in pods for _, name in claims for other in cache.sharing(pod, name)}
        if any(pod.deleting for pod in holders.values()):
            self._keep(
                [claim for claim in claims if cache.plans.kept_volumes.get(claim, ("",))[0] == gang.key], gang, now
            )
            return []
        leaving = {self.members.get(uid, "") for uid in holders}
        able = bool(leaving) and leaving <= self.registry.gangs.keys()
        if not able or not self._fits_without(gang, leaving, holders.keys(), now):
            return []
        self._keep(claims, gang, now)
        return sorted(leaving)

    def forget(self, now: float) -> None:
        """Drop the volume reservations that have expired, or whose gangs have a plan or are gone."""
        cache, gangs = self.view.cache, self.registry.gangs
        if cache.plans.expire_volumes(now, lambda key: key in gangs and gangs[key].plan is None):
            cache.gangs.announce(subscriptions.RESERVED_VOLUMES)

    def _keep(self, claims: list[ClaimKey], gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Reserve the volumes of `claims` for the gang for `KEPT_S`."""
        if claims:
            self.view.cache.plans.reserve_volumes(claims, gang.key, now + KEPT_S)
            self.registry.look_at(gang, now + KEPT_S / 2)

    def _for_one_pod(self, gang: tracked_gangs.TrackedGang) -> list[ClaimKey]:
        """Return the gang's PersistentVolumeClaims that have the access mode ReadWriteOncePod."""
        claims: Mapping[ClaimKey, volumes.VolumeClaim] = self.view.cache.store["volumeclaims"]
        named = {(entry.pod.namespace, volume.claim) for entry in gang.workload.members for volume in entry.pod.volumes}
        return sorted(key for key in named if key in claims and volumes.FOR_ONE_POD in claims[key].modes)

    def _fits_without(
        self, gang: tracked_gangs.TrackedGang, leaving: set[str], holders: Collection[str], now: float
    ) -> bool:
        """Return whether the gang may preempt all `leaving` gangs, and would fit afterwards."""
        machine, seen = self.machine, self._derive_without_holders(gang, holders)
        if seen is None or not seen.complete or seen.gang is None or not seen.gang.preempts:
            return False
        sets = candidates.generate_candidate_sets(seen.gang, machine.build_eviction_context(now))
        if not leaving <= {victim.gang.name for _, weaker in sets for victim in weaker}:
            return False
        return repairs.fits_after_evicting_gangs(machine, seen.gang, (), sorted({*leaving, gang.key}))

    def _derive_without_holders(
        self, gang: tracked_gangs.TrackedGang, holders: Collection[str]
    ) -> observed_gangs.ObservedGang | None:
        """Derive the gang as if the pods `holders` (UIDs) did not exist."""
        cache, identity = self.view.cache, gang.workload.identity
        with cache.plans.ignoring_volumes_of(holders):
            stages = list(self.view.see(identities.base(identity), self.compiled))
        return next((self.priorities.apply(stage) for stage in stages if stage.identity == identity), None)
