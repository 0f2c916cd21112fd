"""Makes the reports that need a diagnosis from the decision machine, or that also go to Kueue or to the observer."""

import functools
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from scheduler.controller.lifecycle import context, cooldowns, tracked_gangs
from scheduler.controller.lifecycle.holds import stale_gangs
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.messages import (
    audiences,
    cause_finders,
    control_messages,
    gang_messages,
    overdue_messages,
    reservation_answer,
    scale_up_messages,
    tracked_causes,
    unit_messages,
    wait_summaries,
    waits,
)
from scheduler.controller.writer import gang_reports, report_channels
from scheduler.core.gang import effects
from scheduler.core.gang.diagnosis import diagnoses, verdicts
from scheduler.core.gang.preemption import eviction_offers
from scheduler.core.model import reasons
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import needs
from scheduler.inputs.cluster import shared_claims
from scheduler.inputs.workloads import observed_gangs
from scheduler.programs.service.loop import executors


@dataclass(slots=True, eq=False)
class Reporter:
    """Explains the state of gangs to users and to Kueue's admission check.

    Attributes
    ----------
    epoch_s : float
        The Unix time at which the loop's clock was 0.
    answers : dict of gang key to Answer
        The refusals to send to Kueue's admission check at the end of the iteration.
    idle : dict of gang key to tuple of Grant
        The grants that gangs hold for missing pods, as of the last `update_idle`.
    """

    ctx: context.Context
    executor: executors.Executor
    reports: gang_reports.GangReports
    epoch_s: float
    answers: dict[str, reservation_answer.Answer] = field(default_factory=dict, init=False)
    idle: dict[str, tuple[snapshots.Grant, ...]] = field(default_factory=dict, init=False)
    _verdicts: verdicts.VerdictCache = field(default_factory=verdicts.VerdictCache, init=False)

    def _verdict(self, workload: observed_gangs.ObservedGang, refusal: reasons.Rejection) -> verdicts.Verdict:
        """Return what users are told about a gang that the decision machine has refused."""
        entry = self.ctx.machine.queue.waiting.get(refusal.gang)
        if (asked := entry.gang if entry else workload.gang) is None:
            return verdicts.Verdict(refusal)
        return self._verdicts.get_or_compute_verdict(
            self.ctx.machine, asked, refusal, bool(self.ctx.cache.admission.autoscaler)
        )

    def as_reported(self, decisions: Iterable[effects.Effect]) -> list[effects.Effect]:
        """Return the decisions of an event with the reasons that users are told, for history, traces and metrics."""
        machine, autoscaled = self.ctx.machine, bool(self.ctx.cache.admission.autoscaler)
        self._verdicts.clear_if_outdated(machine)
        return [self._verdicts.reword_quota_rejection_in_effect(machine, each, autoscaled) for each in decisions]

    def report_ungated(self, gang: tracked_gangs.TrackedGang) -> None:
        """Report that all pods of the gang were ungated. No Event is recorded if the gang has only shrunk."""
        gang.set_message("")
        self.executor.observer.written(gang)
        if gang.promised:
            self.executor.reword(gang.promised, gang_messages.promised(gang))
        self.reports.report_planned(gang, self.ctx.machine.scoring.topology)

    def report_failed(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """Report that the gang's plan could not be written, and was rolled back or left pods gated."""
        self.executor.observer.failed(gang, problem)
        stands = gang.state is tracked_gangs.State.WRITING
        self.reports.publish(gang, report_channels.NOT_UNGATED if stands else report_channels.ROLLED_BACK, problem)

    def report_stopped(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        if stop := self.ctx.stopped.get(gang.key, gang.workload.owner.uid):
            self.executor.evictions.report_stopped(gang, stop.reason, text)

    def report_withheld(self, gang: tracked_gangs.TrackedGang) -> None:
        """Report a hold or a stop. Kueue is told to retry, so that it can give the quota to others."""
        assert gang.withheld is not None
        text = control_messages.waits(gang.withheld, runs=gang.plan is not None)
        self.reports.publish(gang, report_channels.WITHHELD[gang.withheld.reason], text)
        if gang.plan is None:
            self.answer(gang, reservation_answer.Wait(text))

    def report_invalid(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        """Report that the gang's spec is invalid, and reject its admission check."""
        unsuited = isinstance(error := gang.workload.error, needs.RequestError) and error.unsuited
        self.reports.report_problem(gang, text + (gang_messages.unread(self.ctx.compiled) if unsuited else ""))
        if gang.reserver:
            self.answer(gang, reservation_answer.Reject(text))

    def report_unpublished(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        """Report that no node publishes the gang's devices yet, in its status and to its admission check."""
        self.reports.report_unpublished(gang, text)
        if gang.reserver:
            self.answer(gang, reservation_answer.Wait(gang.status.message))

    def report_conflict(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        """Report that other claims hold the gang's devices, and wake the loop to count them."""
        self.ctx.cache.pending.wake.set()
        self.reports.report_conflict(gang, text)

    def report_why(self, gang: tracked_gangs.TrackedGang) -> None:
        """Diagnose and report why a gang waits, if it does."""
        refusal = diagnoses.diagnose_why_gang_waits(self.ctx.machine, gang.key)
        if refusal is not None:
            self.reports.report_waiting(gang, self.summary(gang, refusal))

    def summary(
        self,
        gang: tracked_gangs.TrackedGang,
        refusal: reasons.Rejection,
        offer: eviction_offers.EvictionOffer | None = None,
    ) -> wait_summaries.Summary:
        """Find all causes that keep the gang waiting, and summarize them."""
        refusal = unit_messages.explain_lacking_roles(self.ctx, gang, refusal, self._own_wait)
        wait, audience = self._circumstances(gang, refusal), self.audience(gang)
        if refusal.message_argument_of_cause("UnitLacksRoles", "roles"):  # Its own request has not been tried.
            return wait_summaries.summarize(wait, (), audience)
        found = (
            *([tracked_causes.offered(offer, audience)] if offer else []),
            *gang.status.avoided,
            *cause_finders.run_cause_finders(wait, cause_finders.WAITING_GANG_FINDERS),
            *tracked_causes.find(self.ctx, gang, wait),
        )
        return wait_summaries.summarize(wait, found, audience)

    def _own_wait(self, gang: tracked_gangs.TrackedGang) -> tuple[str, str]:
        """Return the cause and the remedy of a gang's wait. The status of a queued gang may be about to change."""
        if (refusal := diagnoses.diagnose_why_gang_waits(self.ctx.machine, gang.key)) is None:
            return gang.status.about.cause, gang.status.about.remedy
        summary = self.summary(gang, refusal)
        return summary.cause, summary.remedy

    def shown(self, key: str) -> object:
        """Return the facts in a gang's status apart from the gang's own name, for comparison with other gangs."""
        gang = self.ctx.registry.gangs.get(key)
        if gang is None or (about := gang.status.about).refusal is None:
            return key
        return replace(about.refusal, gang=""), about.found

    def audience(self, gang: tracked_gangs.TrackedGang) -> audiences.Audience:
        """Return those who can read the messages about a gang."""
        return audiences.Audience.of(gang.workload, self.ctx.cache, self.ctx.machine, self._workload)

    def _workload(self, key: str) -> observed_gangs.ObservedGang | None:
        gang = self.ctx.registry.gangs.get(key)
        return gang.workload if gang else None

    def _circumstances(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> waits.Wait:
        is_short = gang.plan is not None and gang.count_ranked(gang.workload) < gang.workload.needed
        workload = gang.workload
        if joint := unit_messages.find_joint_workload(self.ctx, refusal):
            workload, refusal = joint, replace(refusal, gang=joint.identity.key)
            if refusal.permanent and joint.gang:
                refusal = diagnoses.refine_permanent_rejection(self.ctx.machine, joint.gang, refusal)
        verdict = self._verdict(workload, refusal)
        return waits.Wait(
            cache=self.ctx.cache,
            machine=self.ctx.machine,
            compiled=self.ctx.compiled,
            objects=self.ctx.view.objects,
            workload=workload,
            refusal=verdict.refusal,
            remedies=verdict.remedies,
            further=verdict.further,
            loans=verdict.loans,
            planned=gang.plan is not None,
            for_kueue=bool(gang.reserver),
            avoids_nodes=bool(gang.status.avoided),
            companions=self.ctx.view.companions(gang.workload),
            budgets=stale_gangs.budgets_against_restart(self.ctx, gang, gang.workload),
            retry_limit=retry_limits.against_move(self.ctx, gang) if is_short else None,
            reserved_until={key: at for key, at in self.executor.kept_until.items() if self.keeps_for_kueue(key)},
            idle=self.idle,
            cooldown_end=self._cooldown_end,
            epoch_s=self.epoch_s,
            overdue=lambda asked: overdue_messages.describe_blocking_pods(
                self.ctx.overdue, gang.workload.identity.namespace, asked, self.ctx.compiled.topology
            ),
        )

    def update_idle(self) -> bool:
        """Recompute the devices that gangs keep reserved for missing pods, and return whether they changed."""
        before, lacking = self.idle, filter(None, map(self.ctx.registry.gangs.get, self.reports.lacking))
        self.idle = {gang.key: grants for gang in lacking if (grants := gang.idle(self.ctx.running(gang)))}
        self.reports.keep_lacking(self.idle)
        return self.idle != before

    def _cooldown_end(self, key: str) -> float:
        gang = self.ctx.registry.gangs.get(key)
        return 0.0 if gang is None else cooldowns.ends_at(gang.workload)

    def keeps_for_kueue(self, key: str) -> bool:
        """Return whether the gang holds a Kueue reservation and has no plan yet."""
        gang = self.ctx.registry.gangs.get(key)
        return gang is not None and bool(gang.reserver) and gang.plan is None and key in self.ctx.machine.placed_gangs

    def report_rejected(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang can't start on the present nodes, in its status and to Kueue's admission check."""
        rejection = shared_claims.restated(rejection, [each.pod for each in gang.workload.members], self.ctx.cache)
        wait, scale_up, autoscaler = (
            self._circumstances(gang, rejection),
            gang.scale_up,
            self.ctx.cache.admission.autoscaler,
        )
        advice, own = (
            cause_finders.run_cause_finders(wait, cause_finders.REJECTED_GANG_FINDERS),
            tuple(tracked_causes.find(self.ctx, gang, wait)),
        )
        audience = self.audience(gang)
        summary = wait_summaries.summarize(wait, advice + own, audience)
        self.answer(gang, reservation_answer.Wait(summary.text))  # it may fit after the cluster changes
        if not scale_up.expected:
            self.reports.report_rejected(gang, summary)
            return
        if any(cause.reason == "ScaleUpStalled" for cause in own):
            channel = report_channels.SCALE_UP_STALLED
            if (
                scale_up.supply_when_paused
            ):  # During a pause, advice would be about the nodes that the autoscaler has rightly removed.
                summary = wait_summaries.summarize(wait, own, audience)
        else:
            channel = report_channels.WAITS_FOR_NODES
            outlook = functools.partial(scale_up_messages.waiting, scale_up, autoscaler=autoscaler)
            summary = wait_summaries.summarize(wait, own if autoscaler else advice + own, audience, outlook)
        about = tracked_gangs.MessageFacts(
            rejection, further=summary.further, cause=summary.cause, remedy=summary.remedy
        )
        self.reports.publish(gang, channel, summary.message, about)

    def report_waiting(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang must wait, in its status and to Kueue's admission check."""
        summary = self.summary(gang, rejection)
        if not gang.left:
            self.reports.report_waiting(gang, summary)
        self.answer(gang, reservation_answer.Wait(summary.text, soon=rejection.is_capacity_free_soon))

    def answer(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> None:
        """Queue a refusal for the gang's Kueue admission check, or update the message of a check that has already passed."""
        if gang.reserver:
            self.refuse(gang.key, answer)
        elif gang.promised and gang.key not in self.ctx.machine.placed_gangs:
            self.executor.reword(gang.promised, reservation_answer.NOTHING_KEPT)

    def refuse(self, key: str, answer: reservation_answer.Answer) -> None:
        """Queue a refusal for a gang's admission check, in place of any earlier one."""
        self.answers[key] = answer

    def drop_answer(self, key: str) -> None:
        """Discard the refusal that was queued for a gang's Kueue admission check."""
        self.answers.pop(key, None)

    def take_answers(self) -> dict[str, reservation_answer.Answer]:
        """Return the refusals for Kueue's admission checks that were queued since the last call."""
        answers, self.answers = self.answers, {}
        return answers
