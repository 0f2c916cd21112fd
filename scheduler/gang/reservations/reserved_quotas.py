"""Quota that is kept for gangs that are due: no later gang uses it up unless it is expected to end in time.

In mode ``fifo`` every gang is due, and no gang of a tenant goes before an earlier one of the same tenant.
"""

import math
from collections.abc import Iterable, Iterator

from scheduler.gang import machine_state, queues, quotas


def of(state: machine_state.MachineState) -> dict[str, quotas.Kept]:
    """Return for which gangs quota has to be kept now, by name.

    For each tenant that is the first one that its quota holds back, and the first one before it that only lacks room.
    """
    due: dict[str, list[queues.Waiting]] = {}
    if not state.ledger.quotas:
        return {}
    for shape in state.queue.shapes.values():
        entry = shape.head()
        if entry is not None and is_due(state, entry):
            due.setdefault(entry.gang.tenant, []).append(entry)
    chosen = (entry for entries in due.values() for entry in _first(state, sorted(entries, key=lambda each: each.key)))
    return {entry.gang.name: _kept(state, entry) for entry in chosen}


def is_due(state: machine_state.MachineState, entry: queues.Waiting) -> bool:
    """Return whether a gang may be overtaken no more."""
    config = state.config
    if config.mode == "quick":
        return entry.key[1] <= state.now
    return config.mode == "fifo" or (config.patience_s > 0 and state.now - entry.since >= config.patience_s)


def _first(state: machine_state.MachineState, entries: Iterable[queues.Waiting]) -> Iterator[queues.Waiting]:
    """Yield those of a tenant's gangs for which quota is kept."""
    ledger, lacks_room = state.ledger, False
    for entry in entries:
        gang, shape = entry.gang, entry.shape
        if shape.least_milli < 0:
            shape.least_milli = ledger.least(gang)
        if state.config.mode == "fifo":
            refused = ledger.refusal(gang)
            if refused is None or not refused.permanent:
                yield entry
                return
        elif ledger.beyond_guarantee(gang, shape.least_milli):
            continue  # quota that other gangs leave would not help it
        elif not ledger.allows_more(gang.tenant, shape.least_milli):
            if ledger.reaches(gang):  # else other tenants use what is theirs
                yield entry
                return
        elif not lacks_room and shape.least_milli and _may_have_room(state, entry):
            lacks_room = True
            yield entry


def _may_have_room(state: machine_state.MachineState, entry: queues.Waiting) -> bool:
    """Return whether a gang starts when it has the quota: it was not refused since room appeared, or nodes are kept for it."""
    return not entry.shape.closed(state.snapshot.free_gpus) or _has_nodes(state, entry.gang.name)


def _has_nodes(state: machine_state.MachineState, name: str) -> bool:
    return state.drain is not None and state.drain.gang == name and bool(state.drain.nodes)


def _kept(state: machine_state.MachineState, entry: queues.Waiting) -> quotas.Kept:
    gang, before = entry.gang, state.kept_quotas.get(entry.gang.name)
    until = -math.inf
    if state.config.mode == "quick":
        if state.ledger.allows(gang):
            until = state.drain.until if state.drain is not None and _has_nodes(state, gang.name) else until
        else:
            until = before.until if before is not None and state.now < before.until else _free_at(state, entry)
    return quotas.Kept(gang, entry.key, until, state.ledger.exceeds_own(gang))


def _free_at(state: machine_state.MachineState, entry: queues.Waiting) -> float:
    """Return when enough gangs are expected to have ended, of its tenant and of those that borrow."""
    gang, trial = entry.gang, state.ledger.copy()
    counted = [(holding, holding.counted()) for holding in state.held]
    ends = [
        (state.expected_end(holding), holding.decision, own)
        for holding, own in counted
        if own.tenant == gang.tenant or trial.borrows(own.tenant)
    ]
    for end, _, own in sorted(ends, key=lambda other: other[:2]):
        trial.charge(own, -1)
        if trial.allows(gang):
            return end
    return -math.inf
