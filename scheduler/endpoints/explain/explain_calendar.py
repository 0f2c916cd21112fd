"""The calendar of advance reservations, as far as the caller may see it."""

from scheduler.common.apiserver import readable_namespaces
from scheduler.controller.messages import calendar_states
from scheduler.endpoints.explain import answer_types, explain_gangs


def calendar(explainer: explain_gangs.Explain) -> answer_types.Calendar:
    """List all advance reservations by start time, masking the names of tenants that the caller may not see."""
    loop, shown = explainer.loop, explainer.tenants()
    lineages = {above for tenant in shown or () for above in loop.machine.lineage(tenant)}
    reservations = [
        answer_types.Reservation(
            name=each.name,
            phase=each.phase,
            start=each.start,
            end=each.end,
            tenant=each.tenant if shown is None or each.tenant in ("", *lineages) else readable_namespaces.ANOTHER,
            nodes=list(each.nodes),
            gpus=each.gpus,
            message=each.message,
        )
        for each in calendar_states.every(loop.machine, loop.clock())
    ]
    return answer_types.Calendar(by=explainer.by(), reservations=reservations)
