"""Pods with a required affinity to their own kind: the first chooses the domain for all, and those that run tie the rest."""

import bisect
from dataclasses import replace

from scheduler.gang import effects, events
from scheduler.kube.cluster.node_choice import pod_affinity
from scheduler.kube.gangs import assigned_domains, identities, observed_gangs
from scheduler.kube.loop import decisions
from scheduler.kube.objects import pods
from scheduler.kube.reports import true_reasons
from scheduler.kube.tracking import tracked_gangs
from scheduler.model import gangs, node_admission
from scheduler.placement import engine, placements

FELLOWS = 64
"""Pods for which the first one looks for room at most."""


def untie(core: decisions.Decisions, gang: tracked_gangs.TrackedGang, now: float) -> None:
    """Evict the pods that tie a new pod of their gang to a domain without room, if all of them fit elsewhere.

    So the followers of an exclusive Job tie its next leader. The machine takes that rule for one that would stay.
    """
    machine, asked = core.machine, gang.workload.gang
    if asked is None or not gang.settled or not (gang.key in machine.short or gang.key in machine.queue.waiting):
        return
    tying = _tying(core, gang, asked)
    if not tying:
        return
    core.registry.look_at(gang, now + decisions.RENEW_S)  # room may appear elsewhere
    refusal = true_reasons.why(machine, gang.key) if gang.key in machine.queue.waiting else None
    if refusal is not None and refusal.reason in decisions.NOT_FOR_ROOM:
        return
    stays = gang.stays(gang.uids)
    if machine.fits_without(pod_affinity.undrawn(asked), stays, [other.key for other in tying]):
        for other in tying:
            core.evicted += (member.pod for member in other.workload.members)
            core.drop_plan(other)
            other.evicted(now)
            core.executor.evict(other, effects.Eviction.MEMBER_LOST)
            core.decide(events.BindFailed(other.key, "its domain has no room for a lost pod"), now)


def _tying(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, asked: gangs.Gang
) -> list[tracked_gangs.TrackedGang]:
    """Return who ties the new pods of a gang: itself or its followers. Nobody does unless all of these can move."""
    known, members = core.known, (member.pod for member in gang.workload.members)
    new = [pod for pod in members if pod.drawn and not (pod.place or pod.gone or pod.evicted)]
    if not new or any(pod_affinity.is_drawn(pod, known) for pod in new):
        return []

    def ties(other: pods.Pod) -> bool:
        runs = other.node and not (other.gone or other.deleting or other.evicted)
        return bool(runs) and any(pod_affinity.beside(pod, other, known) for pod in new)

    stages = core.registry.stages(identities.base(gang.workload.identity).key)
    tying = [stage for stage in stages if any(ties(member.pod) for member in stage.workload.members)]
    leads = any(role.followers and role.followers.level for role in asked.roles)
    along = all(stage is gang or (leads and stage.key.startswith(f"{gang.key}.")) for stage in tying)
    return (
        tying if along and all(stage.plan is not None and stage.settled and not stage.bare for stage in tying) else []
    )


def with_room_for_fellows(
    core: decisions.Decisions, workload: observed_gangs.ObservedGang
) -> observed_gangs.ObservedGang:
    """Return a lone pod that is the first of its kind with a wish for nodes where the most of those fit that wait for it."""
    gang, known = workload.gang, core.known
    if gang is None or not workload.members or not workload.lone:
        return workload
    pod = workload.members[0].pod
    if not pod.drawn or known.node_of(pod) or not pod_affinity.beside(pod, pod, known):
        return workload
    if gang.name in core.machine.held or pod_affinity.is_drawn(pod, known):
        return workload
    waiting = (other for other in known.store["pods"].values() if other.drawn and not (other.node or other.gone))
    count = min(FELLOWS, sum(pod_affinity.beside(other, pod, known) for other in waiting))
    nodes = _roomiest(core, gang, pod, count)
    if not nodes:
        return workload
    [role] = gang.roles
    own = role.request.nodes
    there = node_admission.Requirement(node_admission.NAME, "In", nodes, field=True)
    wish = 1 + sum(weight for weight, _ in own.preferred), (there,)
    request = replace(role.request, nodes=replace(own, preferred=(*own.preferred, wish)))
    return replace(workload, gang=replace(gang, roles=(replace(role, request=request),)))


def _roomiest(core: decisions.Decisions, gang: gangs.Gang, pod: pods.Pod, count: int) -> tuple[str, ...]:
    """Return the nodes on which the most copies of a lone pod would run together; none where that is only one."""
    machine, fleet = core.machine, core.compiled.topology
    asked = (
        assigned_domains.level_of(term.topology, core.compiled.spellings) for term in pod.affinity if not term.apart
    )
    depths = {level: depth for level in asked if (depth := fleet.tree.level_index(level)) is not None}
    if not depths:
        return ()
    together, room = gangs.TopologyConstraint(max(depths, key=depths.__getitem__)), machine.open_to(gang)

    def copies(size: int) -> gangs.Gang:
        return machine.asked(replace(gang, roles=(replace(gang.roles[0], count=size),), constraint=together))

    def are_too_many(size: int) -> bool:
        return not engine.fits(room, copies(size), machine.scoring, machine.tiers)

    most = 1 + bisect.bisect(range(2, count + 1), False, key=are_too_many)
    answer = engine.place(room, copies(most), machine.scoring, machine.tiers) if most > 1 else None
    rows = answer.nodes if isinstance(answer, placements.Placement) else ()
    return tuple(sorted({fleet.nodes[row].name for row in rows}))
