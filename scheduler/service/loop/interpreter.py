"""Carries out the actions that the steps of the life cycle yield. Nothing here decides."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, assert_never

from scheduler.claims import needs
from scheduler.gang import effects, events
from scheduler.lifecycle import actions, outcomes
from scheduler.lifecycle.actions import Condition, Task
from scheduler.lifecycle.reports import Report, Topic
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.messages import gang_messages, report_messages, reservation_answer, step_messages
from scheduler.model import names
from scheduler.service.loop.executors import Executor
from scheduler.writer import evictors

if TYPE_CHECKING:
    from scheduler.service.loop.decisions import Decisions

CHANNELS: dict[Topic, Callable[[Executor, TrackedGang, str], None]] = {
    Topic.HELD_BY_KUEUE: Executor.report_held,
    Topic.RESERVED: Executor.report_reserved,
    Topic.WRITE_FAILED: Executor.report_failed,
    Topic.DISPLACED: Executor.report_failed,
    Topic.DEVICES_UNPUBLISHED: Executor.report_hidden,
    Topic.NO_VERDICT: Executor.report_not_bound_yet,
    Topic.REFUSED: Executor.report_not_bound_yet,
    Topic.BELOW_QUORUM: Executor.report_not_bound_yet,
    Topic.GROUP_MEMBER_GATED: Executor.report_not_bound_yet,
    Topic.DEVICES_UNATTACHED: Executor.report_not_bound_yet,
    Topic.VOLUMES_UNPROVISIONED: Executor.report_not_bound_yet,
    Topic.SCHEDULER_SILENT: Executor.report_not_bound_yet,
    Topic.COMPANIONS_REFUSED: Executor.report_not_bound_yet,
    Topic.IMMOVABLE: Executor.report_unbound,
    Topic.IMMOVABLE_ON_LOST_NODE: Executor.report_unbound,
    Topic.ALL_STALLED: Executor.report_not_started,
    Topic.FOLLOWERS_RESERVED: Executor.report_followed,
    Topic.TERMINATING: Executor.report_ending,
}
"""The method that writes the status and Event for each topic. The default is a warning that the gang is incomplete."""


def perform(core: Decisions, action: actions.Action, now: float) -> None:
    """Carry out one action. Writes to the API are only started."""
    executor, registry = core.executor, core.registry
    match action:
        case actions.WakeAt(gang, at):
            if isinstance(gang, TrackedGang):
                registry.look_at(gang, at)
            else:
                registry.look_for(gang, at)
        case actions.Do(task, gang):
            _do(core, task, gang, now)
        case actions.Decide(event, why):
            if why:
                assert isinstance(event, events.BindFailed | events.EvictionRequested)
                event = replace(event, detail=step_messages.text(why))
            core.decide(event, now)
        case Report():
            _report(core, action)
        case actions.Requeue(gang, when_bound):
            if not (when_bound and core.cache.gangs.defer_until_bound(gang.key)):
                registry.look_again(gang)
        case actions.Postpone(gang, until):
            registry.postpone(gang, until)
        case actions.Write(gang, plan, before):
            executor.write(gang, plan, before)
        case actions.IndexPlan(key, plan):
            executor.remember(plan, key)
        case actions.UnindexPlan(plan, staying):
            executor.forget(plan)
            core.recount(plan.identity.namespace, [pod for pod in plan.pods if pod.uid not in staying])
        case actions.CountForeignUsage():
            core.count_foreign_usage(now)
        case actions.EvictGang(gang, effect):
            _evict_gang(core, gang, effect)
        case actions.EvictPods():
            _evict_pods(executor, action)
        case actions.ReplaceMissed(missed):
            executor.replace_missed(missed)
        case actions.GiveUp(cause, only):
            detail = report_messages.describe(core, cause)
            perform(core, actions.request_eviction(cause.gang, effects.Eviction.NOT_BOUND, detail, only), now)
        case actions.Ungate(pod, avoided):
            executor.let_go(pod, avoided)
        case actions.Unplan(pod):
            executor.unplan(pod)
        case actions.AnnotateTerms(pod, terms):
            executor.update_terms(pod, terms)
        case actions.SetCondition():
            _set_condition(executor, action)
        case _:
            assert_never(action)


def _do(core: Decisions, task: Task, gang: TrackedGang, now: float) -> None:
    executor = core.executor
    match task:
        case Task.MARK_COMPLETE:
            executor.arrived(gang)
            executor.observer.completed(gang)
        case Task.SYNC_BUDGETS:
            core.budgets.update_gang(gang, now)
        case Task.START_TRACKING:
            executor.observer.met(gang)
        case Task.STOP_TRACKING:
            executor.observer.ended(gang.key)
        case Task.CANCEL_WRITE:
            executor.stop_waiting(gang)
        case Task.RESUME_WRITE:
            assert gang.plan is not None
            executor.go_on(gang, gang.plan)
        case Task.FREE_CLAIMS:
            assert gang.plan is not None
            executor.free_unreserved(gang.plan)
        case Task.ABANDON_PLAN:
            executor.abandon(gang)
        case Task.RESUME_EVICTION:
            executor.go_on_evicting(gang.workload)
        case Task.RESTORE_RECORD:
            executor.record_again(gang)
        case Task.DROP_ANSWER:
            core.answers.pop(gang.key, None)
        case Task.DELETE_RECORD:
            executor.finished(gang)
        case _:
            assert_never(task)


def _report(core: Decisions, report: Report) -> None:
    """Write a report to the gang's status and Events, and to its Kueue admission check if it has one."""
    executor, gang, text = core.executor, report.gang, report_messages.describe(core, report)
    match report.topic:
        case Topic.BOUND:
            executor.report_bound(gang)
        case Topic.UNGATED:
            executor.report_ungated(gang)
        case Topic.ADOPTED:
            executor.adopted(gang)
        case Topic.FORMING:
            executor.report_incomplete(gang)
        case Topic.UNREAD_ANNOTATIONS:
            executor.report_unread(gang)
        case Topic.INVALID_CHECKPOINT:
            executor.report_no_time(gang, names.CHECKPOINT, text)
        case Topic.WAITING | Topic.REJECTED:
            assert report.rejection is not None
            (core.report_waiting if report.topic is Topic.WAITING else core.report_rejected)(gang, report.rejection)
        case Topic.STILL_WAITING:
            core.report_why(gang)
        case Topic.INVALID:
            unsuited = isinstance(error := gang.workload.error, needs.RequestError) and error.unsuited
            executor.report_problem(gang, text + (gang_messages.unread(core.compiled) if unsuited else ""))
            if gang.reserver:
                core.answer(gang, reservation_answer.Reject(text))
        case Topic.CLASS_UNPUBLISHED:
            executor.report_unpublished(gang, text)
            if gang.reserver:
                core.answer(gang, reservation_answer.Wait(gang.status.message))
        case Topic.RESERVED_FOR_KUEUE:
            executor.reserved(gang)
        case Topic.RESERVATION_EXPIRED:
            core.answer(gang, reservation_answer.Wait(reservation_answer.EXPIRED))
        case Topic.EVICTED:
            executor.reword(gang.promised, reservation_answer.EVICTED)
        case Topic.DEVICE_CONFLICT:
            core.cache.pending.wake.set()
            executor.report_conflict(gang, text)
        case topic:
            CHANNELS.get(topic, Executor.report_short)(executor, gang, text)


def _evict_gang(core: Decisions, gang: TrackedGang, effect: effects.Evict) -> None:
    """Delete the pods of a gang. Only a victim of another gang is spared when its nodes are no longer needed."""
    if effect.reason is effects.Eviction.NOT_BOUND:
        core.executor.give_up(gang, [pod for pod in gang.pods if not pod.gone], effect.detail)
    elif effect.reason in (effects.Eviction.TIME_LIMIT, effects.Eviction.RESERVED):
        core.executor.evict_on_time(gang, effect, stopped=gang.key in core.exceeded)
    elif effect.requested or effect.reason.value not in evictors.FOR_OTHERS:
        core.executor.evict(gang, effect.reason, effect.lost_gpu_s, effect.spared)
    else:
        core.executor.evict(
            gang, effect.reason, effect.lost_gpu_s, effect.spared, lambda: outcomes.may_stay(core, gang)
        )


def _evict_pods(executor: Executor, action: actions.EvictPods) -> None:
    gang, some = action.gang, list(action.pods)
    match action.reason:
        case reason if action.surplus:
            executor.shrink(gang, some, reason)
        case effects.Eviction.NODE_REMOVED:
            executor.replace(gang, some)
        case effects.Eviction.STALE_SUBGROUP:
            executor.evict_subgroup(gang, action.detail, some)
        case effects.Eviction.DEVICE_FAILED:
            executor.replace_driverless(gang, some)
        case effects.Eviction.CLAIM_REPLACED:
            executor.replace_deviceless(gang, some, report_messages.claim_replaced(some))
        case _:
            executor.give_up(gang, some, action.detail, alone=True)


def _set_condition(executor: Executor, action: actions.SetCondition) -> None:
    detail = action.detail or step_messages.text(action.cause)
    match action.condition:
        case Condition.GATED:
            executor.mark_gated(action.pods)
        case Condition.NO_NODE | Condition.NO_NODES:
            executor.mark_unschedulable(action.pods, detail, alone=action.condition is Condition.NO_NODE)
        case Condition.HELD:
            for pod in action.pods:
                executor.keep_gated(pod, detail)
        case Condition.ASKED_AGAIN:
            for pod in action.pods:
                executor.ask_again(pod)
