"""Explains a unit of serving: which of its roles run, what the others wait for, and how the roles are connected."""

from collections.abc import Iterable, Sequence

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.holds import whole_units
from scheduler.core.model import gangs, serving_units
from scheduler.endpoints.explain import answer_types, explain_gangs, unit_links
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs

MAX_UNITS = 64
"""The most units that are described. Each takes a walk over the services of the namespace."""


def named_by_labels(workload: observed_gangs.ObservedGang) -> list[pods.Owner]:
    """List the objects that a replica serves according to its labels, whether or not Muster can follow its owners to them."""
    replica = workload.gang.replica if workload.gang else None
    if replica is None or not workload.members:
        return []
    labels = workload.members[0].pod.labels
    rows = (row for row in served_pools.UNITS if row.name in labels and row.marks.items() <= labels.items())
    kind, _, key = replica.pool.partition(" ")
    pool = [pods.Owner("", kind, key.partition("/")[2])] if kind else []
    return [*(pods.Owner("", row.kind, labels[row.name]) for row in rows), *pool]


def describe(explainer: explain_gangs.Explain, of: Iterable[tracked_gangs.TrackedGang]) -> list[answer_types.Unit]:
    """Describe the units of some gangs of one namespace, also with their other replicas. Those that cannot serve are first."""
    wanted = {unit: gang for gang in of if (unit := _unit_of(gang))}
    members = {unit: list[tracked_gangs.TrackedGang]() for unit in wanted}
    for gang in explainer.listed() if wanted else ():
        if (unit := _unit_of(gang)) in members:
            members[unit].append(gang)
    order = sorted(wanted, key=lambda unit: (all(gang.plan for gang in members[unit]), len(unit.name), unit))
    units = [_describe_unit(explainer, wanted[unit], members[unit]) for unit in order[:MAX_UNITS]]
    return sorted(units, key=lambda unit: unit.has_every_role)


def _unit_of(gang: tracked_gangs.TrackedGang) -> serving_units.UnitKey | None:
    return serving_units.unit_of(gang.workload.gang) if gang.workload.gang else None


def _replica_of(gang: tracked_gangs.TrackedGang) -> gangs.Replica:
    assert gang.workload.gang is not None
    assert gang.workload.gang.replica is not None
    return gang.workload.gang.replica


def _describe_unit(
    explainer: explain_gangs.Explain, example: tracked_gangs.TrackedGang, members: Sequence[tracked_gangs.TrackedGang]
) -> answer_types.Unit:
    replica = _replica_of(example)
    parts = list(whole_units.parts_of_unit(explainer.loop.core, example.workload.identity.namespace, replica))
    by_role: dict[str, list[tracked_gangs.TrackedGang]] = {part.stage: [] for part in parts}
    for gang in members:
        by_role.setdefault(_replica_of(gang).stage, []).append(gang)
    roles = [
        _describe_role(explainer, role, [part for part in parts if part.stage == role], own)
        for role, own in sorted(by_role.items())
    ]
    return answer_types.Unit(
        name=replica.unit_name,
        revision=replica.unit_revision,
        has_every_role=all(role.running for role in roles if role.wanted or role.waiting),
        roles=roles,
        links=list(unit_links.between_roles(explainer.loop, by_role)),
    )


def _describe_role(
    explainer: explain_gangs.Explain,
    role: str,
    parts: Sequence[whole_units.Part],
    members: Sequence[tracked_gangs.TrackedGang],
) -> answer_types.UnitRole:
    # The workers of a replica can be a gang of their own, and the replica runs only if both gangs do.
    keys = {gang.key for gang in members}
    leaders = {gang.key: next((key for key in _parents(gang) if key in keys), gang.key) for gang in members}
    pending = [gang for gang in members if explainer.state(gang) != tracked_gangs.State.RUNNING.value]
    waiting, replicas = {leaders[gang.key] for gang in pending}, set(leaders.values())
    placed = [gang.placement for gang in members if gang.placement and gang.plan]
    wanted = sum(part.service.spec.intended for part in parts if part.service.spec)
    first = min(pending, key=lambda gang: (len(gang.key), gang.key), default=None)  # x-2 before x-10
    has_pods, nodes = any(part.members for part in parts), explainer.node_names()
    absent = "" if replicas or not wanted else "its pods are not in the queue yet" if has_pods else "it has no pods yet"
    return answer_types.UnitRole(
        name=role,
        workloads=[str(part.service.name) for part in parts],
        wanted=wanted if any(part.service.spec for part in parts) else None,
        running=len(replicas - waiting),
        waiting=len(waiting),
        nodes=sorted({nodes[node] for placement in placed for node in placement.nodes}),
        why=_why(explainer, first) if first else absent,
    )


def _why(explainer: explain_gangs.Explain, gang: tracked_gangs.TrackedGang) -> str:
    """Return why a replica is not running. If it waits for other roles, those have the cause."""
    refusal = gang.status.about.refusal
    if refusal and (roles := refusal.message_argument_of_cause("UnitLacksRoles", "roles")):
        return f"it is waiting for a replica of {' and one of '.join(roles)}"
    line = explainer.summarize_gang(gang)
    return line.cause or line.why


def _parents(gang: tracked_gangs.TrackedGang) -> tuple[str, ...]:
    return gang.workload.gang.parents if gang.workload.gang else ()
