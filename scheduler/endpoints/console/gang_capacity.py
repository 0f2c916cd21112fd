"""Find the running gangs whose removal would let a waiting gang start now."""

from collections.abc import Callable

from scheduler.common.http import problems
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.messages import wording
from scheduler.core.gang.diagnosis import blockers
from scheduler.endpoints.console import console_types
from scheduler.endpoints.explain import explain_gangs, explain_whatif


def find_capacity(
    explainer: explain_gangs.Explain, namespace: str, kind: str, name: str
) -> Callable[[], console_types.Room]:
    """Return a callable that searches for the blockers of the named waiting gang.

    Raises `NotFound` or `Ambiguous` unless exactly one gang matches.
    """
    tracked = explainer.find(namespace, kind, name)
    if tracked is None:
        raise problems.NotFound(f"{kind} {namespace}/{name}: no such gang is running or waiting")
    gang, machine = tracked.workload.gang, explainer.loop.machine
    by, key = explainer.by(), tracked.key
    if tracked.plan is not None or gang is None:
        why = "its devices are allocated" if tracked.plan is not None else "its requests are not known yet"
        return lambda: console_types.Room(by=by, gang=key, text=why, clearing=None)
    if tracked.state is tracked_gangs.State.REJECTED:
        why = f"waiting does not help: {tracked.status.message}"
        return lambda: console_types.Room(by=by, gang=key, text=why, clearing=None)
    if tracked.withheld is not None:
        why = f"nothing that is running, because {wording.describe([tracked.withheld])}"
        return lambda: console_types.Room(by=by, gang=key, text=why, clearing=None)
    if key in machine.queue.waiting and machine.queue.find_deciding_entry(key) is None:  # Its unit lacks another role.
        why = tracked.status.about.cause
        return lambda: console_types.Room(by=by, gang=key, text=why, clearing=None)
    state, entry = machine.copy(explainer.loop.clock()), machine.queue.find_deciding_entry(key)
    asked, refusal = entry.gang if entry else gang, explainer.refusal(tracked)

    def job() -> console_types.Room:
        found = explain_whatif.as_victims(state, blockers.find_blockers_for_rejection(state, asked, refusal))
        clearing = explain_whatif.clearing(found, asked, explainer, evicts=False) if found else None
        if clearing is not None:
            text = f"it would fit without: {', '.join(victim.gang for victim in clearing.gangs)}"
        elif blockers.FitCheck(state, asked).find_placement_if_gangs_ended(()):
            text = "no running gang has to end for it"
        else:
            text = "the end of running gangs would not help; it needs more nodes, or different ones"
        return console_types.Room(by=by, gang=key, text=text, clearing=clearing)

    return job
