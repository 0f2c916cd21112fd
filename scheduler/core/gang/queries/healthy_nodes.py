"""Steers a gang away from nodes that have a fault or were repaired lately. No gang waits because of this."""

from collections.abc import Callable, Collection, Sequence

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import soft_constraints
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.soft_constraints import Placed
from scheduler.core.gang.queries import replicas
from scheduler.core.model import gangs, health_signals
from scheduler.core.placement import placements

SEARCHES = 8
"""The maximum number of searches for a gang that cannot avoid all such nodes."""

BUSY = 0.75
"""From this share of GPUs in use on, repaired nodes will soon be needed, so small gangs take them before a large one has to."""

SHORT_S = 86_400.0
"""A gang that is known to run for longer is not sent to a repaired node."""

CONFIRMED = (health_signals.UNHEALTHY_GPUS, health_signals.START_FAILED)

Search = Callable[[gangs.Gang], placements.Placement | None]


def preferred(
    state: state_views.StateView, placed: Placed, place: Callable[[gangs.Gang], Answer], kept: Collection[int] = ()
) -> Placed:
    """Move the pods of a placement, except the ranks in `kept`, to the healthiest nodes that have capacity.

    The gang comes back with the avoided nodes excluded, so that weaker preferences do not undo the choice.
    """
    if not state.faults:
        return placed
    (gang, _), healthiest = placed, _healthiest(state, placed, place, kept)
    if kept or not (gang.replica and gang.replica.spread):
        return healthiest
    # A service gives up surviving the loss of a node or zone only for faults that the kubelet confirms.
    confirmed = {node for signal in CONFIRMED for node in state.faults.nodes_with(signal)}
    _, placement = healthiest
    wider = gangs.closed_to(gang, confirmed.difference(state.capacity.nodes_of(placement.grants))), placement
    search = state.search.on(state.capacity.open_to(gang))

    def score_redundancy(option: Placed) -> list[int]:
        request, answer = option
        return replicas.redundancy(state, replicas.preferred(state, search, request, answer, place))

    return max((healthiest, wider), key=score_redundancy)


def _healthiest(
    state: state_views.StateView, placed: Placed, place: Callable[[gangs.Gang], Answer], kept: Collection[int]
) -> Placed:
    """Place a gang again away from failing nodes and, where that makes it no slower, from suspect and repaired ones."""
    fleet, (request, answer) = state.scoring.topology, placed

    def as_many(gang: gangs.Gang) -> placements.Placement | None:
        other = place(gang)
        return other if isinstance(other, placements.Placement) and len(other.grants) == len(answer.grants) else None

    def as_good(gang: gangs.Gang) -> placements.Placement | None:
        """Accept no slower placement: most such nodes do not fail, but a lower bandwidth costs for sure."""
        other, levels = as_many(gang), fleet.tree.levels
        if other is None or other.choices != answer.choices or not other.is_as_well_linked(answer):
            return None
        wanted = min(levels.index(answer.level), fleet.tree.level_index(gang.constraint.preferred) or 0)
        return other if levels.index(other.level) >= wanted else None

    def is_up(node: str) -> bool:
        return node in fleet.row and bool(state.snapshot.up[fleet.row[node]])

    request, answer = _avoiding(state, placed, sorted(filter(is_up, state.faults.failing(fleet))), as_many, kept)
    for signal in sorted(state.faults.widespread(fleet)):
        # All or none: excluding as many as possible would leave the weaker preferences no choice.
        if other := as_good(without := gangs.closed_to(request, filter(is_up, state.faults.nodes_with(signal)))):
            request, answer = without, other
    recent = state.faults.recent(state.now)
    repaired = sorted(filter(is_up, recent), key=lambda node: (-recent[node], node))
    if repaired and not kept and _goes_first(state, (request, answer)):
        free = [node for node in repaired if state.snapshot.gpu_free[fleet.row[node]].any()]
        for some in filter(None, (free[:1], free[1:])):
            if other := as_good(confined := gangs.closed_to(request, fleet.row.keys() - some)):
                return confined, other
    return _avoiding(state, (request, answer), repaired, as_good, kept)


def _goes_first(state: state_views.StateView, placed: Placed) -> bool:
    """Return whether a gang should take a repaired node, in a busy cluster: it has little to lose, and no preferences."""
    gang, answer = placed
    is_long = gang.serves or (state.runs.knows_itself(gang) and state.runs.own_s(gang) > SHORT_S)
    if len(answer.nodes) > 1 or is_long:
        return False
    fleet = state.scoring.topology
    is_busy = state.snapshot.free_gpus <= (1 - BUSY) * int(fleet.gpus.sum())
    return is_busy and not any(soft_constraints.avoiding(gang, gang, state.held, fleet))


def _avoiding(
    state: state_views.StateView, placed: Placed, nodes: Sequence[str], search: Search, kept: Collection[int]
) -> Placed:
    """Exclude all of `nodes` if the gang fits without them, or else as many as possible, the first ones first."""

    def used(answer: placements.Placement) -> set[str]:
        return set(state.capacity.nodes_of([grant for rank, grant in enumerate(answer.grants) if rank not in kept]))

    gang, answer = placed
    without_all, in_use = gangs.closed_to(gang, nodes), used(answer)
    if other := answer if in_use.isdisjoint(nodes) else search(without_all):
        return without_all, other
    avoided, searches = list[str](), 0
    for node in nodes if len(nodes) > 1 else ():
        if node in in_use:
            searches += 1
            if searches > SEARCHES or not (other := search(gangs.closed_to(gang, (*avoided, node)))):
                continue
            answer, in_use = other, used(other)
        avoided.append(node)
    return gangs.closed_to(gang, avoided), answer
