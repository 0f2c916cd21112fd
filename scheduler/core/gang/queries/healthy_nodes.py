"""Steers a gang away from nodes that have a fault or were repaired lately. No gang waits because of this."""

from collections.abc import Callable, Collection, Sequence

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import soft_constraints
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.soft_constraints import RequestAndPlacement
from scheduler.core.gang.queries import replicas
from scheduler.core.model import gangs, health_signals
from scheduler.core.placement import placements

MAX_SEARCHES = 8
"""The maximum number of searches for a gang that cannot avoid all such nodes."""

BUSY_GPU_FRACTION = 0.75
"""From this share of GPUs in use on, repaired nodes will soon be needed, so small gangs take them before a large one has to."""

SHORT_RUN_S = 86_400.0
"""A gang that is known to run for longer is not sent to a repaired node."""

KUBELET_CONFIRMED_SIGNALS = (health_signals.UNHEALTHY_GPUS, health_signals.START_FAILED)

type Search = Callable[[gangs.Gang], placements.Placement | None]


def place_again_on_healthiest_nodes(
    state: state_views.StateView,
    placed: RequestAndPlacement,
    place: Callable[[gangs.Gang], Answer],
    kept_ranks: Collection[int] = (),
) -> RequestAndPlacement:
    """Return a placement like the given one on the healthiest nodes that have capacity. `kept_ranks` stay.

    The gang comes back with the avoided nodes excluded, so that weaker preferences do not undo the choice.
    """
    if not state.faults:
        return placed
    (gang, _), healthiest = placed, _find_healthiest_placement(state, placed, place, kept_ranks)
    if kept_ranks or not (gang.replica and gang.replica.spread):
        return healthiest
    # A service gives up surviving the loss of a node or zone only for faults that the kubelet confirms.
    confirmed = {node for signal in KUBELET_CONFIRMED_SIGNALS for node in state.faults.nodes_with_signal(signal)}
    _, placement = healthiest
    wider = (
        gangs.with_excluded_domains(gang, confirmed.difference(state.capacity.node_names_of(placement.grants))),
        placement,
    )
    search = state.placement_search_inputs.with_snapshot(state.capacity.free_capacity_for(gang))

    def score_redundancy(option: RequestAndPlacement) -> list[int]:
        request, answer = option
        return replicas.score_redundancy(
            state, replicas.improve_replica_placement(state, search, request, answer, place)
        )

    return max((healthiest, wider), key=score_redundancy)


def _find_healthiest_placement(
    state: state_views.StateView,
    placed: RequestAndPlacement,
    place: Callable[[gangs.Gang], Answer],
    kept_ranks: Collection[int],
) -> RequestAndPlacement:
    """Place a gang again away from failing nodes and, where that makes it no slower, from suspect and repaired ones."""
    fleet, (request, answer) = state.scoring.topology, placed

    def place_as_many_pods(gang: gangs.Gang) -> placements.Placement | None:
        other = place(gang)
        return other if isinstance(other, placements.Placement) and len(other.grants) == len(answer.grants) else None

    def place_no_slower(gang: gangs.Gang) -> placements.Placement | None:
        """Accept no slower placement: most such nodes do not fail, but a lower bandwidth costs for sure."""
        other, levels = place_as_many_pods(gang), fleet.tree.levels
        if other is None or other.choices != answer.choices or not other.has_links_as_good_as(answer):
            return None
        wanted = min(levels.index(answer.level), fleet.tree.level_index(gang.constraint.preferred) or 0)
        return other if levels.index(other.level) >= wanted else None

    def is_up(node: str) -> bool:
        return node in fleet.row and bool(state.snapshot.up[fleet.row[node]])

    request, answer = _place_avoiding_nodes(
        state, placed, sorted(filter(is_up, state.faults.faulty_nodes(fleet))), place_as_many_pods, kept_ranks
    )
    for signal in sorted(state.faults.widespread_signals(fleet)):
        # All or none: excluding as many as possible would leave the weaker preferences no choice.
        if other := place_no_slower(
            without := gangs.with_excluded_domains(request, filter(is_up, state.faults.nodes_with_signal(signal)))
        ):
            request, answer = without, other
    recent = state.faults.recent_repair_times(state.now)
    repaired = sorted(filter(is_up, recent), key=lambda node: (-recent[node], node))
    if repaired and not kept_ranks and _should_take_repaired_node(state, (request, answer)):
        free = [node for node in repaired if state.snapshot.gpu_free[fleet.row[node]].any()]
        for some in filter(None, (free[:1], free[1:])):
            if other := place_no_slower(confined := gangs.with_excluded_domains(request, fleet.row.keys() - some)):
                return confined, other
    return _place_avoiding_nodes(state, (request, answer), repaired, place_no_slower, kept_ranks)


def _should_take_repaired_node(state: state_views.StateView, placed: RequestAndPlacement) -> bool:
    """Return whether a gang should take a repaired node, in a busy cluster: it has little to lose, and no preferences."""
    gang, answer = placed
    is_long = gang.serves or (
        state.run_time_history.has_declared_time_or_own_history(gang)
        and state.run_time_history.run_time_for_queue_order_s(gang) > SHORT_RUN_S
    )
    if len(answer.nodes) > 1 or is_long:
        return False
    fleet = state.scoring.topology
    is_busy = state.snapshot.free_gpu_count <= (1 - BUSY_GPU_FRACTION) * int(fleet.gpus.sum())
    return is_busy and not any(
        soft_constraints.variants_without_non_preferred_nodes(gang, gang, state.placed_gangs, fleet)
    )


def _place_avoiding_nodes(
    state: state_views.StateView,
    placed: RequestAndPlacement,
    nodes: Sequence[str],
    search: Search,
    kept_ranks: Collection[int],
) -> RequestAndPlacement:
    """Exclude all of `nodes` if the gang fits without them, or else as many as possible, the first ones first."""

    def used(answer: placements.Placement) -> set[str]:
        return set(
            state.capacity.node_names_of([grant for rank, grant in enumerate(answer.grants) if rank not in kept_ranks])
        )

    gang, answer = placed
    without_all, in_use = gangs.with_excluded_domains(gang, nodes), used(answer)
    if other := answer if in_use.isdisjoint(nodes) else search(without_all):
        return without_all, other
    avoided, searches = list[str](), 0
    for node in nodes if len(nodes) > 1 else ():
        if node in in_use:
            searches += 1
            if searches > MAX_SEARCHES or not (other := search(gangs.with_excluded_domains(gang, (*avoided, node)))):
                continue
            answer, in_use = other, used(other)
        avoided.append(node)
    return gangs.with_excluded_domains(gang, avoided), answer
