"""Find the running gangs whose removal would let a waiting gang start now."""

from collections.abc import Callable

from scheduler.common.http import problems
from scheduler.explain import explain_gangs, explain_whatif, manifest
from scheduler.explain.console import console_types
from scheduler.messages import refusal_messages
from scheduler.placement import placements
from scheduler.placement.evictions import victim_search


def find_capacity(
    explainer: explain_gangs.Explain, namespace: str, kind: str, name: str
) -> Callable[[], console_types.Room]:
    """Return a callable that searches for the gangs to preempt so that the named waiting gang could start.

    It runs a what-if for that gang alone. Raises `NotFound` or `Ambiguous` unless exactly one gang matches.
    """
    tracked = explainer.find(namespace, kind, name)
    if tracked is None:
        raise problems.NotFound(f"{kind} {namespace}/{name}: no such gang is running or waiting")
    gang, machine = tracked.workload.gang, explainer.loop.machine
    by, key = explainer.by(), tracked.key
    if tracked.plan is not None or gang is None:
        why = "its devices are allocated" if tracked.plan is not None else "its requests are not known yet"
        return lambda: console_types.Room(by=by, gang=key, text=why, clearing=None)
    trial = explain_whatif.Trial(
        explainer,
        [manifest.ManifestGang(tracked.workload, {})],
        [],
        [],
        explainer.free_snapshot(),
        explainer.scoring(),
        [victim_search.Running(holding.gang, holding.placement.grants) for holding in machine.held],
        [],
    )
    by_own_limit = bool(machine.ledger.quotas) and machine.ledger.scope(gang).node == gang.tenant

    def job() -> console_types.Room:
        trial.search()
        [search], [refusal] = trial.searches, trial.refusals
        clearing = explain_whatif.clearing(search.clearing, gang, explainer, search.evicts) if search.clearing else None
        if refusal is not None and refusal.permanent:
            text = f"waiting does not help: {refusal_messages.text(refusal)}"
        elif refusal is not None and not by_own_limit:
            text = refusal_messages.text(refusal)
        elif refusal is not None:
            text = f"tenant {gang.tenant} has used up its quota; wait for one of its gangs to end, or raise the quota"
        elif isinstance(search.story.decision, placements.Placement):
            text = "it would fit now, but other gangs are ahead of it in the queue"
        elif clearing is not None:
            names = ", ".join(victim.gang for victim in clearing.gangs)
            text = f"{'Muster would preempt' if clearing.allowed else 'it would fit without'}: {names}"
        else:
            text = "no preemption would help; it needs more nodes, or different ones"
        return console_types.Room(by=by, gang=key, text=text, clearing=clearing)

    return job
