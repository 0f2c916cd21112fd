"""Carries out the actions that the steps of the life cycle yield. Nothing here decides."""

import functools
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import assert_never

from scheduler.controller.lifecycle import actions, outcomes, unplanned_pods
from scheduler.controller.lifecycle.actions import Condition, Task
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.controller.messages import notice_messages, overdue_messages, step_messages
from scheduler.controller.messages.eviction_messages import EvictionFacts
from scheduler.controller.writer.kubernetes_events import Reason
from scheduler.controller.writer.pod_reports import PodReports
from scheduler.core.gang import effects, events
from scheduler.inputs.workloads import plans
from scheduler.programs.service.loop import budget_updates, report_topics, reporters
from scheduler.programs.service.loop.executors import Executor


@dataclass(slots=True, eq=False)
class Interpreter:
    """Carries out the actions that reconciling a gang yields, such as API writes, evictions, reports and timers."""

    ctx: Context
    executor: Executor
    reporter: reporters.Reporter
    budgets: budget_updates.BudgetUpdates
    decide: Callable[[events.Event, float], None]
    count_foreign_usage: Callable[[float], None]

    def perform(self, action: actions.Action, now: float) -> None:
        """Carry out one action. Writes to the API are only started."""
        executor, registry = self.executor, self.ctx.registry
        match action:
            case actions.WakeAt(gang, at):
                if isinstance(gang, TrackedGang):
                    registry.look_at(gang, at)
                else:
                    registry.look_for(gang, at)
            case actions.Do(task, gang):
                self._do(task, gang, now)
            case actions.Decide(event, why):
                if why:
                    assert isinstance(event, events.BindFailed | events.EvictionRequested)
                    event = replace(event, detail=step_messages.text(why))
                self.decide(event, now)
            case Report():
                report_topics.deliver_report(self.reporter, action)
            case actions.Requeue(gang, when_bound):
                if not (when_bound and self.ctx.cache.gangs.defer_until_bound(gang.key)):
                    registry.look_again(gang)
            case actions.Postpone(gang, until):
                registry.postpone(gang, until)
            case actions.Write(gang, plan, before):
                overdue = functools.partial(overdue_messages.describe, self.ctx.overdue, plan.identity.namespace)
                executor.write(gang, plan, before, overdue)
            case actions.IndexPlan(key, plan):
                executor.remember(plan, key)
            case actions.UnindexPlan(plan, staying):
                executor.forget(plan)
                self.recount(plan.identity.namespace, [pod for pod in plan.pods if pod.uid not in staying])
            case actions.CountForeignUsage():
                self.count_foreign_usage(now)
            case actions.EvictGang(gang, effect):
                self._evict_gang(gang, effect)
            case actions.EvictPods(gang, some, reason, surplus=True):
                lacks_retries = retry_limits.against_replacement(self.ctx, some) is not None
                executor.evictions.shrink(gang, some, reason, action.by, lacks_retries)
            case actions.EvictPods(gang, some, reason, detail):
                executor.evictions.evict_pods(gang, some, reason, detail, action.by)
            case actions.EvictUntracked(some, reason):
                executor.evictions.evict_untracked(some, reason)
            case actions.RemoveLost(tracked, some, reason):
                executor.evictions.remove_lost(tracked, some, reason)
            case actions.Notify():
                self._notify(action)
            case actions.GiveUp(cause, only):
                detail = report_topics.format_report(self.ctx, cause)
                self.perform(actions.request_eviction(cause.gang, effects.Eviction.NOT_BOUND, detail, only), now)
            case actions.Ungate():
                self._ungate(action, now)
            case actions.SetAside():
                self._set_aside(action, now)
            case actions.Bind(pod, node):
                executor.bind(pod, node)
            case actions.SelectNode(pod, claim):
                executor.select_node(pod, claim)
            case actions.Unplan(pod):
                executor.unplan(pod)
            case actions.AnnotateTerms(pod, terms):
                executor.update_terms(pod, terms)
            case actions.Annotate(pod, annotations):
                executor.pod_reports.annotate(pod, annotations)
            case actions.SetCondition():
                _set_condition(executor.pod_reports, action)
            case _:
                assert_never(action)

    def _set_aside(self, action: actions.SetAside, now: float) -> None:
        for pod, node in action.nodes:
            self.ctx.cache.plans.reserve_node(pod.uid, node)
            self.ctx.cache.pending.requeue_pod(pod)
        self.count_foreign_usage(now)

    def _ungate(self, action: actions.Ungate, now: float) -> None:
        if not action.pod.binds_directly:
            self.executor.let_go(action.pod, action.avoided, action.required, action.expected)
            return
        for each in unplanned_pods.bind(self.ctx, action, self.executor.failed_nodes, now):
            self.perform(each, now)

    def _do(self, task: Task, gang: TrackedGang, now: float) -> None:
        executor = self.executor
        match task:
            case Task.MARK_COMPLETE:
                if not gang.workload.evicted:  # a reservation is for the pods that replace these
                    executor.arrived(gang)
                executor.observer.completed(gang)
            case Task.SYNC_BUDGETS:
                self.budgets.update_gang(gang, now)
            case Task.SYNC_NOTICE:
                self._sync_notice(gang)
            case Task.START_TRACKING:
                executor.observer.met(gang)
            case Task.STOP_TRACKING:
                executor.observer.ended(gang.key, [*filter(None, map(self.ctx.cache.pod_of, gang.ranked))])
            case Task.CANCEL_WRITE:
                executor.stop_waiting(gang)
            case Task.DRY_RUN:
                assert gang.placement is not None
                executor.dry_run(
                    gang, [self.ctx.compiled.topology.nodes[each.node].name for each in gang.placement.grants]
                )
            case Task.RESUME_WRITE:
                assert gang.plan is not None
                executor.go_on(gang, gang.plan)
            case Task.FREE_CLAIMS:
                assert gang.plan is not None
                executor.free_unreserved(gang.plan)
            case Task.ABANDON_PLAN:
                executor.abandon(gang)
            case Task.RESUME_EVICTION:
                executor.evictions.resume(gang)
            case Task.RESTORE_RECORD:
                executor.reports.record_again(gang)
            case Task.DROP_ANSWER:
                self.reporter.drop_answer(gang.key)
            case Task.DELETE_RECORD:
                executor.finished(gang)
            case _:
                assert_never(task)

    def recount(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> None:
        """Mark planned pods and their claims for re-evaluation in the next update of usage outside Muster's plans."""
        entries = list(planned)
        for pod in plan_members.pods_of(self.ctx.cache, namespace, entries):
            self.ctx.cache.pending.requeue_pod(pod)
        for claim in plan_members.claims_of(self.ctx.cache, namespace, entries):
            self.ctx.cache.pending.requeue_claim(claim)

    def _notify(self, action: actions.Notify) -> None:
        if isinstance(action.effect, effects.Notice):
            self.executor.evictions.report_notice(action.gang, action.effect)
        else:
            self.executor.reports.record(action.gang, Reason.NOTICE_WITHDRAWN, notice_messages.WITHDRAWN)
        self._sync_notice(action.gang)

    def _sync_notice(self, gang: TrackedGang) -> None:
        """Update the pods that an eviction would delete. Those that are being evicted keep their notice."""
        ctx = self.ctx
        if ctx.leads:
            notice = ctx.machine.notices.given.get(gang.key)
            every = (
                retry_limits.victims(ctx, gang, notice.reason)
                if notice
                else plan_members.evicted_with(ctx.cache, gang.workload)
            )
            running = (pod for pod in every if pod.node and not (pod.deleting or pod.uid in ctx.victims))
            self.executor.notices.show(running, notice, self.reporter.epoch_s)

    def _evict_gang(self, gang: TrackedGang, effect: effects.Evict) -> None:
        """Delete the pods of a gang. Only a victim of another gang is spared when its nodes are no longer needed."""
        evictions, reason = self.executor.evictions, effect.reason
        victims, stopped = (
            retry_limits.victims(self.ctx, gang, reason),
            bool(self.ctx.stopped.get(gang.key, gang.workload.owner.uid)),
        )
        moved = self.ctx.placed_gang(gang) if reason is effects.Eviction.MOVED else None
        nodes = self.ctx.machine.capacity.node_names_of(moved.placement.grants) if moved else ()
        facts = EvictionFacts(
            gang,
            reason,
            victims,
            effect.detail,
            effect.lost_gpu_s,
            stopped,
            by=effect.by,
            new_nodes=nodes,
            may_fail=retry_limits.against_replacement(self.ctx, victims) is not None,
        )
        revocable = reason.rule.preempts and not effect.requested
        evictions.evict_gang(facts, lambda: revocable and outcomes.may_stay(self.ctx, gang, effect.by))


def _set_condition(reports: PodReports, action: actions.SetCondition) -> None:
    detail = action.detail or step_messages.text(action.cause)
    match action.condition:
        case Condition.GATED:
            reports.mark_gated(action.pods, detail)
        case Condition.NO_NODE | Condition.NO_NODES | Condition.NO_FAST_NODE:
            alone, fits = action.condition is Condition.NO_NODE, action.condition is Condition.NO_FAST_NODE
            reports.mark_unschedulable(action.pods, detail, alone=alone, hints=action.hints, fits=fits)
        case Condition.WAITING:
            reports.explain_wait(action.pods, detail)
        case Condition.HELD:
            for pod in action.pods:
                reports.keep_gated(pod, detail)
        case Condition.UNSCHEDULABLE | Condition.REFUSED:
            for pod in action.pods:
                reports.report_unbound(pod, detail, needs_node=action.condition is Condition.UNSCHEDULABLE)
        case Condition.ASKED_AGAIN:
            for pod in action.pods:
                reports.ask_again(pod)
