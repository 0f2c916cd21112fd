"""Words the waits and the Events that holds, PriorityOverrides and QueueStops cause."""

from scheduler.controller.messages import wording
from scheduler.core.model import names
from scheduler.core.model.causes import Cause
from scheduler.core.model.queue_controls import PriorityOverride, QueueStop, Target


def _called(target: Target) -> str:
    return f"{target.kind} {target.namespace}/{target.name}"


def _scope(stop: QueueStop) -> str:
    return f"tenant {stop.tenant}" if stop.tenant else "the cluster"


def resume_command(stop: QueueStop) -> str:
    return f"kubectl muster resume {stop.tenant or '--cluster'}"


def stopped(stop: QueueStop) -> str:
    return f"new starts are stopped for {_scope(stop)}" + (f" ({stop.reason})" if stop.reason else "")


def resumed(stop: QueueStop) -> str:
    return f"the stop of new starts for {_scope(stop)} has ended"


def _release_command(target: Target) -> str:
    return f"kubectl muster release {target.kind.lower()}/{target.name} -n {target.namespace}"


def on_hold_message(target: Target) -> str:
    return f"{_called(target)} is on hold; to let it start, run {_release_command(target)}"


def put_on_hold(target: Target) -> str:
    """Return the Event of a hold, whose workload may be running."""
    effect = "which affects neither running pods nor a running service"
    return f"{_called(target)} was put on hold, {effect}; to end the hold, run {_release_command(target)}"


def released(target: Target) -> str:
    return f"{_called(target)} is no longer on hold"


def unread_hold(value: str) -> str:
    return f'annotation {names.HOLD} {value[:80]!r} has no effect: write "true", or remove it'


def overridden(override: PriorityOverride) -> str:
    return f"an administrator has given {_called(override.workload)} priority {override.priority}"


def restored(override: PriorityOverride) -> str:
    return f"{_called(override.workload)} has its own priority again"


def waits(cause: Cause, runs: bool) -> str:
    """Return the status of a withheld gang."""
    return ("its remaining pods are waiting, because " if runs else "") + wording.describe([cause])


wording.define(
    Held=on_hold_message,
    QueueStopped=lambda stop: f"{stopped(stop)}; an administrator can end that with {resume_command(stop)}",
)
