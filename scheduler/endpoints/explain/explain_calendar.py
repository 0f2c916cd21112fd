"""The calendar of advance reservations, as far as the caller may see it."""

from scheduler.controller.messages import calendar_states
from scheduler.endpoints.explain import answer_types, explain_gangs


def calendar(explainer: explain_gangs.Explain) -> answer_types.Calendar:
    """List all advance reservations by start time, masking the names of other teams' tenants and Reservations."""
    loop, caller = explainer.loop, explainer.caller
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
        for each in calendar_states.every(loop.machine, loop.clock(), caller)
    ]
    return answer_types.Calendar(by=explainer.by(), reservations=reservations)
