"""Places leader pods whose follower pods are created only after the leaders have nodes.

A leader's domain needs capacity for its followers, so the gang is placed as if they existed. Only the leaders get
devices. The followers arrive later as a separate gang that is pinned to their leader's domain.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import label_values
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement import bandwidths, placements, scorings, searches, slowdowns
from scheduler.core.placement.feasibility import domain_capacity, refusals, role_pools
from scheduler.core.placement.packing import role_choice
from scheduler.core.snapshot import node_masks, snapshots, topologies


def add_all_future_followers(gang: gangs.Gang, fleet: topologies.Topology) -> gangs.Gang:
    """Return `gang` extended by all its future follower pods. An elastic gang is returned unchanged.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    return (
        gang
        if gang.min_pods_to_start < gang.size
        else _add_later_stage_roles(add_colocated_followers(gang, fleet), fleet)
    )


def add_colocated_followers(gang: gangs.Gang, fleet: topologies.Topology) -> gangs.Gang:
    """Return `gang` extended by only the future follower pods that must share a domain with their leader.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if gang.min_pods_to_start < gang.size or not any(_has_colocated_followers(role, fleet) for role in gang.roles):
        return gang
    if any(role.followers and role.followers.asks for role in gang.roles):
        return _add_followers_with_different_request(gang, fleet) if gang.size == 1 else gang
    for role in (role for role in gang.roles if _has_colocated_followers(role, fleet)):
        gang = _add_followers_of_role(gang, role, fleet)
    return gang


def with_followers_running_state(gang: gangs.Gang, running_gangs: Iterable[gangs.Gang]) -> gangs.Gang:
    """Return a gang of leader pods, marked with whether its followers are among `running_gangs`.

    Running followers are charged to the quota already. The workers of a service end with their leader, but those of a
    Job may outlive it.
    """
    for role in () if gang.serves else gang.roles:
        if role.followers and role.followers.level:
            are_running = any(other.is_follower_of(gang.name) for other in running_gangs)
            return (
                gang if are_running == role.followers.are_running else _with_followers_running_flag(gang, are_running)
            )
    return gang


def _with_followers_running_flag(gang: gangs.Gang, are_running: bool) -> gangs.Gang:
    every = ((role, role.followers and replace(role.followers, are_running=are_running)) for role in gang.roles)
    return replace(gang, roles=tuple(replace(role, followers=followers) for role, followers in every))


def find_permanent_rejection(gang: gangs.Gang, fleet: topologies.Topology) -> reasons.Rejection | None:
    """Return a permanent rejection if a gang and its followers can never fit on their nodes, else None.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if gang.later_stage_roles and gang.constraint.required:
        refused = refusals.find_permanent_rejection(fleet, add_all_future_followers(gang, fleet))
        return refused and refused.with_causes_prepended(Cause("LaterStages"))
    whole = add_colocated_followers(gang, fleet) if len(gang.roles) > 1 else gang
    refused = None if whole is gang else role_pools.find_permanent_rejection(fleet, whole)
    return refused and refused.with_causes_prepended(Cause("Followers"))


def pin_leaders_to_fitting_domains(
    free: snapshots.Snapshot,
    gang: gangs.Gang,
    running_grants: Mapping[int, snapshots.Grant],
    previous_grants: Sequence[snapshots.Grant],
    score: scorings.Scoring,
    tiers: bandwidths.Tiers,
) -> gangs.Gang | reasons.Rejection:
    """Assign each leader pod to a domain with capacity for its followers, or return a rejection if there is none.

    Followers are pods that a controller creates only after their leader pod is placed. `free` must count the devices of
    existing followers as free. `running_grants` covers the running leaders. `previous_grants` covers all leaders, whose
    domains the replacements reuse if possible. A gang without followers is returned unchanged.
    """
    fleet = score.topology
    new = [rank for rank in range(gang.size) if rank not in running_grants]
    if not new or add_colocated_followers(gang, fleet) is gang:
        return gang
    part, search = (
        _build_gang_of_missing_leaders(gang, new, running_grants, fleet),
        searches.PlacementSearch(free, score, tiers),
    )
    grants = [previous_grants[rank] for rank in new] if len(previous_grants) == gang.size else []
    again = (
        label_values.place_under_label_rules(
            search, add_colocated_followers(_pin_leaders_to_granted_domains(part, grants, fleet), fleet)
        )
        if grants
        else None
    )
    if not isinstance(again, placements.Placement):
        answer = label_values.place_under_label_rules(search, add_colocated_followers(part, fleet))
        if isinstance(answer, reasons.Rejection):
            return answer
        grants = [*remove_followers_from_placement(part, answer, score, tiers).grants]
    every = {**running_grants, **dict(zip(new, grants, strict=True))}
    return _pin_leaders_to_granted_domains(gang, [every[rank] for rank in range(gang.size)], fleet)


def _build_gang_of_missing_leaders(
    gang: gangs.Gang,
    missing_ranks: Sequence[int],
    running_grants: Mapping[int, snapshots.Grant],
    fleet: topologies.Topology,
) -> gangs.Gang:
    """Return a gang of only the leaders in `missing_ranks`, excluded from the domains of the leaders in `running_grants`."""
    counts = Counter(role.name for rank, role, _ in gang.pods_in_rank_order() if rank in missing_ranks)
    roles = tuple(replace(role, count=counts[role.name], places=()) for role in gang.roles if counts[role.name])
    part = replace(gang, roles=roles, min_member=0) if running_grants else gang
    apart: list[tuple[str, Sequence[str]]] = [(rule.level, rule.roles) for rule in gang.roles_apart]
    apart += ((rule.label, rule.roles) for rule in gang.label_rules if rule.kind == "apart")
    for role in gang.roles:
        nodes = [
            running_grants[rank].node
            for rank, own, _ in gang.pods_in_rank_order()
            if own is role and rank in running_grants
        ]
        avoiding = {(level, name) for level, pair in apart if role.name in pair for name in pair if name != role.name}
        for level, name in avoiding | ({(role.followers.level, role.name)} if role.followers else set()):
            part = gangs.with_excluded_domains(
                part, node_masks.enclosing_domains_or_label_peers(fleet, level, nodes), name
            )
    return part


def _pin_leaders_to_granted_domains(
    gang: gangs.Gang, grants: Sequence[snapshots.Grant], fleet: topologies.Topology
) -> gangs.Gang:
    """Return `gang` with each leader pod confined to the domain of its allocated node, in which its followers must run.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    roles, rules, first = [], set(gang.label_rules), 0
    for role in gang.roles:
        own = grants[first : first + role.count]
        first += role.count
        domains = tuple(
            domain for grant in own if (domain := _domain_shared_with_followers(role, grant, fleet)) is not None
        )
        if role.followers and _has_colocated_followers(role, fleet) and len(domains) == role.count and not role.places:
            if node_masks.is_label_but_not_level(fleet, role.followers.level):
                rules.add(gangs.LabelRule(role.followers.level, "segments", (role.name,), values=domains))
            else:
                role = replace(role, places=gangs.run_length_encode_domains(domains))
        roles.append(role)
    return replace(gang, roles=tuple(roles), label_rules=tuple(sorted(rules)))


def _domain_shared_with_followers(role: gangs.Role, grant: snapshots.Grant, fleet: topologies.Topology) -> str | None:
    """Return a grant's domain at the level that a role's leaders share with their followers, or None if there is none."""
    return node_masks.domain_or_label_value_of_node(fleet, role.followers.level, grant.node) if role.followers else None


def _add_followers_with_different_request(gang: gangs.Gang, fleet: topologies.Topology) -> gangs.Gang:
    """Extend a single-leader gang by a role for followers whose request differs from the leader's, in the same domain.

    Followers are pods that a controller creates only after their leader pod is placed. They are left out if the cluster
    could never hold them, because their request is only a prediction.
    """
    [leader] = gang.roles
    followers = leader.followers
    assert followers is not None and followers.asks is not None
    asks = replace(followers.asks, nodes=leader.request.nodes)
    later = gangs.Role(f"after {leader.name}", followers.count, asks)
    leader = replace(leader, followers=replace(followers, count=0))
    if leader.places:
        places = (replace(leader.places[0], count=followers.count),)
        return replace(gang, roles=(leader, replace(later, places=places)), min_member=0)
    whole = replace(gang, roles=(leader, later), min_member=0)
    if node_masks.is_label_but_not_level(fleet, followers.level):
        rule = gangs.LabelRule(followers.level, "together", (leader.name, later.name))
        whole = replace(whole, label_rules=(*gang.label_rules, rule))
    else:
        shared = gangs.TopologyConstraint(followers.level, together=leader.name)
        whole = replace(whole, roles=tuple(replace(role, constraint=shared) for role in whole.roles))
    return gang if refusals.find_permanent_rejection(fleet, whole) else whole


def _add_later_stage_roles(gang: gangs.Gang, fleet: topologies.Topology) -> gangs.Gang:
    """Return `gang` extended by the roles of its later stages, whose pods are created after it is placed.

    It is returned unchanged if it is confined to a domain (`within`), or if it has no required topology level
    and the cluster could never hold all stages together (see `gangs.Followers`).
    """
    later = gang.later_stage_roles or tuple(
        gangs.Role(f"after {role.name}", role.followers.count, role.request)
        for role in gang.roles
        if role.followers is not None and not role.followers.level
    )
    if not later or gang.within:  # The domain was assigned to this stage only.
        return gang
    whole = add_roles_exempt_from_spread(gangs.with_later_stage_roles(gang, ()), later)
    if gang.constraint.required:
        return whole
    return (
        gang
        if refusals.find_permanent_rejection(fleet, whole) or role_pools.find_permanent_rejection(fleet, whole)
        else whole
    )


def add_roles_exempt_from_spread(gang: gangs.Gang, added_roles: tuple[gangs.Role, ...]) -> gangs.Gang:
    """Return `gang` with `added_roles`, to which its spread rules do not apply."""
    own = tuple(role.name for role in gang.roles)
    balances = tuple(replace(rule, for_roles=rule.for_roles or own) for rule in gang.balances)
    return replace(gang, roles=gang.roles + added_roles, min_member=0, balances=balances)


def remove_followers_from_placement(
    gang: gangs.Gang, placement: placements.Placement, score: scorings.Scoring, tiers: bandwidths.Tiers
) -> placements.Placement:
    """Remove the follower pods from a placement, leaving the placement of `gang` itself.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    if len(placement.grants) <= gang.size:
        return placement if placement.gang is gang else replace(placement, gang=gang)
    ranks = [rank for rank, own in enumerate(original_rank_of_each_pod(gang, placement.gang)) if own >= 0]
    grants = [placement.grants[rank] for rank in ranks]
    fleet, nodes = score.topology, [grant.node for grant in grants]
    domain = domain_capacity.smallest_common_domain(fleet.tree, min(nodes), max(nodes))
    return replace(
        placement,
        gang=gang,
        grants=tuple(grants),
        domain=fleet.tree.names[domain],
        level=fleet.tree.levels[int(fleet.tree.level[domain])],
        bandwidth_mb_s=role_choice.predict_bandwidth_of_grants(fleet, grants, score.with_policy_of_gang(gang), tiers),
        choices=tuple(placement.choices[rank] for rank in ranks) if placement.choices else (),
        links_assumed=bandwidths.uses_assumed_gpu_links(fleet, grants),
        crossing=slowdowns.crossing_slowdown_of_gang(score, gang, grants),
    )


def original_rank_of_each_pod(gang: gangs.Gang, with_followers: gangs.Gang) -> tuple[int, ...]:
    """For each pod of the gang `with_followers`, return its rank in `gang`, or -1 if the pod is a follower.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    ranks: list[int] = []
    for role, larger in zip(gang.roles, with_followers.roles, strict=False):
        first, size = sum(rank >= 0 for rank in ranks), larger.count // role.count
        ranks += [first + index // size if index % size == 0 else -1 for index in range(larger.count)]
    return (*ranks, *[-1] * (with_followers.size - len(ranks)))


def leader_and_follower_grants_by_rank(
    gang: gangs.Gang,
    gang_with_followers: gangs.Gang,
    leader_grants: Sequence[snapshots.Grant],
    follower_grants: Sequence[snapshots.Grant],
    fleet: topologies.Topology,
) -> dict[int, snapshots.Grant]:
    """Map the ranks of `gang_with_followers` to the grants that already exist.

    Followers are pods that a controller creates only after their leader pod is placed. Leaders get their
    `leader_grants`. Followers get those of the `follower_grants` that lie in their leader's domain.
    """
    by_rank, left, role, domain = {}, list(follower_grants), gang.roles[0], None
    roles = [role for _, role, _ in gang.pods_in_rank_order()]
    for rank, leader in enumerate(original_rank_of_each_pod(gang, gang_with_followers)):
        if leader >= 0:
            by_rank[rank], role = leader_grants[leader], roles[leader]
            domain = _domain_shared_with_followers(role, leader_grants[leader], fleet)
            continue
        beside = (grant for grant in left if _domain_shared_with_followers(role, grant, fleet) == domain)
        own = None if domain is None else next(beside, None)
        if own is not None:
            by_rank[rank] = own
            left.remove(own)
    return by_rank


def _has_colocated_followers(role: gangs.Role, fleet: topologies.Topology) -> bool:
    """Return whether a role has followers that must share a topology domain or a label value with their leader."""
    if role.followers is None or role.request.alternatives:
        return False
    return fleet.tree.level_index(role.followers.level) is not None or node_masks.is_label_but_not_level(
        fleet, role.followers.level
    )


def _add_followers_of_role(gang: gangs.Gang, role: gangs.Role, fleet: topologies.Topology) -> gangs.Gang:
    """Return `gang` with one role of leader pods enlarged by their followers.

    If the followers' level is a plain node label, label rules replace the enlarged role's segments and spread.
    """
    assert role.followers is not None
    whole, rules = _enlarge_role_by_followers(role), gang.label_rules
    label, size, own = role.followers.level, role.followers.count + 1, (role.name,)
    if node_masks.is_label_but_not_level(fleet, label):
        former = [rule for rule in rules if (rule.label, rule.roles) == (label, own)]
        values = next((rule.values for rule in former if rule.values), ())
        whole = replace(whole, segment=None, spread=None)
        rules = (
            *(rule for rule in rules if rule not in former or rule.kind == "together"),
            gangs.LabelRule(label, "segments", own, size=size, values=values),
            gangs.LabelRule(label, "apart", own, size=size),
        )
    return replace(gang, roles=tuple(whole if each is role else each for each in gang.roles), label_rules=rules)


def _enlarge_role_by_followers(role: gangs.Role) -> gangs.Role:
    """Return a role of leader pods enlarged by their followers, with each leader's group in a domain of its own.

    Followers are pods that a controller creates only after their leader pod is placed.
    """
    assert role.followers is not None
    level, size = role.followers.level, role.followers.count + 1
    caps = tuple((cap_level, pods) for cap_level, pods in role.request.caps if cap_level != level)
    places = tuple(replace(place, count=place.count * size) for place in role.places)
    return replace(
        role,
        count=role.count * size,
        request=replace(role.request, caps=caps),
        segment=gangs.Segment(size, level),
        spread=gangs.Spread(level, size),
        places=places,
        followers=replace(role.followers, count=0),  # none is left to add to the quota that the gang needs
    )
