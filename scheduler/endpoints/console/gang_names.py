"""Spells a gang's workload as the tables of the queue do, such as "job/train", so that the console has one name for it."""

from scheduler.endpoints.explain import explain_gangs, recorded_gangs
from scheduler.endpoints.explain.queue import listings
from scheduler.inputs.workloads import identities


def spelled(explainer: explain_gangs.Explain, key: str) -> str:
    """Return the name of a gang that runs, waits or has ended."""
    if tracked := explainer.loop.tracked.get(key):
        kind, name = listings.owner(tracked.workload)
    elif explainer.past.has_ended(key):
        kind, name = listings.owner(explainer.past.ended_gang(key))
    else:
        kind, name = inferred_owner(key)
    return f"{kind.lower()}/{name}"


def inferred_owner(key: str) -> tuple[str, str]:
    """Return the kind and name of the workload of a gang of which only the key is known."""
    identity = recorded_gangs.identity(key)
    has_object = identity.kind not in ("Gang", identities.ANNOTATED)
    return (identity.kind, identity.owner) if has_object else ("GangPlacement", identity.name)
