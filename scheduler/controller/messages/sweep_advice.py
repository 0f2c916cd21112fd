"""Explains to the jobs of a sweep why a job that was submitted after them goes first."""

from collections.abc import Iterator

from scheduler.controller.messages import waits, wording
from scheduler.core.gang.parts import sweeps
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import exclusions
from scheduler.core.model.causes import Cause

wording.define(BehindLaterJob="{gang} goes first, because this job is one of many waiting jobs with similar names")


def behind_later_job(wait: waits.Wait) -> Iterator[Cause]:
    """Name the job that a gang is waiting behind, if that job has an early deadline because of the gang's own sweep."""
    machine, entry = wait.machine, wait.machine.queue.waiting.get(wait.refusal.gang)
    if entry is None or not machine.queue.sweeps.is_part_of_large_sweep(entry.gang):
        return
    own, reserved = (
        entry.gang,
        exclusions.find_exclusions(machine, entry.gang, entry.key).reservations_with_purpose(Purpose.STARVING),
    )
    behind = (
        wait.refusal.message_argument_of_cause("Behind", "gang"),
        wait.refusal.message_argument_of_cause("BehindQuota", "gang"),
    )
    for other in filter(None, map(machine.queue.waiting.get, (*behind, *(each.owner.name for each in reserved)))):
        gang = other.gang
        competes = gang.priority == own.priority and (gang.tenant == own.tenant or not machine.ledger.quotas)
        is_early = machine.deadline_delay_percent(gang) < sweeps.USUAL_PERCENT
        if (
            competes
            and is_early
            and other.submission_number > entry.submission_number
            and gang.template != own.template
        ):
            yield Cause.from_facts("BehindLaterJob", gang=gang.name)
            return
