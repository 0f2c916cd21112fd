"""Keeps the queue position of a single-pod replica on that pod. It has no GangPlacement, and may be a replacement."""

import contextlib
from collections.abc import Container, Iterator

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience, queue_places
from scheduler.controller.lifecycle.context import Context
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, services


def changes(ctx: Context, service: services.Service) -> Iterator[tuple[pods.Pod, dict[str, str | None]]]:
    """Yield the annotations to write. A placed replica needs none if its age gives its position."""
    machine = ctx.machine
    for key, pod in _standalone(ctx, service):
        if pod.deleting or not (
            entry := machine.placed_gangs[key] if key in machine.placed_gangs else machine.queue.waiting.get(key)
        ):
            continue
        at_s = entry.submission_number / queue_places.MICROS
        text, written = timestamps.micro_timestamp(at_s), pod.annotations.get(names.QUEUED_AT)
        is_inherited = bool(pod.created) and at_s < timestamps.seconds(pod.created)
        if text != written and (written or is_inherited or not ctx.is_planned(pod)):
            yield pod, {names.QUEUED_AT: text}


def restore(ctx: Context, service: services.Service, now: float) -> None:
    """Give the replicas their recorded positions. No edit of a pod moves it ahead of its service's creation."""
    for key, pod in _standalone(ctx, service):
        if service.spec and (written := pod.annotations.get(names.QUEUED_AT)):
            with contextlib.suppress(ValueError):
                at_s = min(max(timestamps.seconds(written), service.spec.created), ctx.wall_clock() + 1)
                ctx.places.restore({key: (at_s, frozenset({pod.uid}), None)}, now + patience.OWNER_S)


def queued(service: services.Service, planned: Container[str]) -> Iterator[pods.Pod]:
    """Yield the replicas that an earlier leader has left waiting, so that it had no devices reserved for the service."""
    waiting = (each.members[0] for each in service.waiting_replicas(planned))
    return (pod for pod in waiting if pod.unbound or names.QUEUED_AT in pod.annotations)


def _standalone(ctx: Context, service: services.Service) -> Iterator[tuple[str, pods.Pod]]:
    for pod in (*(each.members[0] for each in service.replicas), *service.terminating) if service.spec else ():
        if (identity := ctx.gang_of(pod)) and identity.kind == identities.STANDALONE:
            yield identity.key, pod
