"""Follows a gang from the loss of a node until it works again, and keeps it at the front of the queue meanwhile."""

import math
from collections.abc import Iterable, Iterator, Mapping

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import patience, recoveries
from scheduler.controller.lifecycle.actions import Decide, Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import expected_gangs
from scheduler.core.gang import events
from scheduler.inputs.workloads import operators, replacements
from scheduler.inputs.workloads.observed_gangs import Identity, ObservedGang

RESERVED_S = 300.0
"""How long a node that has returned stays reserved for its gang, which may be waiting for the rest of a rack."""


def restore(ctx: Context, stored: Mapping[str, tuple[str, Iterable[str], Iterable[str]]]) -> None:
    """Continue the recoveries of an earlier leader, given each gang's owner, lost nodes and planned nodes.

    A GangPlacement is not written when a node fails, so a node of its plan may be lost too.
    """
    for key, (owner, lost, planned) in stored.items() if ctx.lost.after_s else ():
        unavailable_nodes = (
            node for node in planned if node in ctx.lost.silent or ("", node) not in ctx.cache.store["nodes"]
        )
        if nodes := tuple(sorted({*lost, *unavailable_nodes})):
            ctx.recoveries.by_key[key] = recoveries.Recovery(owner, nodes, nodes)


def identify(ctx: Context, identity: Identity, seen: ObservedGang | None = None) -> None:
    """Note which workload a recovery belongs to, and which gang that will recreate. It may have no pods now."""
    own = ctx.recoveries.by_key.get(identity.key)
    if own is None or own.identity is not None:
        return
    own.identity = identity
    if operators.of(identity).has_templates:
        recreated = seen if seen and seen.gang else expected_gangs.of_templates(ctx, identity)
        own.expected = recreated.gang if recreated else None


def step(ctx: Context, now: float) -> Step[None]:
    """Begin and end recoveries, and update them in the decision machine."""
    known = ctx.recoveries.by_key
    for gang, node in _on_silent_nodes(ctx) if ctx.lost.after_s else ():
        if node not in ctx.recoveries.nodes_of(gang.key) and not works(ctx, gang):
            own = known.setdefault(gang.key, recoveries.Recovery(recoveries.owner_of(gang.workload)))
            own.nodes, own.awaited = tuple(sorted({*own.nodes, node})), tuple(sorted({*own.awaited, node}))
            yield WakeAt(gang, now)
    for key in list(known):
        yield from _update(ctx, key, _is_over(ctx, key, now))
    ctx.recoveries.next_due = now + patience.RENEW_S if known else math.inf


def prepare_submission(ctx: Context, workload: ObservedGang, now: float) -> Step[bool]:
    """Return whether a gang that is about to be queued is recovering, and if so give it its position back."""
    key, is_recovering = workload.identity.key, _keep_position(ctx, workload, now)
    if key in ctx.recoveries.by_key:
        yield from _update(ctx, key, is_over=not is_recovering)
    return is_recovering


def _update(ctx: Context, key: str, is_over: bool) -> Step[None]:
    own = ctx.recoveries.by_key.pop(key) if is_over else ctx.recoveries.by_key[key]
    own.awaited = tuple(node for node in own.awaited if _is_awaited(ctx, node))
    event = events.RecoveryChanged(key) if is_over else events.RecoveryChanged(key, own.awaited, own.expected)
    if ctx.machine.recoveries.get(key, events.RecoveryChanged(key)) != event:
        yield Decide(event)


def _keep_position(ctx: Context, workload: ObservedGang, now: float) -> bool:
    """Return whether a gang is recovering. If so, remember what it would lose with its pods, or restore that."""
    own, key = ctx.recoveries.of(workload), workload.identity.key
    if own is None:
        return False
    identify(ctx, workload.identity, workload)
    own.forget_at = math.inf
    if own.queued_s < math.inf and not ctx.machine.is_tracking_gang(key):
        ctx.places.keep_or_backdate(key, own.queued_s, now, now + patience.OWNER_S)
    own.queued_s = min(own.queued_s, ctx.places.since_s(key))
    return True


def works(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether enough pods of a gang are on nodes that still report, so that it makes progress."""
    placed = ctx.placed_gang(gang)
    if placed is None or gang.plan is None:
        return False
    alive = (
        pod for pod in map(ctx.cache.pod_of, gang.ranked) if pod and not (pod.is_finished_or_abandoned or pod.deleting)
    )
    count = sum(pod.node not in ctx.lost.silent and ctx.cache.live.node(pod.node) is not None for pod in alive)
    if asked := gang.workload.gang:
        return count >= asked.min_pods_to_keep_running
    return count >= placed.gang.min_pods_to_keep_running and not gang.workload.missing


def _on_silent_nodes(ctx: Context) -> Iterator[tuple[TrackedGang, str]]:
    rows = ctx.machine.scoring.topology.row
    for node in sorted(ctx.lost.silent & rows.keys()) if ctx.lost.silent else ():
        for placed in ctx.machine.placed_gangs.on_node(rows[node]):
            gang = ctx.registry.gangs.get(placed.gang.name)
            if gang is not None and gang.plan is not None:
                yield gang, node


def _is_over(ctx: Context, key: str, now: float) -> bool:
    own, gang = ctx.recoveries.by_key[key], ctx.registry.gangs.get(key)
    if gang is None:  # Its controller may be backing off, or Kueue has yet to retry its admission check.
        own.forget_at = math.inf if key in ctx.declines else min(own.forget_at, now + patience.OWNER_S)
        return now >= own.forget_at or (own.identity is not None and _has_ended(ctx, own.identity))
    return works(ctx, gang) or not _keep_position(ctx, gang.workload, now)


def _has_ended(ctx: Context, identity: Identity) -> bool:
    """A suspended job has not ended: that is how Kueue evicts it."""
    is_suspended = operators.of(identity).is_owner_suspended(identity, ctx.objects)
    return replacements.is_unwanted(identity, ctx.objects) and not is_suspended


def _is_awaited(ctx: Context, name: str) -> bool:
    """Return whether a lost node has yet to become usable, or has only just returned."""
    if (node := ctx.cache.live.node(name)) is None:
        return False
    is_recent = bool(node.ready_since) and ctx.wall_clock() < timestamps.seconds(node.ready_since) + RESERVED_S
    return is_recent or name in ctx.compiled.closed
