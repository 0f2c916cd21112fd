"""Lets any node label serve as a required or exclusive domain, by turning such constraints into `LabelRule` values.

The label does not join the topology tree: a node pool may cross racks, and one workload must not change the tree of all.
"""

from collections.abc import Container, Iterator
from dataclasses import replace

from scheduler.core.model import gangs, node_constraints
from scheduler.core.model.node_constraints import Requirement
from scheduler.core.snapshot import node_masks
from scheduler.inputs.node_rules import framework, inter_pod_affinity
from scheduler.inputs.workloads import observed_gangs


class LabelDomains(framework.NodeRule):
    """Enforces a required or exclusive topology over a node label that is not a topology level."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Convert the constraints over labels that some node has. The engine rejects other names as unknown levels."""
        gang, cache, compiled = seen.gang, context.cache, context.compiled
        if gang is None:
            return seen
        unknown = {*_levels(gang), *(each.level for each in seen.within if not each.domain)} - {"", *compiled.spellings}
        if not unknown:
            return seen
        cache.look_for(node_constraints.NodeConstraints(tuple(Requirement(key, "Exists") for key in sorted(unknown))))
        labels = set(filter(cache.live.has_label, unknown))
        if not labels:
            return seen
        seen = replace(seen, gang=_beside_leaders(_converted(gang, labels), seen, labels, context))
        is_loading = cache.pending.fleet_changed and not all(
            node_masks.is_label_but_not_level(compiled.topology, k) for k in labels
        )
        first = cache.pod_of(seen.members[0].pod.uid) if is_loading and seen.members else None
        if first is None or first.place or (identity := cache.gang_of(first)) is None:
            return seen  # For templates, the caller waits for the labels.
        cache.gangs.mark(identity.key)
        cache.pending.wake.set()
        return replace(seen, waiting_for=seen.waiting_for or "the labels of the nodes")


def _levels(gang: gangs.Gang) -> Iterator[str]:
    yield gang.constraint.required
    yield gang.apart.level if gang.apart else ""
    for role in (*gang.roles, *gang.later_stage_roles):
        yield role.constraint.required
        yield from (rule.level for rule in (role.segment, role.spread, role.followers) if rule)


def _converted(gang: gangs.Gang, labels: Container[str]) -> gangs.Gang:
    every = (*gang.roles, *gang.later_stage_roles)
    rules = {gangs.LabelRule(each.level, "apart", each.roles) for each in gang.roles_apart if each.level in labels}
    if gang.constraint.required in labels:
        rules.add(gangs.LabelRule(gang.constraint.required, "together", tuple(sorted(role.name for role in every))))
        gang = replace(gang, constraint=replace(gang.constraint, required=""))
    roles = []
    for role in every:
        required, group = role.constraint.required, role.constraint.together
        if required in labels:
            mates = (each.name for each in every if each is role or (group and each.constraint.together == group))
            rules.add(gangs.LabelRule(required, "together", tuple(sorted(mates))))
            role = replace(role, constraint=replace(role.constraint, required=""))
        if role.spread and role.spread.level in labels:
            rules.add(gangs.LabelRule(role.spread.level, "apart", (role.name,), size=role.spread.max_pods))
            role = replace(role, spread=None)
        if (
            role.segment
            and role.segment.level in labels
            and not role.segment.inner
            and gang.min_pods_to_start == gang.size
        ):
            rules.add(gangs.LabelRule(role.segment.level, "segments", (role.name,), size=role.segment.size))
            role = replace(role, segment=None)
        roles.append(role)
    for index, role in enumerate(roles):
        own = {rule.label for rule in rules if role.name in rule.roles}
        own |= {role.followers.level} if role.followers and role.followers.level in labels else set()
        roles[index] = _requiring(role, [Requirement(label, "Exists") for label in own])
    first = len(gang.roles)
    gang = replace(gang, roles=tuple(roles[:first]), label_rules=tuple(sorted({*gang.label_rules, *rules})))
    return gangs.with_later_stage_roles(gang, roles[first:])


def _beside_leaders(
    gang: gangs.Gang, seen: observed_gangs.ObservedGang, labels: Container[str], context: framework.Context
) -> gangs.Gang:
    """Confine the roles that follow a leader pod to the nodes that have its node's value of the label."""
    for each in (each for each in seen.within if each.node and each.level in labels):
        value = inter_pod_affinity.label_value(each.level, each.node, context.cache)
        near = [Requirement(each.level, "In", () if value is None else (value,))]
        gang = replace(gang, roles=tuple(_requiring(r, near) if r.name == each.role else r for r in gang.roles))
    return gang


def _requiring(role: gangs.Role, more: list[Requirement]) -> gangs.Role:
    return replace(role, request=role.request.map_node_constraints(lambda nodes: framework.requiring(nodes, more)))
