"""Makes the reports that need a diagnosis from the decision machine, or that also go to Kueue or to the observer."""

from dataclasses import dataclass, field

from scheduler.claims import needs
from scheduler.cluster import shared_claims
from scheduler.gang.diagnosis import diagnoses
from scheduler.lifecycle import context, cooldowns, tracked_gangs
from scheduler.lifecycle.holds import stale_gangs
from scheduler.lifecycle.views import faulty_pods
from scheduler.lifecycle.views.eviction import retry_limits
from scheduler.messages import (
    cause_finders,
    gang_messages,
    health_messages,
    overdue_messages,
    refusal_messages,
    reservation_answer,
    scale_up_messages,
    waits,
    wording,
)
from scheduler.model import reasons
from scheduler.service.loop import executors
from scheduler.snapshot import snapshots
from scheduler.writer import gang_reports, report_channels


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

    def report_ungated(self, gang: tracked_gangs.TrackedGang) -> None:
        """Report that all pods of the gang were ungated. No Event is recorded if the gang has only shrunk."""
        gang.set_message("")
        self.executor.observer.written(gang)
        if gang.promised:
            self.executor.reword(gang.promised, gang_messages.promised(gang))
        self.reports.report_planned(gang)

    def report_failed(self, gang: tracked_gangs.TrackedGang, problem: str) -> None:
        """Report that the gang's plan could not be written, and was rolled back or left pods gated."""
        self.executor.observer.failed(gang, problem)
        stands = gang.state is tracked_gangs.State.WRITING
        self.reports.publish(gang, report_channels.NOT_UNGATED if stands else report_channels.ROLLED_BACK, problem)

    def report_stopped(self, gang: tracked_gangs.TrackedGang, text: str) -> None:
        if stop := self.ctx.stopped.get(gang.key, gang.workload.owner.uid):
            self.executor.evictions.report_stopped(gang, stop.reason, text)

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
        refusal = diagnoses.why(self.ctx.machine, gang.key)
        if refusal is not None:
            self.reports.report_waiting(gang, refusal, self.beside(gang, refusal))

    def beside(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> str:
        """Return a message suffix with the causes, other than `refusal`, that keep the gang waiting, and its faults."""
        causes = cause_finders.find(self._circumstances(gang, refusal), cause_finders.WAITING)
        unhealthy = faulty_pods.report(self.ctx, gang) if gang.plan else None
        fault = f"; {health_messages.unhealthy(self.ctx, unhealthy)}" if unhealthy else ""
        stalled = scale_up_messages.stalled(gang.scale_up, refusal, self.epoch_s)
        return wording.suffix(causes) + stalled + self._unseen_topology(gang) + fault

    def _unseen_topology(self, gang: tracked_gangs.TrackedGang) -> str:
        return scale_up_messages.unseen_topology(gang.scale_up, gang.workload.gang, self.ctx.cache.admission.autoscaler)

    def _circumstances(self, gang: tracked_gangs.TrackedGang, refusal: reasons.Rejection) -> waits.Wait:
        is_short = gang.plan is not None and gang.count_ranked(gang.workload) < gang.workload.needed
        return waits.Wait(
            cache=self.ctx.cache,
            machine=self.ctx.machine,
            compiled=self.ctx.compiled,
            objects=self.ctx.view.objects,
            workload=gang.workload,
            refusal=refusal,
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
            overdue=lambda asked: overdue_messages.in_the_way(self.ctx.overdue, asked, self.ctx.compiled.topology),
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
        return gang is not None and bool(gang.reserver) and gang.plan is None and key in self.ctx.machine.held

    def report_rejected(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang can't start on the present nodes, in its status and to Kueue's admission check."""
        left_out = "" if rejection.reason is reasons.Reason.QUOTA else gang_messages.unread(self.ctx.compiled)
        rejection = shared_claims.restated(rejection, [each.pod for each in gang.workload.members], self.ctx.cache)
        advice = wording.suffix(cause_finders.find(self._circumstances(gang, rejection), cause_finders.REJECTED))
        self._publish_rejected(gang, rejection, left_out + advice)
        text = refusal_messages.text(rejection) + advice
        self.answer(gang, reservation_answer.Wait(text))  # it may fit after the cluster changes

    def _publish_rejected(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection, advice: str) -> None:
        stalled = scale_up_messages.stalled(gang.scale_up, rejection, self.epoch_s)
        autoscaler, about = self.ctx.cache.admission.autoscaler, tracked_gangs.MessageFacts(rejection)
        unseen = self._unseen_topology(gang)
        if not gang.scale_up.expected:
            self.reports.report_rejected(gang, rejection, advice + stalled)
        elif stalled:
            # During a pause, advice would be about the nodes that the autoscaler has rightly removed.
            text = refusal_messages.message(rejection) + ("" if gang.scale_up.held else advice) + stalled
            text += gang_messages.remedy(rejection, gang)
            self.reports.publish(gang, report_channels.SCALE_UP_STALLED, text + unseen, about)
        else:
            text = scale_up_messages.waiting(gang.scale_up, rejection, autoscaler) + ("" if autoscaler else advice)
            self.reports.publish(gang, report_channels.WAITS_FOR_NODES, text + unseen, about)

    def report_waiting(self, gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection) -> None:
        """Report why a gang must wait, in its status and to Kueue's admission check."""
        beside = self.beside(gang, rejection)
        if not gang.left:
            self.reports.report_waiting(gang, rejection, beside)
        self.answer(gang, reservation_answer.Wait(refusal_messages.text(rejection) + beside, soon=rejection.ends_soon))

    def answer(self, gang: tracked_gangs.TrackedGang, answer: reservation_answer.Answer) -> None:
        """Queue a refusal for the gang's Kueue admission check, or update the message of a check that has already passed."""
        if gang.reserver:
            self.refuse(gang.key, answer)
        elif gang.promised and gang.key not in self.ctx.machine.held:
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
