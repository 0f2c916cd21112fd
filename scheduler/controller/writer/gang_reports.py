"""Reports on gangs: Events on the owner and the pods, and the status of the GangPlacement."""

import asyncio
import contextlib
import functools
import re
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

import structlog

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.tracked_gangs import NO_FACTS, MessageFacts
from scheduler.controller.messages import (
    annotation_advice,
    audiences,
    gang_messages,
    job_advice,
    level_advice,
    resource_quotas,
    share_advice,
    standalone_advice,
)
from scheduler.controller.messages.wait_summaries import Summary
from scheduler.controller.writer import (
    background_writes,
    event_recorder,
    gang_placement,
    gang_statuses,
    inference_pools,
    kubernetes_events,
    placement_refresh,
    plan_writer,
    status_reasons,
)
from scheduler.controller.writer.report_channels import Channel, Limit
from scheduler.core.forecast import start_times
from scheduler.core.gang.preemption import eviction_offers
from scheduler.core.model import causes, names, reasons
from scheduler.core.snapshot import topologies
from scheduler.inputs.cluster import caches, shared_claims
from scheduler.inputs.workloads import identities, operators, owner_chains

PODS_WITH_EVENTS = 8
"""The maximum number of a gang's pods that get its Events. The owner gets them too."""


QUIET_S = 60.0
"""The minimum interval between Events about a gang's missing or unplaced pods, whose message changes with every pod."""

NUMBERS = re.compile(r"the only node|(none of |all )?\d+( \w+)?|\b(does not have|has|have|is|are|match(es)?)\b")
"""Matches counts and the words that differ between singular and plural, so that messages can be compared without them."""

RESUMED = "not scheduled yet: waiting for its replacement pods"

KEPT = "devices are reserved for it, but "

UNEXPECTED = "Muster can no longer estimate when the workload will start; ignore the earlier estimate"

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class GangReports:
    """Reports the state of gangs in Events and GangPlacement statuses, and never repeats a gang's last message.

    Attributes
    ----------
    retold : set of key
        Gangs whose message has changed, so that their pods' conditions may need an update.
    lacking : set of key
        Gangs reported as missing pods or having reserved devices. The consumer removes those without idle devices.
    _quiet : dict of (key, word) to (TrackedGang, Reason, str, bool) or None
        The gangs and status reasons with an Event in the last `QUIET_S`. The value is the deferred Event, if any, and
        whether the gang was running then.
    _missed : dict of key to dict of UID to list of str
        The missing PersistentVolumeClaims that were last reported on each pod.
    """

    cache: caches.ClusterCache
    writer: plan_writer.PlanWriter
    recorder: event_recorder.EventRecorder
    retold: set[str] = field(default_factory=set, kw_only=True)
    lacking: set[str] = field(default_factory=set, kw_only=True)
    _quiet: dict[tuple[str, str], tuple[tracked_gangs.TrackedGang, kubernetes_events.Reason, str, bool] | None] = field(
        default_factory=dict, kw_only=True
    )
    tasks: background_writes.BackgroundWrites = field(default_factory=background_writes.BackgroundWrites, kw_only=True)
    tracked: Mapping[str, tracked_gangs.TrackedGang] = field(default_factory=dict, kw_only=True)
    _missed: dict[str, dict[str, list[str]]] = field(default_factory=dict, kw_only=True)
    refresh: placement_refresh.PlacementRefresh = field(init=False)

    def __post_init__(self) -> None:
        self.refresh = placement_refresh.PlacementRefresh(
            self.cache, self.writer, self.recorder, self.tasks.until_written, self.tracked
        )

    def close(self) -> None:
        """Drop the deferred Events and refreshes."""
        self._quiet.clear()
        self.refresh.close()

    def publish(
        self, gang: tracked_gangs.TrackedGang, channel: Channel, text: str, about: MessageFacts = NO_FACTS
    ) -> None:
        """Write a message to the gang's status, and to an Event within the rate limit of `channel`, unless it is unchanged."""
        event, word, limit, lacks_pods = channel
        if lacks_pods:
            self.lacking.add(gang.key)
        if limit is Limit.NEWS and not _is_news(gang, text):
            event = None
        if not gang.set_message(text, about):
            return
        if event is not None:
            if limit is Limit.INTERVAL:
                self._record_seldom(gang, event, word, text)
            elif event is kubernetes_events.Reason.GANG_WAITING and self._inherit_status(gang, word):
                return
            else:
                self.record(gang, event, text)
        self._write_status(gang, word, text)

    def mark_changed(self, key: str) -> None:
        """Wake the control loop to update the conditions of a gang's pods."""
        self.retold.add(key)
        self.cache.pending.wake.set()

    def take_changed(self) -> set[str]:
        """Return the keys of the gangs whose message has changed since the last call."""
        changed, self.retold = self.retold, set()
        return changed

    def keep_lacking(self, keys: Iterable[str]) -> None:
        """Narrow the set of gangs reported as missing pods to `keys`, which still have unused devices reserved."""
        self.lacking = set(keys)

    def report_planned(self, gang: tracked_gangs.TrackedGang, fleet: topologies.Topology) -> None:
        """Record where the gang's pods were placed and how they are connected, unless the gang has only shrunk."""
        at_once = not gang.status.wait_event_pods  # no pod has an earlier Event that this one has to supersede
        if gang.announce():
            sharing = len(shared_claims.all_followers(gang.workload, self.cache))
            identity = gang.workload.identity
            grouped = operators.of(identity).has_single_group_minimum or identity.kind == identities.ANNOTATED
            late = gang_messages.after_others(self.cache.gangs.members(gang.workload.identity.key)) if grouped else ""
            text = gang_messages.where(gang, sharing, fleet) + late
            self.record(gang, kubernetes_events.Reason.GANG_PLANNED, text, routine=at_once)
            self._advise(gang)

    def report_running(self, gang: tracked_gangs.TrackedGang, item: JsonDict) -> None:
        """Set the phase of the GangPlacement `item` to Running in the background."""
        plan, write = gang.plan, functools.partial(self.writer.records.write_running, item)
        self.tasks.until_written(f"say {gang.key}", write, lambda: gang.plan is plan and not gang.status.message)

    def _advise(self, gang: tracked_gangs.TrackedGang) -> None:
        """Record Events about likely misconfigurations of a gang that has just been planned.

        They name the immutable fields that its Jobs need to survive an eviction and that its claims need to get a GPU
        share, and ResourceQuotas that fail to count its devices.
        """
        for text in share_advice.whole_gpus(self.cache, gang.workload):
            self.record(gang, kubernetes_events.Reason.WHOLE_GPU_ASKED, text)
        for job, text in job_advice.describe_jobs(self.cache, gang.workload, gang.pods):
            subject = kubernetes_events.Subject.owner(gang.workload.identity.namespace, job)
            self.recorder.record(subject, kubernetes_events.Reason.EVICTIONS_COUNT, text)
        for quota, text in resource_quotas.passed_by(self.cache, gang.workload):
            space, metadata = gang.workload.identity.namespace, quota["metadata"]
            subject = kubernetes_events.Subject("v1", "ResourceQuota", space, metadata["name"], metadata["uid"])
            self.recorder.record(subject, kubernetes_events.Reason.QUOTA_NOT_APPLIED, text)

    def report_adopted(self, gang: tracked_gangs.TrackedGang) -> None:
        """Update the status of a gang that was found running, in the GangPlacement of the previous leader if there is one."""
        gang.gets_record()
        self.report_bound(gang)

    def report_missing_volumes(self, key: str) -> None:
        """Report missing PersistentVolumeClaims in the condition of a gang's gated StatefulSet pods.

        The StatefulSet controller does not watch claims, and recreates one only when a pod changes. For an ungated pod,
        kube-scheduler's refusal provides that change.
        """
        before, claims = self._missed.pop(key, {}), self.cache.store["volumeclaims"]
        for pod in self.cache.gangs.members(key):
            if pod.owner.kind != "StatefulSet" or names.GATE not in pod.gates or pod.deleting:
                continue
            named = (volume.claim for volume in pod.volumes if volume.coming is None)
            if missing := [claim for claim in named if (pod.namespace, claim) not in claims]:
                self._missed.setdefault(key, {})[pod.uid] = missing
                if missing != before.get(pod.uid):
                    text = (
                        f"at {timestamps.timestamp(time.time())} it lacked PersistentVolumeClaim {', '.join(missing)}"
                    )
                    write = functools.partial(self.writer.pods.set_gated, pod, text)
                    self.tasks.until_written(f"show {pod.key}", write, lambda: key in self._missed)

    def report_incomplete(self, gang: tracked_gangs.TrackedGang) -> None:
        """Clear the message of a gang that is still forming, or replace an outdated `Ending` status with `Incomplete`."""
        if gang.status.reason == status_reasons.ENDING and gang.set_message(RESUMED):
            self._write_status(gang, status_reasons.INCOMPLETE, RESUMED)
        else:
            gang.set_message("")

    def report_unread(self, gang: tracked_gangs.TrackedGang) -> None:
        """Record warnings about annotations and topology rules without effect, and about a pod that should be in a gang."""
        if text := standalone_advice.no_gang(self.cache, gang.workload):
            self.record(gang, kubernetes_events.Reason.NO_GANG, text)
        for text in annotation_advice.unread(self.cache, gang.workload):
            self.record(gang, kubernetes_events.Reason.ANNOTATION_NOT_READ, text)
        for text in level_advice.needed(self.cache.live, gang.workload):
            self.record(gang, kubernetes_events.Reason.LEVEL_MISSING, text)

    def report_no_time(self, gang: tracked_gangs.TrackedGang, key: str, text: str) -> None:
        """Record a warning that the annotation `key` has the value `text`, which is not a valid timestamp."""
        advice = f"annotation {key} {text[:80]!r} is not a valid time: use the format 2026-12-01T08:30:00Z"
        self.record(gang, kubernetes_events.Reason.ANNOTATION_NOT_READ, advice)

    def report_waiting(self, gang: tracked_gangs.TrackedGang, summary: Summary) -> None:
        """Report in the status, and in an Event if that is news, why a gang or its remaining pods wait for capacity."""
        if gang.lone and gang.has_old_pods:  # its only pod is being deleted; the replacement gets the Event
            return
        if gang.plan is not None:
            self.lacking.add(gang.key)
        text, about = _refused(summary, gang_messages.running(gang))
        before, word, reason = gang.status.about, summary.refusal.reason.value, kubernetes_events.Reason.GANG_WAITING
        same = gang.status.reason == word and about.progress in ("", before.progress)
        # A standalone pod has no `status.reason` to compare with.
        again = gang.lone and before.reason is summary.refusal.reason and not before.progress
        if same and gang.has_unreported_waiters():  # new pods get an Event even if the message is unchanged
            changed = gang.set_message(text, about)
            self._record_seldom(gang, reason, word, text)
            if changed:
                self._write_status(gang, word, text)
        elif _lacks_a_part(gang) or again or (same and gang.plan is not None):
            self.refresh_waiting(gang, summary)
        else:
            self.publish(gang, Channel(reason, word, Limit.NONE if gang.plan is None else Limit.INTERVAL), text, about)

    def refresh_waiting(self, gang: tracked_gangs.TrackedGang, summary: Summary) -> None:
        """Refresh the wait reason in a gang's status without recording an Event.

        A standalone pod has no status, so it gets an Event if more than the numbers have changed. So does a gang that
        waited for unschedulable nodes, whose last Event would still request their repair.
        """
        if _lacks_a_part(gang):
            return
        text, about = _refused(summary, gang_messages.running(gang))
        word, reason = summary.refusal.reason.value, kubernetes_events.Reason.GANG_WAITING
        before = gang.status.about.refusal
        gets_event = gang.lone or (before is not None and causes.TOO_FEW_NODES in before.causes)
        if gets_event and gang.plan is None and not gang.has_old_pods and _is_news(gang, text):
            self.publish(gang, Channel(reason, word, Limit.INTERVAL), text, about)
        elif gang.set_message(text, about):
            self._write_status(gang, word, text)
            if self._quiet.get((gang.key, word)):  # update the message of the deferred Event
                self._record_seldom(gang, reason, word, text)

    def report_offered(
        self,
        gang: tracked_gangs.TrackedGang,
        summary: Summary,
        offer: eviction_offers.EvictionOffer,
        quiet: bool = False,
    ) -> None:
        """Report that a waiting gang could start if the gangs in `offer` were preempted or moved.

        Only the first offer gets an Event, and none does if `quiet`. The status is always kept current.
        """
        if _lacks_a_part(gang):
            return
        text, about = _refused(summary, gang_messages.running(gang))
        shown, audience = gang_placement.offer(offer), audiences.Audience(gang.workload.identity.namespace)
        victims = [each | {"gang": str(audience.gang(each["gang"]))} for each in shown["gangs"]]
        about = replace(about, offer=shown | {"gangs": victims})
        if not quiet and gang.status.about.offer is None:
            self.publish(
                gang, Channel(kubernetes_events.Reason.ROOM_OFFERED, summary.refusal.reason.value), text, about
            )
        elif gang.set_message(text, about):
            self._write_status(gang, summary.refusal.reason.value, text)

    def report_expected(
        self, gang: tracked_gangs.TrackedGang, expected: start_times.StartForecast, now: float, quiet: bool = False
    ) -> None:
        """Report a gang's new estimated start time in its status and, unless `quiet`, in an Event."""
        if not quiet:
            self.record(gang, kubernetes_events.Reason.START_EXPECTED, expected.format_for_users(now))
        if gang.status.recorded:
            times = gang_placement.expected_start(expected, now)
            self.tasks.later(f"say when {gang.key}", self.writer.records.expect(gang.workload.identity, times))

    def report_unexpected(self, gang: tracked_gangs.TrackedGang, quiet: bool = True) -> None:
        """Remove the estimated start time from a gang's status and, unless `quiet`, retract it in an Event."""
        if not quiet:
            self.record(gang, kubernetes_events.Reason.START_EXPECTED, UNEXPECTED)
        if gang.status.recorded:
            self.tasks.later(f"say when {gang.key}", self.writer.records.expect(gang.workload.identity, None))

    def report_rejected(self, gang: tracked_gangs.TrackedGang, summary: Summary) -> None:
        """Report that the gang can never fit the cluster or its quota."""
        self.publish(
            gang,
            Channel(kubernetes_events.Reason.GANG_REJECTED, summary.refusal.reason.value, Limit.NEWS),
            *_refused(summary),
        )

    def report_problem(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """Report that the gang's spec is invalid. Its running pods are unaffected."""
        self.publish(
            gang,
            Channel(kubernetes_events.Reason.GANG_INVALID, status_reasons.INVALID),
            f"{problem}{gang_messages.older_pods(gang)}",
        )

    def report_unpublished(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        """Report that no node publishes devices of the gang's DeviceClasses yet, as in a cluster that scales from zero."""
        self.publish(
            gang, Channel(kubernetes_events.Reason.GANG_WAITING, status_reasons.WAITS_FOR_DEVICES, Limit.NEWS), text
        )

    def report_conflict(self, gang: tracked_gangs.TrackedGang, detail: str) -> None:
        """Report and log that other claims hold some of the gang's devices."""
        nodes = ", ".join(sorted({member.pod.node for member in gang.workload.members if member.pod.node}))
        log.warning("devices are not free", gang=gang.key, what=detail)
        text = f"other claims hold some of this gang's devices{f' on {nodes}' if nodes else ''}"
        self.publish(gang, Channel(kubernetes_events.Reason.DEVICE_CONFLICT, status_reasons.DEVICE_CONFLICT), text)

    def report_bound(self, gang: tracked_gangs.TrackedGang) -> None:
        """Clear the gang's status message, because all its pods are bound."""
        if gang.set_message("") or gang.key in self.writer.records.behind:
            self.writer.records.clear_behind(gang.key)
            self._remark(gang, "", "")

    def record_again(self, gang: tracked_gangs.TrackedGang) -> None:
        """Write the gang's GangPlacement again after a change of owner, because it is garbage-collected with the old owner."""
        if gang.status.recorded:
            plan = gang.plan
            self.tasks.until_written(f"record {gang.key}", lambda: self._restore(gang), lambda: gang.plan is plan)

    def _record_seldom(
        self, gang: tracked_gangs.TrackedGang, reason: kubernetes_events.Reason, word: str, text: str
    ) -> None:
        """Record an Event, or defer it if the gang had one for the status reason `word` within `QUIET_S`."""
        if (gang.key, word) in self._quiet:
            self._quiet[gang.key, word] = gang, reason, text, _runs(gang)
            return
        self.record(gang, reason, text)
        self._quiet[gang.key, word] = None
        asyncio.get_running_loop().call_later(QUIET_S, self._end_quiet, gang.key, word)

    def _end_quiet(self, key: str, word: str) -> None:
        """End a quiet period, and record its deferred Event unless the message has changed or the gang has stopped running.

        The second check is needed because the status lags when a gang stops.
        """
        if deferred := self._quiet.pop((key, word), None):
            gang, reason, text, ran = deferred
            if gang.status.message == text and (_runs(gang) or not ran):
                self._record_seldom(gang, reason, word, text)

    def report_growth(self, gang: tracked_gangs.TrackedGang, more: int, refusal: reasons.Rejection | None) -> None:
        """Report the result of Kueue's request to grow a running gang by `more` pods. `refusal` is None if they fit."""
        text = gang_messages.grows(gang, more, refusal)
        gang.status.growth = text if refusal else ""
        if refusal is not None:
            gang.lacks = True
            about = MessageFacts(status=gang_messages.grows(gang, more, refusal, named=False))
            self.publish(gang, Channel(kubernetes_events.Reason.GANG_WAITING, refusal.reason.value), text, about)
        else:
            self.record(gang, kubernetes_events.Reason.GANG_PLANNED, text)

    def report_hidden(self, gang: tracked_gangs.TrackedGang, node: str) -> None:
        """Report that Muster can't manage an already allocated gang until `node` publishes its devices.

        The previous leader's plan is preserved.
        """
        state = "runs" if any(member.pod.node for member in gang.workload.members) else "has its devices"
        text = f"the gang {state}; Muster manages it again when node {node} publishes its devices"
        if not gang.set_message(text):
            return
        log.warning("a gang is not adopted yet: some of its devices are not published", gang=gang.key, node=node)
        self.record(gang, kubernetes_events.Reason.GANG_INCOMPLETE, text)
        gang.gets_record()
        self._remark(gang, status_reasons.DEVICES_NOT_PUBLISHED, text)

    def report_reserved(self, gang: tracked_gangs.TrackedGang, obstacle: str, quiet: bool = False) -> None:
        """Report that the gang has reserved devices which its pods can't use yet. If `quiet`, record no Event."""
        self.lacking.add(gang.key)
        text = f"{KEPT}{obstacle}"
        if gang.set_message(text):
            self._write_status(gang, status_reasons.RESERVED, text)
            if not quiet:
                self.record_reserved(gang, obstacle)

    def record_reserved(self, gang: tracked_gangs.TrackedGang, obstacle: str) -> None:
        """Record an Event about the obstacle that keeps the gang's pods from using their reserved devices."""
        self.record(gang, kubernetes_events.Reason.GANG_WAITING, f"{KEPT}{obstacle}")

    def report_unasked(self, gang: tracked_gangs.TrackedGang) -> None:
        """Report in the status that Kueue has not retried since the gang's admission check was declined."""
        text = (
            "waiting for Kueue to retry the admission check (see the Workload); the last answer was "
            f"{gang.status.message}"
        )
        gang.set_message(text)
        self._write_status(gang, status_reasons.WAITS_FOR_KUEUE, text)

    async def report_occupied(
        self, gang: tracked_gangs.TrackedGang, problem: str, grows: bool, quiet: bool = False
    ) -> None:
        """Report that other pods still hold the gang's planned devices. If `quiet`, record no Event.

        This awaits the status write, because the plan is written next.
        """
        text = f"waiting: {problem}"
        if not gang.set_message(text):
            return
        if not quiet:
            self.record(gang, kubernetes_events.Reason.GANG_WAITING, text)
        if gang.lone:
            return
        records, phase = self.writer.records, gang_placement.Phase
        with contextlib.suppress(*plan_writer.WRITE_ERRORS):
            if grows:
                await records.remark(gang.workload.identity, phase.RUNNING, status_reasons.DEVICES_IN_USE, text)
            else:
                gang.gets_record()
                await records.write_unplanned(gang.workload, phase.ALLOCATING, status_reasons.DEVICES_IN_USE, text)

    def _inherit_status(self, gang: tracked_gangs.TrackedGang, word: str) -> bool:
        """Return whether a previous leader already wrote this waiting gang's exact status, and if so treat it as written."""
        if gang.plan is not None or gang.lone or gang.state is not tracked_gangs.State.WAITING:
            return False
        if not self.writer.records.is_inherited(gang.workload, word, gang_statuses.message(gang)):
            return False
        self.retold.add(gang.key)
        gang.gets_record()
        gang.status.reason, gang.status.offer, gang.status.wait_event_pods = word, None, frozenset(gang.uids)
        return True

    def _write_status(self, gang: tracked_gangs.TrackedGang, word: str, text: str) -> None:
        self.retold.add(gang.key)
        self.writer.records.forget_status(gang.key)
        if gang.plan is not None:
            self._remark(gang, word, text)
            return
        if gang.lone:
            return
        gang.gets_record()
        message, offer = gang_statuses.message(gang), gang.status.about.offer
        gang.status.reason, gang.status.offer = word, offer
        phase = gang_statuses.phase(gang)
        self.tasks.until_written(
            f"say {gang.key}",
            lambda: self.writer.records.write_unplanned(gang.workload, phase, word, message, offer),
            lambda: gang.status.message == text and gang.plan is None,
        )

    def _remark(self, gang: tracked_gangs.TrackedGang, word: str, text: str) -> None:
        """Update the GangPlacement's status in the background without touching its plan, and recreate the object if missing."""
        gang.status.reason, gang.status.offer = word, None
        if gang.status.recorded:
            phase, plan, message = gang_statuses.phase(gang), gang.plan, gang_statuses.message(gang)

            def holds() -> bool:
                return gang.status.message == text and gang.plan is plan

            async def remark() -> None:
                if not await self.writer.records.remark(gang.workload.identity, phase, word, message) and holds():
                    await self._restore(gang)

            self.tasks.until_written(f"say {gang.key}", remark, holds)

    async def _restore(self, gang: tracked_gangs.TrackedGang) -> None:
        """Recreate the GangPlacement of a gang with a plan, as after it was garbage-collected with its owner."""
        if gang.plan is not None:
            await gang_statuses.write_again(self.writer.records, gang)

    def record(
        self, gang: tracked_gangs.TrackedGang, reason: kubernetes_events.Reason, text: str, routine: bool = False
    ) -> None:
        """Record an Event on the gang's owner and its controllers, its first pods, and the InferencePools that those pods serve.

        A `routine` Event goes to the owners and one pod only, because each Event costs the API server nearly as much as
        a binding. Nothing is recorded after leadership is lost.
        """
        self.prepare_event(gang, reason, text, routine)()

    def prepare_event(
        self, gang: tracked_gangs.TrackedGang, reason: kubernetes_events.Reason, text: str, routine: bool = False
    ) -> Callable[[], None]:
        """Return a function that does what `record` does, for the pods and owners that the gang has now."""
        workload, notes = gang.workload, list[tuple[kubernetes_events.Subject, str]]()
        members = [member.pod for member in workload.members]
        members += shared_claims.all_followers(workload, self.cache) if len(members) < PODS_WITH_EVENTS else ()
        # A standalone pod owns itself.
        if has_owner := bool(workload.owner.uid) and workload.owner.uid not in {pod.uid for pod in members}:
            space = workload.identity.namespace
            for owner in (workload.owner, *owner_chains.controllers(self.cache.gangs.objects, space, workload.owner)):
                notes.append((kubernetes_events.Subject.owner(space, owner), text))
        for pod in members[: 1 if routine and has_owner else PODS_WITH_EVENTS]:
            notes.append((kubernetes_events.Subject.pod(pod), text))
        for pool, pod in inference_pools.serving(self.cache, members[:PODS_WITH_EVENTS]):
            notes.append((pool, f"pod {pod.name}: {text}"))

        def record() -> None:
            if not self.writer.is_leader():
                return
            if reason in (kubernetes_events.Reason.GANG_WAITING, kubernetes_events.Reason.ROOM_OFFERED):
                gang.status.wait_event_pods = frozenset(gang.uids)
            self.refresh.copy_event(gang, reason, text)
            for subject, note in notes:
                self.recorder.record(subject, reason, note)

        return record


def _runs(gang: tracked_gangs.TrackedGang) -> bool:
    return any(pod.node and not pod.is_finished_or_abandoned for pod in gang.pods)


def _is_news(gang: tracked_gangs.TrackedGang, text: str) -> bool:
    return NUMBERS.sub("", text) != NUMBERS.sub("", gang.status.message)


def _refused(summary: Summary, progress: str = "") -> tuple[str, MessageFacts]:
    """Return the Event message of a gang that waits, after its `progress`, and its `MessageFacts`.

    Unlike the status message, it includes the reason code, for which an Event has no separate field.
    """
    status, cause = progress + summary.message, summary.cause and progress + summary.cause
    about = MessageFacts(summary.refusal, progress, None, status, summary.further, cause, summary.remedy, summary.found)
    return progress + summary.text, about


def _lacks_a_part(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether free capacity would not start the gang, because it was evicted for good or is reported incomplete."""
    named = (
        not gang.workload.complete
        and gang.status.reason in (status_reasons.INCOMPLETE, status_reasons.ENDING)
        and bool(gang.status.message)
    )
    return (gang.left or named) and gang.plan is None and not gang.reserver
