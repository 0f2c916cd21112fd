"""Joins replicas that must start together into one gang with several roles, and splits its placement again.

The first replica gives the joint gang its name and its first ranks. Each replica takes part with its future followers.
"""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.core.gang.constraints import followed_gangs, replacements
from scheduler.core.model import gangs, serving_units
from scheduler.core.placement import placements, searches
from scheduler.core.snapshot import topologies


def join_replicas(replicas: Sequence[gangs.Gang], fleet: topologies.Topology) -> serving_units.JointGang | None:
    """Return one gang with the pods and rules of all `replicas`, or None if one gang cannot express those rules.

    It has the highest of their priorities, which also protects them once they run; see `PlacedGangs.lost_with`.
    """
    if len({(each.within, each.alike, each.admitted_by and each.admitted_by.queue) for each in replicas}) > 1:
        return None
    aparts = {each.apart for each in replicas if each.apart}
    wholes = tuple(followed_gangs.add_all_future_followers(each, fleet) for each in replicas)
    level = next((each.replica.level for each in replicas if each.replica and each.replica.level), "")
    parts = [_as_part(whole, level, fleet, is_first=not number) for number, whole in enumerate(wholes)]
    if len(aparts) > 1 or not all(parts):
        return None
    joined = [part for part in parts if part]
    apart, roles = next(iter(aparts), None), tuple(role for part in joined for role in part.roles)
    is_level = fleet.tree.level_index(level) is not None
    on_one_value = gangs.LabelRule(level, "together", tuple(sorted(role.name for role in roles)))
    gang = replace(
        replicas[0],
        roles=roles,
        min_member=0,
        constraint=gangs.TopologyConstraint(level if is_level else "", replicas[0].constraint.preferred),
        apart=apart,
        roles_apart=tuple(sorted({*(rule for part in joined for rule in part.roles_apart), *_apart(joined, apart)})),
        balances=_merge_balances(joined),
        label_rules=(
            *(rule for part in joined for rule in part.label_rules),
            *([on_one_value] if level and not is_level else []),
        ),
        companions=None,  # Each replica finds nodes for its pods without devices when its plan is written.
        communicates=any(part.communicates and part.size > 1 for part in joined),
        priority=max(each.priority for each in replicas),
        pod_priority=min(each.kube_scheduler_priority for each in replicas),
        preempts=all(each.preempts for each in replicas),
        preemptible=all(each.preemptible for each in replicas),
        guaranteed=any(each.guaranteed for each in replicas),
        avoids_borrowing=any(each.avoids_borrowing for each in replicas),
    )
    return serving_units.JointGang(gang, tuple(replicas), wholes)


def split_placement(
    joint: serving_units.JointGang, placement: placements.Placement, search: searches.PlacementSearch
) -> Iterator[placements.Placement]:
    """Yield each replica's own part of the joint gang's placement, without its followers."""
    first = 0
    for replica, whole in zip(joint.replicas, joint.with_followers, strict=True):
        ranks = slice(first, first := first + whole.size)
        part = replacements.build_placement_from_grants(
            search.score.topology, whole, placement.grants[ranks], search.score, search.tiers
        )
        choices = placement.choices[ranks]
        part = replace(part, choices=choices if any(choices) else (), terms=placement.terms, wish=placement.wish)
        yield followed_gangs.remove_followers_from_placement(replica, part, search.score, search.tiers)


def _as_part(replica: gangs.Gang, unit_level: str, fleet: topologies.Topology, is_first: bool) -> gangs.Gang | None:
    """Return a replica with role names of its own and with its level required of its roles, or None if they cannot be."""
    assert replica.replica is not None
    prefix = "" if is_first else f"{replica.replica.stage} "
    level = replica.constraint.required if replica.size > 1 else ""
    depth = {name: fleet.tree.level_index(name) for name in (level, unit_level)}
    if (own := depth[level]) is not None and (shared := depth[unit_level]) is not None and own <= shared:
        level = ""

    def rename(names: Sequence[str]) -> tuple[str, ...]:
        return tuple(prefix + name for name in names)

    roles = []
    for role in replica.roles:
        constraint = role.constraint
        if level and constraint.required not in ("", level):
            return None  # A role has only one level.
        if level:
            constraint = replace(constraint, required=level, together="replica" if len(replica.roles) > 1 else "")
        constraint = replace(constraint, together=constraint.together and prefix + constraint.together)
        roles.append(replace(role, name=prefix + role.name, constraint=constraint, followers=None))
    every = [role.name for role in replica.roles]
    return replace(
        replica,
        roles=tuple(roles),
        balances=tuple(replace(rule, for_roles=rename(rule.for_roles or every)) for rule in replica.balances),
        roles_apart=tuple(
            replace(rule, roles=(prefix + rule.roles[0], prefix + rule.roles[1])) for rule in replica.roles_apart
        ),
        label_rules=tuple(replace(rule, roles=rename(rule.roles)) for rule in replica.label_rules),
    )


def _merge_balances(parts: Sequence[gangs.Gang]) -> tuple[gangs.Balance, ...]:
    """Return the spread rules of all parts. One that several parts have counts the pods of all of them."""
    roles_by_rule: dict[gangs.Balance, tuple[str, ...]] = {}
    for rule in (rule for part in parts for rule in part.balances):
        shared = replace(rule, for_roles=())
        roles_by_rule[shared] = (*roles_by_rule.get(shared, ()), *rule.for_roles)
    return tuple(sorted(replace(rule, for_roles=roles) for rule, roles in roles_by_rule.items()))


def _apart(parts: Sequence[gangs.Gang], apart: gangs.Apart | None) -> Iterator[gangs.RolesApart]:
    """Yield the rules that give each part a domain of its own, as it would have as a separate gang."""
    for one, other in itertools.combinations(parts, 2) if apart else ():
        for own, theirs in itertools.product(one.roles, other.roles):
            assert apart is not None
            yield gangs.RolesApart(apart.level, (min(own.name, theirs.name), max(own.name, theirs.name)))
