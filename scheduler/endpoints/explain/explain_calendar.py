"""The calendar of advance reservations, as far as the caller may see it."""

from collections.abc import Mapping
from dataclasses import replace

from scheduler.controller.messages import calendar_states, wording
from scheduler.core.gang.parts.reserved_capacity import CalendarEntry
from scheduler.core.model.causes import Cause
from scheduler.endpoints.explain import answer_types, callers, explain_gangs


def calendar(explainer: explain_gangs.Explain) -> answer_types.Calendar:
    """List all advance reservations by start time, masking the names of other teams' tenants and Reservations."""
    loop, caller = explainer.loop, explainer.caller
    entries = loop.machine.calendar.entries
    shown = (
        replace(each, refusal=each.refusal and _for_caller(each.refusal, entries, caller)) for each in entries.values()
    )
    states = (calendar_states.of(loop.machine, each, loop.clock(), name_of=caller.gang) for each in shown)
    reservations = [
        answer_types.Reservation(
            name=each.name if caller.tenant(each.tenant) == each.tenant else "(hidden)",
            phase=each.phase,
            start=each.start,
            end=each.end,
            tenant=str(caller.tenant(each.tenant)),
            nodes=list(each.nodes),
            gpus=each.gpus,
            message=each.message,
        )
        for each in sorted(states, key=lambda each: each.start)
    ]
    return answer_types.Calendar(by=explainer.by(), reservations=reservations)


def _for_caller(refusal: Cause, entries: Mapping[str, CalendarEntry], caller: callers.Caller) -> Cause:
    """Hide the Reservations of other tenants in a refusal, since administrators name them after the team or its job."""
    facts = dict(caller.cause(refusal).facts)
    known = (
        name in entries and caller.tenant(tenant := entries[name].wanted.tenant) == tenant
        for name in facts.get("reservations", ())
    )
    if caller.is_restricted and not all(known):
        facts["reservations"] = (wording.Hidden("another Reservation"),)
    return replace(refusal, facts=tuple(facts.items()))
