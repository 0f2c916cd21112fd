"""Copies the reason for a gang's wait into the PodScheduled condition of its pods, which is all that workflow engines show.

The condition keeps the reason SchedulingGated, so that no autoscaler reacts. `node_shortages` owns it once it asks for nodes.
"""

from collections.abc import Sequence

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.actions import Condition, SetCondition, Step, WakeAt
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.inputs.objects import pods

MOST_PODS = 64
"""How many waiting pods of one gang get the message. The writes for a large sweep would delay the starts of others."""

RENEW_S = 60.0
"""The minimum interval between two messages that have the same reason."""


def explain(gang: TrackedGang, waiting: Sequence[pods.Pod], now: float) -> Step[None]:
    """Write the gang's message to the waiting pods that lack it: the first at once, and later ones after a pause."""
    status, own = gang.status, [pod for pod in waiting[:MOST_PODS] if not pod.unbound]
    stale = [pod for pod in own if pod.gate_message != status.message]
    if not (stale and status.message):
        return
    is_news = status.about.reason is not status.explained_reason or any(
        pod.gate_message != status.explained for pod in stale
    )
    due = status.explained_at + (patience.BEHIND_S if is_news else RENEW_S)
    if now >= due:
        status.explained, status.explained_reason, status.explained_at = status.message, status.about.reason, now
        yield SetCondition(stale, Condition.WAITING, status.message)
    else:
        yield WakeAt(gang, due)
