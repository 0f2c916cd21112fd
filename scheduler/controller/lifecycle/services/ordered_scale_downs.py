"""Announces the replicas that a StatefulSet is about to delete. By default it deletes one only when the last is gone."""

from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import events
from scheduler.inputs.workloads import replacements, services

MOST = 64
"""How many replicas are announced at a time. The later ones cannot end before a wait for them does."""


def announce(ctx: Context, ended: TrackedGang) -> Step[None]:
    """Send the decision machine the replicas that will follow one that was scaled away."""
    pod = next(iter(ended.pods), ended.last_pod)
    own = (
        services.service_membership_of_pod(pod)
        if pod is not None and replacements.is_scaled_away(pod, ctx.objects)
        else None
    )
    if own is None:
        return
    members = (member for replica in ctx.cache.services[own.service].replicas for member in replica.members)
    unwanted = [each for each in members if replacements.is_scaled_away(each, ctx.objects)]
    unwanted.sort(key=lambda each: (len(each.name), each.name), reverse=True)  # The highest ordinal goes first.
    if keys := {key for each in unwanted[:MOST] if (key := ctx.cache.plans.holders.get(each.uid))}:
        yield Decide(events.EndsExpected(tuple(sorted(keys))))
