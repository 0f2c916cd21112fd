"""Data for the extender's preempt verb: which pods kube-scheduler may preempt, and what that would free."""

import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import cooldowns
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots
from scheduler.endpoints.extender import answers
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import control_loop


@dataclass(frozen=True, slots=True)
class HoldersByPod(Mapping[str, answers.EvictionUnit]):
    """A live mapping from a preemptible pod's UID to the pods that are evicted with it and the capacity that this frees.

    A gang member maps to its whole gang, and is present only if the gang is preemptible and all its devices are
    accounted for. Any other pod maps to itself. The devices of a shared claim stay allocated while any of its pods
    remains.
    """

    loop: control_loop.ControlLoop

    def __getitem__(self, uid: str) -> answers.EvictionUnit:
        cache = self.loop.cache
        pod = cache.pod(cache.by_uid[uid])
        if pod is None:
            raise KeyError(uid)
        gang = self.loop.cache.plans.holders.get(uid)
        if gang is not None:
            return self._gang(gang)
        return self._alone(pod) if self.loop.leads else self._recognised(pod)

    def __iter__(self) -> Iterator[str]:
        return (uid for uid in self.loop.cache.by_uid if uid in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def _gang(self, key: str) -> answers.EvictionUnit:
        placed_gangs = self.loop.machine.placed_gangs
        if (
            key not in placed_gangs
            or placed_gangs[key].protected
            or not placed_gangs[key].gang.preemptible
            or pool_replicas.is_protected_warm_replica(placed_gangs[key], placed_gangs)
        ):
            raise KeyError(key)
        workload = self.loop.tracked[key].workload
        if cooldowns.ends_at(workload) > time.time():
            raise KeyError(key)
        alive = [member.pod for member in workload.members if not member.pod.is_finished_or_abandoned]
        return answers.EvictionUnit(
            tuple(pod.uid for pod in alive), placed_gangs[key].placement.grants, _spare(workload.gang, alive)
        )

    def _recognised(self, pod: pods.Pod) -> answers.EvictionUnit:
        """Return, on a standby replica, the pods that are evicted with a pod and the capacity that this frees.

        Raise `KeyError` if the pod is protected from preemption.
        """
        identity = self.loop.cache.gangs.gang_of((pod.namespace, pod.name))
        for workload in self.loop.view.see(identity, self.loop.compiled) if identity else ():
            alive = [entry.pod for entry in workload.members if not entry.pod.is_finished_or_abandoned]
            if pod in alive:
                if workload.gang is None or not workload.gang.preemptible or cooldowns.ends_at(workload) > time.time():
                    raise KeyError(pod.uid)
                starts = (timestamps.seconds(each.started) for each in alive if each.started)
                if (
                    time.time()
                    < min(starts, default=0.0)
                    + gang_times.effective_time_limits(self.loop.machine, workload.gang).min_runtime_s
                ):
                    raise KeyError(pod.uid)
                grants = tuple(grant for entry in alive for grant in self._grants(entry))
                return answers.EvictionUnit(tuple(entry.uid for entry in alive), grants, _spare(workload.gang, alive))
        return self._alone(pod)

    def _alone(self, pod: pods.Pod) -> answers.EvictionUnit:
        return answers.EvictionUnit((pod.uid,), tuple(self._grants(pod)))

    def _grants(self, pod: pods.Pod) -> Iterator[snapshots.Grant]:
        """Yield the resources that a pod outside Muster's plans holds, itself and through claims that only it uses."""
        cache, books = self.loop.cache, self.loop.machine.foreign
        holders = [f"pod/{pod.uid}"]
        for ref in pod.claims:
            claim = cache.claim(pod.namespace, ref.claim) if ref.claim else None
            if claim is not None and cache.gangs.users(claim) == [(pod.namespace, pod.name)]:
                holders += [f"claim/{claim.uid}/{pool}" for pool in sorted(self.loop.foreign.pools.get(claim.uid, ()))]
        grants = (books.grant_charged_to(holder) for holder in holders)
        yield from (grant for grant in grants if grant is not None)


def _spare(gang: gangs.Gang | None, members: Iterable[pods.Pod]) -> int:
    """Return how many pods a gang can lose, whichever kube-scheduler picks. That needs interchangeable pods."""
    if gang is None or gang.protected_pods or len(gang.roles) > 1:
        return 0
    [role], division = gang.roles, gang.division
    if role.segment or role.followers or division.segments or division.leaders:
        return 0
    minimum = max((gang.min_pods_to_keep_running, *(each.pods for each in division.minimums)))
    return max(0, sum(bool(pod.node) and not pod.deleting for pod in members) - minimum)
