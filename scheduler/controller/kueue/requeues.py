"""Has Kueue suspend and requeue the job of a gang that Muster evicts, so that the Workload's clocks stop while it waits.

Usually the suspension deletes the pods. If Muster has to delete them itself, it does that first. Their conditions then
show that the Workload has yet to be requeued, to this leader and to the next.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from scheduler.controller.kueue import check_controller, workload_gang
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.writer import devices_free
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import identities, well_known

DEVICE_RESERVATION_S = 30.0
"""How long the new devices of a moved gang stay reserved until its Workload has quota again, which takes a second."""

BEFORE_START = "before its pods started"

_REQUEUING_REASONS = frozenset(reason.value for reason in effects.Eviction if reason.rule.requeues)


@dataclass(slots=True, eq=False)
class Requeues:
    """Decides which of Muster's evictions go through Kueue.

    Attributes
    ----------
    others_lack_quota : callable
        Returns whether any Workload waits for quota.
    reservation_timers : dict of UID to TimerHandle
        The requeued Workloads whose gangs keep their new devices without quota, and the timers that end this.
    """

    view: gang_views.GangView
    tracked: dict[str, tracked_gangs.TrackedGang]
    check: check_controller.Controller
    others_lack_quota: Callable[[], bool]
    reservation_timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)

    def can_requeue_job(self, victims: Sequence[pods.Pod]) -> bool:
        """Return whether Kueue can preempt the `victims` by suspending and requeuing their job.

        The job must have been admitted by Muster's admission check, must allow a requeue, must not consist of plain
        pods, and must have no other pod that runs or may start.
        """
        workload = self._find_admitted_workload(victims[0]) if victims else None
        return workload is not None and self._suspension_stops_only_victims(workload, victims)

    def try_requeue_job(self, victims: Sequence[pods.Pod], reason: str) -> bool:
        """Have Kueue suspend and requeue the job of the `victims`, and return whether it will."""
        workload = self._find_admitted_workload(victims[0])
        return workload is not None and self._try_requeue_workload(workload, victims, reason)

    def requeue_after_pod_eviction(self, pod: pods.Pod) -> None:
        """Requeue the Workload of an evicted pod once none of its pods runs, unless it has got new quota since."""
        workload = self._find_admitted_workload(pod) if pod.evicted in _REQUEUING_REASONS else None
        if workload is not None and pod.created >= workload.quota.since:
            self._try_requeue_workload(workload, (), pod.evicted)

    def requeue_if_left_unplaced(self, workload_uid: str) -> None:
        """Requeue a Workload whose gang was preempted before its pods could start, unless the gang gets other devices."""

        def requeue() -> None:
            if (workload := self.check.workloads.workloads.get(workload_uid)) and not self._placed_gangs_of_workload(
                workload
            ):
                self._try_requeue_workload(workload, (), BEFORE_START)

        if workload_uid:
            asyncio.get_running_loop().call_soon(requeue)  # after the other effects of this decision

    def cancel_reservation_expiry(self, workload_uid: str) -> None:
        """Cancel the timer that would release a requeued Workload's reserved devices, because it has quota again.

        From now on, its admission check decides about its reserved devices.
        """
        if (timer := self.reservation_timers.pop(workload_uid, None)) is not None:
            timer.cancel()

    def has_terminating_evicted_pods(self, workload: kueue.Workload) -> bool:
        """Return whether a Workload's evicted pods are still within their grace period.

        New pods would have to wait for them while Kueue's timeouts are already running.
        """
        old = (
            pod
            for pod in self._pods_of_workload(workload)
            if pod.evicted and pod.node and pod.deleting and not pod.finished
        )
        return any(devices_free.seconds_until_termination_timeout(pod) > devices_free.TERMINATION_WAIT_S for pod in old)

    def _try_requeue_workload(self, workload: kueue.Workload, victims: Sequence[pods.Pod], reason: str) -> bool:
        """Have Kueue requeue a Workload, keep its gang's new devices reserved, and return whether that was possible."""
        if not self._suspension_stops_only_victims(workload, victims):
            return False
        for gang in self._placed_gangs_of_workload(workload):
            if not self._can_keep_devices_while_requeued(gang, workload):
                return False
            if workload.uid not in self.reservation_timers:
                gang.reserved_by(workload.uid)
                self.reservation_timers[workload.uid] = asyncio.get_running_loop().call_later(
                    DEVICE_RESERVATION_S, self._expire_device_reservation, workload.uid
                )
        self.check.requeue(workload.uid, reason)
        return True

    def _can_keep_devices_while_requeued(self, gang: tracked_gangs.TrackedGang, workload: kueue.Workload) -> bool:
        """Return whether a moved gang would get its new devices after a requeue. Otherwise the move would be a preemption.

        The gang must have no plan yet, be its job's first stage, and be sure to regain its quota: another Workload
        could take the quota, and MultiKueue could send the job to another cluster. The admission check reserves
        nothing for the later stages of a job.
        """
        is_first_stage = gang.key == workload_gang.key(workload, self.view)
        may_lose_quota = kueue.ORIGIN in workload.labels or self.others_lack_quota()
        return gang.plan is None and is_first_stage and not may_lose_quota

    def _expire_device_reservation(self, workload_uid: str) -> None:
        """Release the devices of a moved gang whose Workload has not got its quota back in time."""
        del self.reservation_timers[workload_uid]
        self.check.planner.cancel(workload_uid)

    def _find_admitted_workload(self, pod: pods.Pod) -> kueue.Workload | None:
        """Return the admitted Workload of a pod's gang, or None.

        A job in which each pod is a gang of its own has none.
        """
        cache = self.view.cache
        named = pod.namespace, pod.annotations.get(well_known.KUEUE_WORKLOAD, "")
        keys = named, *sorted(cache.queued_workloads.by_owner.get(pod.owner.uid, ()))
        found: Iterable[kueue.Workload] = filter(None, map(cache.store[kueue.WORKLOADS].get, keys))
        if (workload := next((each for each in found if each.admitted and each.reserved), None)) is None:
            return None
        key, identity = workload_gang.key(workload, self.view), cache.gang_of(pod)
        is_member = identities.base(identity).key == key if identity else key in self.tracked
        return workload if is_member else None

    def _suspension_stops_only_victims(self, workload: kueue.Workload, victims: Sequence[pods.Pod]) -> bool:
        """Return whether Kueue can suspend a job without stopping pods that should survive, like a RayJob's head."""
        if workload.of_plain_pods or not self.check.workloads.may_requeue(workload.uid):
            return False
        leaving = {pod.uid for pod in victims}
        staying = (
            pod
            for pod in self._pods_of_workload(workload)
            if not (pod.is_finished_or_abandoned or pod.deleting or pod.uid in leaving)
        )
        return not any(pod.node or (pod.has_devices and names.GATE not in pod.gates) for pod in staying)

    def _pods_of_workload(self, workload: kueue.Workload) -> list[pods.Pod]:
        return self.view.cache.gangs.members(workload_gang.key(workload, self.view))

    def _placed_gangs_of_workload(self, workload: kueue.Workload) -> list[tracked_gangs.TrackedGang]:
        key = workload_gang.key(workload, self.view)
        placed = (gang for gang in self.tracked.values() if gang.placement is not None)
        return [gang for gang in placed if identities.base(gang.workload.identity).key == key]
