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


class TopicHandler(NamedTuple):
    """How one kind of report about a gang is worded and where it goes.

    `target` is a function if the topic needs more than a status and an Event.
    """

    target: report_channels.Channel | Callable[[Reporter, Report, str], None]
    wording: Callable[[Context, Report], str] = report_messages.as_given


ROWS: dict[Topic, TopicHandler] = {
    # Gangs without a plan.
    Topic.UNREAD_ANNOTATIONS: TopicHandler(lambda to, report, _: to.reports.report_unread(report.gang)),
    Topic.INVALID: TopicHandler(lambda to, report, text: to.report_invalid(report.gang, text), report_messages.invalid),
    Topic.CLASS_UNPUBLISHED: TopicHandler(
        lambda to, report, text: to.report_unpublished(report.gang, text), report_messages.class_unpublished
    ),
    Topic.FORMING: TopicHandler(lambda to, report, _: to.reports.report_incomplete(report.gang)),
    Topic.INCOMPLETE: TopicHandler(report_channels.INCOMPLETE, report_messages.incomplete),
    Topic.PLAN_DROPPED: TopicHandler(report_channels.INCOMPLETE, report_messages.plan_dropped),
    Topic.HELD_BY_KUEUE: TopicHandler(report_channels.HELD, report_messages.held_by_kueue),
    Topic.STOPPED: TopicHandler(lambda to, report, text: to.report_stopped(report.gang, text)),
    Topic.WITHHELD: TopicHandler(lambda to, report, _: to.report_withheld(report.gang)),
    Topic.WAITING: TopicHandler(lambda to, report, _: to.report_waiting(report.gang, _rejection_of_report(report))),
    Topic.STILL_WAITING: TopicHandler(lambda to, report, _: to.report_why(report.gang)),
    Topic.REJECTED: TopicHandler(lambda to, report, _: to.report_rejected(report.gang, _rejection_of_report(report))),
    Topic.RESERVED: TopicHandler(lambda to, report, text: to.reports.report_reserved(report.gang, text)),
    Topic.RESERVED_FOR_KUEUE: TopicHandler(lambda to, report, _: to.executor.reserved(report.gang)),
    Topic.RESERVATION_EXPIRED: TopicHandler(
        lambda to, report, _: to.answer(report.gang, reservation_answer.Wait(reservation_answer.EXPIRED))
    ),
    Topic.EVICTED: TopicHandler(
        lambda to, report, _: to.executor.reword(report.gang.promised, reservation_answer.EVICTED)
    ),
    Topic.PREEMPTED_BEFORE_START: TopicHandler(lambda to, report, _: to.executor.displaced(report.gang.promised)),
    # Writing or adopting a plan.
    Topic.WRITE_FAILED: TopicHandler(lambda to, report, text: to.report_failed(report.gang, text)),
    Topic.UNGATED: TopicHandler(lambda to, report, _: to.report_ungated(report.gang)),
    Topic.ADOPTED: TopicHandler(lambda to, report, _: to.reports.report_adopted(report.gang)),
    Topic.DEVICES_UNPUBLISHED: TopicHandler(lambda to, report, text: to.reports.report_hidden(report.gang, text)),
    Topic.DEVICE_CONFLICT: TopicHandler(lambda to, report, text: to.report_conflict(report.gang, text)),
    # Ungated pods that are not bound yet.
    Topic.NO_VERDICT: TopicHandler(report_channels.NOT_BOUND, report_messages.no_verdict),
    Topic.REFUSED: TopicHandler(report_channels.NOT_BOUND, report_messages.refused_pods),
    Topic.BELOW_QUORUM: TopicHandler(report_channels.NOT_BOUND, report_messages.below_quorum),
    Topic.GROUP_MEMBER_GATED: TopicHandler(report_channels.NOT_BOUND, report_messages.gated_member),
    Topic.DEVICES_UNATTACHED: TopicHandler(report_channels.NOT_BOUND, report_messages.devices_unattached),
    Topic.VOLUMES_UNPROVISIONED: TopicHandler(report_channels.NOT_BOUND, report_messages.volumes_unprovisioned),
    Topic.SCHEDULER_SILENT: TopicHandler(report_channels.NOT_BOUND, report_messages.scheduler_silent),
    # Ungated pods that have not been bound in time.
    Topic.BIND_TIMEOUT: TopicHandler(report_channels.INCOMPLETE, report_messages.bind_timeout),
    Topic.QUORUM_TIMEOUT: TopicHandler(report_channels.INCOMPLETE, report_messages.quorum_timeout),
    Topic.STRANDED: TopicHandler(report_channels.INCOMPLETE, report_messages.stranded),
    Topic.IMMOVABLE: TopicHandler(report_channels.STILL_NOT_BOUND, report_messages.immovable),
    Topic.IMMOVABLE_ON_LOST_NODE: TopicHandler(report_channels.STILL_NOT_BOUND, report_messages.immovable),
    Topic.OUT_OF_RETRIES: TopicHandler(report_channels.STILL_NOT_BOUND, report_messages.out_of_retries),
    Topic.DISPLACED: TopicHandler(
        lambda to, report, text: to.report_failed(report.gang, text), report_messages.displaced
    ),
    # Pods that did not get their devices from a device plugin.
    Topic.DEVICES_TAKEN: TopicHandler(report_channels.INCOMPLETE, report_messages.devices_taken),
    Topic.KUBELET_REJECTED: TopicHandler(report_channels.INCOMPLETE, report_messages.kubelet_rejected),
    Topic.NOT_REPLACED: TopicHandler(report_channels.INCOMPLETE, report_messages.not_replaced),
    # Bound pods.
    Topic.BOUND: TopicHandler(lambda to, report, _: to.reports.report_bound(report.gang)),
    Topic.NODES_DELETED: TopicHandler(report_channels.INCOMPLETE, report_messages.nodes_deleted),
    Topic.NODES_GONE: TopicHandler(report_channels.INCOMPLETE, report_messages.nodes_left_cluster),
    Topic.DRIVER_GONE: TopicHandler(report_channels.INCOMPLETE, report_messages.driver_missing),
    Topic.CLAIM_REPLACED: TopicHandler(report_channels.INCOMPLETE, report_messages.claim_without_devices),
    Topic.UNHEALTHY: TopicHandler(report_channels.UNHEALTHY, health_messages.unhealthy),
    Topic.UNHEALTHY_WHILE_SHORT: TopicHandler(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_UNHEALTHY, text),
        health_messages.unhealthy,
    ),
    Topic.SOME_STALLED: TopicHandler(report_channels.INCOMPLETE, report_messages.stalled),
    Topic.ALL_STALLED: TopicHandler(report_channels.NOT_STARTED, report_messages.stalled),
    Topic.CLAIM_REFUSED: TopicHandler(report_channels.INCOMPLETE, report_messages.claim_refused),
    Topic.NO_SANDBOX: TopicHandler(report_channels.INCOMPLETE, report_messages.no_sandbox),
    Topic.VOLUME_ON_LOST_NODE: TopicHandler(report_channels.INCOMPLETE, lost_pod_messages.attached_volume),
    Topic.NO_VOLUME: TopicHandler(report_channels.NOT_BOUND, report_messages.no_volume),
    Topic.COMPANIONS_REFUSED: TopicHandler(report_channels.NOT_BOUND, report_messages.companions_refused),
    Topic.FOLLOWERS_RESERVED: TopicHandler(report_channels.FOLLOWED, report_messages.followers_reserved),
    Topic.FOLLOWERS_MISSING: TopicHandler(report_channels.INCOMPLETE, report_messages.followers_missing),
    Topic.IDLE: TopicHandler(report_channels.IDLE, activity_messages.idle),
    Topic.IDLE_WARNING: TopicHandler(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_IDLE, text), activity_messages.idle
    ),
    Topic.HUNG: TopicHandler(report_channels.HUNG, activity_messages.hung),
    Topic.HUNG_WARNING: TopicHandler(
        lambda to, report, text: to.reports.record(report.gang, Reason.GANG_HUNG, text), activity_messages.hung
    ),
    Topic.INVALID_CHECKPOINT: TopicHandler(
        lambda to, report, text: to.reports.report_no_time(report.gang, names.CHECKPOINT, text)
    ),
    Topic.BORROWS_WITHOUT_RESTART: TopicHandler(
        lambda to, report, text: to.reports.record(report.gang, Reason.BORROWS_WITHOUT_RESTART, text),
        report_messages.borrows_without_restart,
    ),
    Topic.BACKFILLS: TopicHandler(
        lambda to, report, text: to.reports.record(report.gang, Reason.BACKFILLS, text), report_messages.backfills
    ),
    # Missing pods, and the end.
    Topic.PODS_MISSING: TopicHandler(report_channels.INCOMPLETE, report_messages.pods_missing),
    Topic.GROUP_PODS_LOST: TopicHandler(report_channels.INCOMPLETE, report_messages.group_pods_lost),
    Topic.BELOW_MINIMUM: TopicHandler(report_channels.INCOMPLETE, report_messages.below_minimum),
    Topic.JOB_ENDED: TopicHandler(report_channels.INCOMPLETE, report_messages.job_ended),
    Topic.VANISHED: TopicHandler(report_channels.INCOMPLETE, report_messages.vanished),
    Topic.TERMINATING: TopicHandler(report_channels.TERMINATING, report_messages.terminating),
    Topic.LINGERING: TopicHandler(report_channels.INCOMPLETE, report_messages.terminating),
}

if _missing := [topic.name for topic in Topic if topic not in ROWS]:
    raise LookupError(f"these topics need a row in {__name__}.ROWS: {_missing}")


def format_report(ctx: Context, report: Report) -> str:
    """Return the text that users read for a report about a gang."""
    return ROWS[report.topic].wording(ctx, report)


def deliver_report(reporter: Reporter, report: Report) -> None:
    """Format a report about a gang, and send it where its topic requires, usually to the status and an Event."""
    target, wording = ROWS[report.topic]
    text = wording(reporter.ctx, report)
    if isinstance(target, report_channels.Channel):
        reporter.reports.publish(report.gang, target, text)
    else:
        target(reporter, report, text)


def _rejection_of_report(report: Report) -> reasons.Rejection:
    assert report.rejection is not None
    return report.rejection
