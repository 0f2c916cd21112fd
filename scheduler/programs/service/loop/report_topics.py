"""One row for each topic of a `Report`: where it goes, and how it is worded."""

from collections.abc import Callable
from typing import NamedTuple

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.messages import (
    activity_messages,
    health_messages,
    lost_pod_messages,
    report_messages,
    reservation_answer,
)
from scheduler.controller.writer import report_channels
from scheduler.controller.writer.kubernetes_events import Reason
from scheduler.core.model import names, reasons
from scheduler.programs.service.loop.reporters import Reporter


class Row(NamedTuple):
    """How one kind of report about a gang is worded and where it goes.

    `target` is a function if the topic needs more than a status and an Event.
    """

    target: report_channels.Channel | Callable[[Reporter, Report, str], None]
    wording: Callable[[Context, Report], str] = report_messages.as_given


ROWS: dict[Topic, Row] = {
    # Gangs without a plan.
    Topic.UNREAD_ANNOTATIONS: Row(lambda to, report, _: to.reports.report_unread(report.gang)),
    Topic.INVALID: Row(lambda to, report, text: to.report_invalid(report.gang, text), report_messages.invalid),
    Topic.CLASS_UNPUBLISHED: Row(
        lambda to, report, text: to.report_unpublished(report.gang, text), report_messages.class_unpublished
    ),
    Topic.FORMING: Row(lambda to, report, _: to.reports.report_incomplete(report.gang)),
    Topic.INCOMPLETE: Row(report_channels.INCOMPLETE, report_messages.incomplete),
    Topic.PLAN_DROPPED: Row(report_channels.INCOMPLETE, report_messages.plan_dropped),
    Topic.HELD_BY_KUEUE: Row(report_channels.HELD, report_messages.held_by_kueue),
    Topic.STOPPED: Row(lambda to, report, text: to.report_stopped(report.gang, text)),
    Topic.WITHHELD: Row(lambda to, report, _: to.report_withheld(report.gang)),
    Topic.WAITING: Row(lambda to, report, _: to.report_waiting(report.gang, _rejection(report))),
    Topic.STILL_WAITING: Row(lambda to, report, _: to.report_why(report.gang)),
    Topic.REJECTED: Row(lambda to, report, _: to.report_rejected(report.gang, _rejection(report))),
    Topic.RESERVED: Row(lambda to, report, text: to.reports.report_reserved(report.gang, text)),
    Topic.RESERVED_FOR_KUEUE: Row(lambda to, report, _: to.executor.reserved(report.gang)),
    Topic.RESERVATION_EXPIRED: Row(
        lambda to, report, _: to.answer(report.gang, reservation_answer.Wait(reservation_answer.EXPIRED))
    ),
    Topic.EVICTED: Row(lambda to, report, _: to.executor.reword(report.gang.promised, reservation_answer.EVICTED)),
    Topic.PREEMPTED_BEFORE_START: Row(lambda to, report, _: to.executor.displaced(report.gang.promised)),
    # Writing or adopting a plan.
    Topic.WRITE_FAILED: Row(lambda to, report, text: to.report_failed(report.gang, text)),
    Topic.UNGATED: Row(lambda to, report, _: to.report_ungated(report.gang)),
    Topic.ADOPTED: Row(lambda to, report, _: to.reports.report_adopted(report.gang)),
    Topic.DEVICES_UNPUBLISHED: Row(lambda to, report, text: to.reports.report_hidden(report.gang, text)),
    Topic.DEVICE_CONFLICT: Row(lambda to, report, text: to.report_conflict(report.gang, text)),
    # Ungated pods that are not bound yet.
    Topic.NO_VERDICT: Row(report_channels.NOT_BOUND, report_messages.no_verdict),
    Topic.REFUSED: Row(report_channels.NOT_BOUND, report_messages.refused_pods),
    Topic.BELOW_QUORUM: Row(report_channels.NOT_BOUND, report_messages.below_quorum),
    Topic.GROUP_MEMBER_GATED: Row(report_channels.NOT_BOUND, report_messages.gated_member),
    Topic.DEVICES_UNATTACHED: Row(report_channels.NOT_BOUND, report_messages.devices_unattached),
    Topic.VOLUMES_UNPROVISIONED: Row(report_channels.NOT_BOUND, report_messages.volumes_unprovisioned),
    Topic.SCHEDULER_SILENT: Row(report_channels.NOT_BOUND, report_messages.scheduler_silent),
    # Ungated pods that have not been bound in time.
    Topic.BIND_TIMEOUT: Row(report_channels.INCOMPLETE, report_messages.bind_timeout),
    Topic.QUORUM_TIMEOUT: Row(report_channels.INCOMPLETE, report_messages.quorum_timeout),
    Topic.STRANDED: Row(report_channels.INCOMPLETE, report_messages.stranded),
    Topic.IMMOVABLE: Row(report_channels.STILL_NOT_BOUND, report_messages.immovable),
    Topic.IMMOVABLE_ON_LOST_NODE: Row(report_channels.STILL_NOT_BOUND, report_messages.immovable),
    Topic.OUT_OF_RETRIES: Row(report_channels.STILL_NOT_BOUND, report_messages.out_of_retries),
    Topic.DISPLACED: Row(lambda to, report, text: to.report_failed(report.gang, text), report_messages.displaced),
    # Pods that did not get their devices from a device plugin.
    Topic.DEVICES_TAKEN: Row(report_channels.INCOMPLETE, report_messages.devices_taken),
    Topic.KUBELET_REJECTED: Row(report_channels.INCOMPLETE, report_messages.kubelet_rejected),
    Topic.NOT_REPLACED: Row(report_channels.INCOMPLETE, report_messages.not_replaced),
    # Bound pods.
    Topic.BOUND: Row(lambda to, report, _: to.reports.report_bound(report.gang)),
    Topic.NODES_DELETED: Row(report_channels.INCOMPLETE, report_messages.nodes_deleted),
    Topic.NODES_GONE: Row(report_channels.INCOMPLETE, report_messages.nodes_left_cluster),
    Topic.DRIVER_GONE: Row(report_channels.INCOMPLETE, report_messages.driver_missing),
    Topic.CLAIM_REPLACED: Row(report_channels.INCOMPLETE, report_messages.claim_without_devices),
    Topic.UNHEALTHY: Row(report_channels.UNHEALTHY, health_messages.unhealthy),
    Topic.UNHEALTHY_WHILE_SHORT: Row(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_UNHEALTHY, text),
        health_messages.unhealthy,
    ),
    Topic.SOME_STALLED: Row(report_channels.INCOMPLETE, report_messages.stalled),
    Topic.ALL_STALLED: Row(report_channels.NOT_STARTED, report_messages.stalled),
    Topic.CLAIM_REFUSED: Row(report_channels.INCOMPLETE, report_messages.claim_refused),
    Topic.NO_SANDBOX: Row(report_channels.INCOMPLETE, report_messages.no_sandbox),
    Topic.VOLUME_ON_LOST_NODE: Row(report_channels.INCOMPLETE, lost_pod_messages.attached_volume),
    Topic.NO_VOLUME: Row(report_channels.NOT_BOUND, report_messages.no_volume),
    Topic.COMPANIONS_REFUSED: Row(report_channels.NOT_BOUND, report_messages.companions_refused),
    Topic.FOLLOWERS_RESERVED: Row(report_channels.FOLLOWED, report_messages.followers_reserved),
    Topic.FOLLOWERS_MISSING: Row(report_channels.INCOMPLETE, report_messages.followers_missing),
    Topic.IDLE: Row(report_channels.IDLE, activity_messages.idle),
    Topic.IDLE_WARNING: Row(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_IDLE, text), activity_messages.idle
    ),
    Topic.HUNG: Row(report_channels.HUNG, activity_messages.hung),
    Topic.HUNG_WARNING: Row(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_HUNG, text), activity_messages.hung
    ),
    Topic.INVALID_CHECKPOINT: Row(
        lambda to, report, text: to.reports.report_no_time(report.gang, names.CHECKPOINT, text)
    ),
    Topic.BORROWS_WITHOUT_RESTART: Row(
        lambda to, report, text: to.reports.record(report.gang, Reason.BORROWS_WITHOUT_RESTART, text),
        report_messages.borrows_without_restart,
    ),
    Topic.BACKFILLS: Row(
        lambda to, report, text: to.reports.record(report.gang, Reason.BACKFILLS, text), report_messages.backfills
    ),
    # Missing pods, and the end.
    Topic.PODS_MISSING: Row(report_channels.INCOMPLETE, report_messages.pods_missing),
    Topic.GROUP_PODS_LOST: Row(report_channels.INCOMPLETE, report_messages.group_pods_lost),
    Topic.BELOW_MINIMUM: Row(report_channels.INCOMPLETE, report_messages.below_minimum),
    Topic.JOB_ENDED: Row(report_channels.INCOMPLETE, report_messages.job_ended),
    Topic.VANISHED: Row(report_channels.INCOMPLETE, report_messages.vanished),
    Topic.TERMINATING: Row(report_channels.TERMINATING, report_messages.terminating),
    Topic.LINGERING: Row(report_channels.INCOMPLETE, report_messages.terminating),
}

if _missing := [topic.name for topic in Topic if topic not in ROWS]:
    raise LookupError(f"these topics need a row in {__name__}.ROWS: {_missing}")


def describe(ctx: Context, report: Report) -> str:
    """Return the text that users read for a report about a gang."""
    return ROWS[report.topic].wording(ctx, report)


def deliver(reporter: Reporter, report: Report) -> None:
    """Format a report about a gang, and send it where its topic requires, usually to the status and an Event."""
    target, wording = ROWS[report.topic]
    text = wording(reporter.ctx, report)
    if isinstance(target, report_channels.Channel):
        reporter.reports.publish(report.gang, target, text)
    else:
        target(reporter, report, text)


def _rejection(report: Report) -> reasons.Rejection:
    assert report.rejection is not None
    return report.rejection
