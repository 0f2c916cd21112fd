"""Shares out the limits of tenants among the gangs that request nodes, so that no node is added for quota that is taken.

Gangs that miss pods go first, and owners before borrowers. A request that has timed out goes behind the others: it may
be for nodes that never come, and must not use up its tenant's limit for ever.
"""

import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.controller.lifecycle import node_shortages
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import node_demand, request_quotas
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs


@dataclass(slots=True, eq=False)
class Allotments:
    """Shares out the limits again only when something has changed on which the result depends."""

    ctx: Context
    _inputs: object = None

    def update(self, now: float) -> list[TrackedGang]:
        """Set for how many pods each gang may request nodes, and return the limited gangs for which that has changed."""
        ctx, machine, limited, changed = self.ctx, self.ctx.machine, [], []
        for gang in ctx.registry.gangs.values():
            if gang.lacks_nodes_since is None and not _waits_for_quota(ctx, gang):
                continue
            if gang.scale_up.supply_when_paused is not None:
                gang.scale_up.allot(None, now)
            elif request_quotas.is_limited(ctx, gang):
                limited.append(gang)
            elif gang.lacks_nodes_since is not None:
                was_limited = gang.scale_up.allotted is not None
                changed += [gang] * (gang.scale_up.allot(math.inf, now) and was_limited)
        requests = [
            (gang.scale_up, gang.scale_up.timeouts, gang.lacks_nodes_since, gang.workload.gang) for gang in limited
        ]
        quotas_now = (
            machine.ledger.tree,
            dict(machine.ledger.used),
            set(machine.reservations.with_purpose(Purpose.QUOTA)),
        )
        before, self._inputs = self._inputs, (machine.decision_count, quotas_now, requests)
        return changed if before == self._inputs else changed + list(_share_out(ctx, limited, now))


def _share_out(ctx: Context, limited: list[TrackedGang], now: float) -> Iterator[TrackedGang]:
    ledger, refused = ctx.machine.ledger.what_if_copy(), set[queues.EquivalenceClass]()
    for gang in _in_turn(ctx, ledger, limited):
        entry = ctx.machine.queue.waiting.get(gang.key)
        has_turn = entry is None or entry.equivalence_class not in refused
        if has_turn and gang.lacks_nodes_since is None:
            _reconsider(ctx, gang, now)
        pods = request_quotas.charge(ctx, ledger, gang) if has_turn and gang.lacks_nodes_since is not None else 0
        if entry is not None and not pods:
            refused.add(entry.equivalence_class)
        if gang.lacks_nodes_since is not None and gang.scale_up.allot(pods, now):
            yield gang


def _waits_for_quota(ctx: Context, gang: TrackedGang) -> bool:
    entry = ctx.machine.queue.waiting.get(gang.key) if ctx.machine.ledger.tree.limited else None
    return entry is not None and entry.reported_reason in node_demand.OTHERS


def _reconsider(ctx: Context, gang: TrackedGang, now: float) -> None:
    """Let a gang request nodes if it has got quota. Of equal gangs, a scheduling pass reports that only for the first."""
    if refusal := ctx.machine.wait_reason(gang.key):
        node_shortages.note_refusal(ctx, gang, refusal, now)


def _in_turn(ctx: Context, ledger: quotas.Ledger, limited: list[TrackedGang]) -> Iterator[TrackedGang]:
    """Yield the gangs in their order. The caller charges `ledger` for each before it takes the next.

    A borrower lets the owners of other tenants pass, but not the smaller gangs of its own.
    """

    def order(gang: TrackedGang) -> tuple[int, bool, int, float, bool]:
        # The first replicas of a unit of serving have one position, and are of no use without each other.
        entry = ctx.machine.queue.find_deciding_entry(gang.key)
        firsts = [each.name for each in entry.joint.replicas] if entry and entry.joint else [gang.key]
        since_s = ctx.places.since_s(firsts[0] if gang.key in firsts else gang.key)
        return gang.scale_up.timeouts, not _misses_pods(gang), -_asked(gang).priority, since_s, gang.key not in firsts

    for _, peers in itertools.groupby(sorted(limited, key=order), key=lambda gang: gang.scale_up.timeouts):
        later, borrowing = [], set[str]()
        for gang in peers:
            asked = _asked(gang)
            if _misses_pods(gang) or (asked.tenant not in borrowing and ledger.can_start_without_borrowing(asked)):
                yield gang
            else:
                later.append(gang)
                borrowing.add(asked.tenant)
        yield from later


def _misses_pods(gang: TrackedGang) -> bool:
    return gang.placement is not None and request_quotas.count_running(gang) < _asked(gang).min_pods_to_start


def _asked(gang: TrackedGang) -> gangs.Gang:
    assert gang.workload.gang is not None
    return gang.workload.gang
