"""The calendar of advance reservations, as far as the caller may see it."""

from scheduler.common.apiserver import readable_namespaces
from scheduler.controller.messages import calendar_states
from scheduler.endpoints.explain import answer_types, explain_gangs


def calendar(explainer: explain_gangs.Explain) -> answer_types.Calendar:
    """List all advance reservations by start time, masking the names of other teams' tenants and Reservations."""
    loop, hidden = explainer.loop, explainer.hidden_names()
    reservations = [
        answer_types.Reservation(
            name="(hidden)" if ("Reservation", each.name) in hidden else each.name,
            phase=each.phase,
            start=each.start,
            end=each.end,
            tenant=readable_namespaces.ANOTHER if ("tenant", each.tenant) in hidden else each.tenant,
            nodes=list(each.nodes),
            gpus=each.gpus,
            message=each.message,
        )
        for each in calendar_states.every(loop.machine, loop.clock())
    ]
    return answer_types.Calendar(by=explainer.by(), reservations=reservations)
