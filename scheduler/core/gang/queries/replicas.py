"""Where the other replicas of a service or pool run, and which placement a new one prefers because of them."""

from scheduler.core.gang import state_views
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import placements, searches


def improve_replica_placement(
    state: state_views.StateView,
    search: searches.PlacementSearch,
    gang: gangs.Gang,
    placement: placements.Placement,
    place: pool_replicas.Placer,
) -> placements.Placement:
    """Return a placement that meets more of a replica's or notebook's preferences than `placement`, or else that one."""
    replica, packs = gang.replica, _should_avoid_idle_nodes(state, gang)

    def packed(own: gangs.Gang) -> placements.Placement | reasons.Rejection:
        found = place(own)
        if packs and isinstance(found, placements.Placement):
            return pool_replicas.place_again_on_partly_used_node(search, own, found, place)
        return found

    if replica and replica.service and (vacated := state.disruptions.vacated.get(replica.service)):
        away = gangs.with_excluded_domains(gang, vacated)
        if isinstance(elsewhere := place(away), placements.Placement):
            gang, placement = away, elsewhere
    placement = pool_replicas.place_again_on_partly_used_node(search, gang, placement, place) if packs else placement
    if (
        replica is None
        or not (replica.pool or replica.spread or replica.image_nodes)
        or is_follower_of_placed_leader(state, gang)
    ):
        return placement
    past = state.past_replicas.recent_locations_of(replica, state.now) if replica.pool or replica.spread else ()
    if gang.name in state.placed_gangs:  # Its pods were recreated under the same names.
        past = (
            *pool_replicas.nodes_and_gpus_of_replica(state.placed_gangs[gang.name], state.scoring.topology, state.now),
            *past,
        )
    return pool_replicas.improve_replica_placement(
        search, gang, placement, pool_replicas.ModelLocations(list_peer_replicas(state, gang), past, state.now), packed
    )


def _should_avoid_idle_nodes(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a long-lived pod should prefer a partly used node to an idle one.

    Only the ``opportunity-cost`` rule needs this: it scores nodes by today's mix of pods, which such a pod may
    outlast. A service does. Where nodes are guaranteed to tenants, so does what may be a notebook, which nobody
    can move.
    """
    stays = gang.serves or (state.ledger.quotas and not (gang.movable and gang.preemptible))
    return bool(stays) and state.scoring.with_policy_of_gang(gang).policy.spec.pods.rule == "opportunity-cost"


def score_redundancy(state: state_views.StateView, placement: placements.Placement) -> list[int]:
    """Score which failures a replica's service survives with it at `placement`. Other gangs score the same anywhere."""
    others = list_peer_replicas(state, placement.gang) if placement.gang.replica else []
    return pool_replicas.redundancy_after_rollout_and_now(state.scoring.topology.tree, placement, others)


def would_rollout_waste_idle_node(state: state_views.StateView, placement: placements.Placement) -> bool:
    """Return whether a new replica of a rollout would use part of an idle node, or fill one while a larger gang waits."""
    gang, free = placement.gang, state.snapshot
    own = gang.replica
    if own is None or not any(free.free_mask[row] == free.topology.all_gpus[row] for row in placement.nodes):
        return False
    others = (each.replica for each in list_peer_replicas(state, gang))
    related = (each for each in others if each.lineage_or_service == own.lineage_or_service)
    rolls = any((each.service, each.revision) != (own.service, own.revision) for each in related)
    is_small = gang.gpus < int(free.topology.gpus[placement.nodes[0]])
    return rolls and (
        is_small or any(each.count and each.whole_gpus > gang.gpus for each in state.queue.request_groups.values())
    )


def is_follower_of_placed_leader(state: state_views.StateView, gang: gangs.Gang) -> bool:
    """Return whether a gang has the later pods of a replica whose leader is placed, and so is no further replica."""
    return any(name in state.placed_gangs for name in gang.parents)


def list_gangs_of_service(state: state_views.StateView, service: gangs.ServiceName) -> list[gangs.Gang]:
    """Return a service's gangs that have devices, including those that Muster did not place."""
    every = (
        *(each.gang for each in state.placed_gangs),
        *(each.gang for each in state.gang_history.untracked_gangs.values()),
    )
    return [each for each in every if each.replica and each.replica.service == service]


def list_peer_replicas(state: state_views.StateView, gang: gangs.Gang) -> list[pool_replicas.Peer]:
    """Return the other replicas of a gang's pool or service, including those that Muster did not place."""
    assert gang.replica is not None
    family = gang.replica.pool_or_service_name

    def is_peer(other: gangs.Gang) -> bool:
        same = other.replica is not None and other.replica.pool_or_service_name == family
        return same and other.name != gang.name and not is_follower_of_placed_leader(state, other)

    found = [(each.gang, each.placement.nodes) for each in state.placed_gangs if is_peer(each.gang)]
    for hidden in state.gang_history.untracked_gangs.values():
        if is_peer(hidden.gang):
            found.append((hidden.gang, tuple(grant.node for grant in state.foreign.grants_charged_to(hidden.holders))))
    return [pool_replicas.Peer(other.replica, nodes) for other, nodes in found if other.replica and nodes]
