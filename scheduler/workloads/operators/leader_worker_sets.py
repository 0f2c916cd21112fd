"""One replica of a LeaderWorkerSet as a gang, or as two where the workers come after the leader.

With ``startupPolicy: LeaderReady`` the controller makes the workers when the leader is ready, with ``exclusive-topology``
when it has a node. A gang of the whole group would then wait for ever: the leader is a gang of its own, and the
workers are a second one in the domain that the leader is in.

Subgroups with a topology are segments of the workers. The first one may have the leader in it, which can ask for something
else, or be one pod too many: its workers are then a role of their own that shares a domain with the leader.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import gangs, names
from scheduler.objects import pod_spreading, pods
from scheduler.workloads import identities, observed_gangs, outlines, ranks, topology_requests, well_known

API = "leaderworkerset.x-k8s.io/v1"
WORKERS = "workers"
WORKER, BESIDE = "worker", "worker-beside-leader"
"""Roles; the first is also Kueue's pod set of both."""
FIRST = "subgroup 0"
CLUSTER = "cluster"
"""The level that each fleet has, with one domain."""
AMONG_PODS = (
    names.REQUIRED_LEVEL,
    names.PREFERRED_LEVEL,
    names.SEGMENT_SIZE,
    names.SPREAD_LEVEL,
    well_known.KUEUE_REQUIRED,
    well_known.KUEUE_PREFERRED,
    well_known.KUEUE_SLICE_LEVEL,
    well_known.KUEUE_SLICE_LAYERS,
)
"""Annotations that say where the pods of a template are to each other."""


def read(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline the gangs of a replica, that with the leader first."""
    item = outlines.required(objects, well_known.LWS, identity.namespace, identity.owner)
    where = f"LeaderWorkerSet {identity.namespace}/{identity.owner}"
    spec = item["spec"]
    revisions = (objects(well_known.REVISIONS, identity.namespace, identity.owner) or {}).get("items") or ()
    group = _group(spec.get("leaderWorkerTemplate") or {}, where, members, revisions)
    exclusive = outlines.annotations(item).get(well_known.LWS_EXCLUSIVE, "")
    owner = outlines.owner_of(item, API, "LeaderWorkerSet")
    level = _subgroup_level(item, members)
    alone = exclusive or level
    apart = gangs.Apart(alone, f"LeaderWorkerSets of namespace {identity.namespace}") if alone else None
    whole = outlines.GangOutline(identity, owner, where, (), item, required=exclusive, apart=apart)
    late = _came_late(group, identity)
    if late is None:
        late = bool(exclusive) or spec.get("startupPolicy") == "LeaderReady"
    if group.size < 2 or not late:
        return (_together(whole, group, level),)
    return _in_stages(replace(whole, in_all_stages=group.size), group, level)


@dataclass(frozen=True, slots=True)
class _Group:
    """One replica: its size, its template, and its pods that are of the leader's revision of it."""

    template: JsonObject
    where: str
    size: int
    seated: tuple[outlines.IndexedPod, ...]


def _group(template: JsonObject, where: str, members: Sequence[pods.Pod], revisions: Sequence[JsonObject]) -> _Group:
    """Put a group together; while a new size is rolled out, groups that are still old keep theirs."""
    seated = tuple(outlines.IndexedPod(outlines.index(member, well_known.LWS_WORKER), member) for member in members)
    leader = max(
        (seat.pod for seat in seated if seat.index == 0), key=lambda pod: (not pod.deleting, pod.created), default=None
    )
    size = outlines.amount(template.get("size"), 1, where, "spec.leaderWorkerTemplate.size")
    if leader is not None:
        revision = leader.labels.get(well_known.LWS_REVISION)
        seated = tuple(seat for seat in seated if seat.pod.labels.get(well_known.LWS_REVISION) == revision)
        size = _size(leader, [seat.pod for seat in seated if seat.index], size)
        template = _as_of(revision, template, revisions)
    return _Group(template, where, size, tuple(replace(seat, pod=_undrawn(seat.pod, leader)) for seat in seated))


def _as_of(revision: str | None, template: JsonObject, revisions: Sequence[JsonObject]) -> JsonObject:
    """Return a set's ``leaderWorkerTemplate`` with the pod templates of a revision, if that is known.

    Workers are made from the revision of their leader. Below a ``partition`` that may be an old one for good.
    """
    for item in revisions:
        then = ((item.get("data") or {}).get("spec") or {}).get("leaderWorkerTemplate")
        if then and outlines.labels(item).get(well_known.LWS_REVISION) == revision:
            return {**template, **{key: then.get(key) for key in ("leaderTemplate", "workerTemplate")}}
    return template


def _size(leader: pods.Pod, workers: Sequence[pods.Pod], wanted: int) -> int:
    """Return the size of a group by its newest worker, else by its leader; `wanted` is that of the set.

    An old leader that is made again during a rollout still names the old size, but gets the workers of the new one.
    """
    living = [pod for pod in workers if not (pod.gone or pod.deleting)]
    if wanted == 1 and not workers:
        return wanted
    source = max(living, key=lambda pod: pod.created, default=leader)
    field = f"metadata.annotations[{well_known.LWS_SIZE}]"
    return outlines.written(source.annotations.get(well_known.LWS_SIZE), f"pod {source.key}", field) or wanted


def _came_late(group: _Group, identity: observed_gangs.Identity) -> bool | None:
    """Return whether the workers that run were placed after their leader; None if none of them tells.

    A new ``startupPolicy`` makes no new pods, so it holds only for the next ones. Those that end count too: their devices
    are still those of the gang that they were placed with.
    """
    workers = (seat.pod for seat in group.seated if seat.index and not seat.pod.gone)
    placed = {pod.labels.get(names.GANG) for pod in workers if pod.released}
    if identities.staged(identity, WORKERS).name in placed:
        return True
    return False if identity.name in placed else None


def of_subgroup(term: pod_spreading.AffinityTerm) -> bool:
    """Return whether a term is one that the set's webhook writes for a subgroup."""
    return any(label.key == well_known.LWS_SUBGROUP for label in term.pods.labels)


def _undrawn(pod: pods.Pod, leader: pods.Pod | None) -> pods.Pod:
    """Return a pod of a subgroup without its affinity to the others, unless kube-scheduler has placed its leader.

    Its segment takes a replacement to them. With the affinity it would ask for other nodes than they do, and be in none.
    """
    if not any(map(of_subgroup, pod.affinity)):
        return pod
    unplanned = leader.labels if leader and leader.node and names.PLANNED_RANK not in leader.annotations else {}
    if unplanned.get(well_known.LWS_SUBGROUP, "") == pod.labels.get(well_known.LWS_SUBGROUP):
        return pod
    own = well_known.LWS_SUBGROUP, well_known.LWS_GROUP_KEY
    left = (term for term in pod.affinity if term.apart or not any(label.key in own for label in term.pods.labels))
    return replace(pod, affinity=tuple(left))


def _together(whole: outlines.GangOutline, group: _Group, level: str) -> outlines.GangOutline:
    """Return leader and workers as one gang; as one role where they are of one template, and a rule runs across both."""
    segment, beside = _segment(group, level), _beside_leader(group, level)
    alike = not group.template.get("leaderTemplate") or _older_than_leader_template(group)
    across = _includes_leader(group) and beside < segment.size if segment else _share_topology(whole, group)
    if alike and across:
        part = _part(group, "pods", range(group.size), group.template.get("workerTemplate") or {})
        return replace(whole, parts=(_exclusively(part, segment),))
    parts = (_leader(group), *_workers(group, level))
    if segment and _includes_leader(group) and parts[-1].role == WORKER:
        whole = replace(whole, roles_apart=tuple(gangs.RolesApart(level, (part.role, WORKER)) for part in parts[:-1]))
    if not beside:
        shared = _level_of_workers(group) if alike and segment else ""
        return replace(whole, parts=parts, required=whole.required or shared)
    if beside == group.size - 1:
        return replace(whole, parts=parts, required=level)
    first = tuple(replace(part, required=level, together=FIRST) for part in parts[:2])
    own = (whole.required, well_known.LWS_EXCLUSIVE), (_level_of_workers(group), "the level of the workers")
    return replace(whole, parts=(*first, *parts[2:]), required=topology_requests.same(*own, group.where))


def _older_than_leader_template(group: _Group) -> bool:
    """Return whether a leader was made from the workers' template: it has segments, which no pod alone can fill."""
    template = outlines.annotations(group.template.get("leaderTemplate") or {})
    leaders = [seat.pod.annotations for seat in group.seated if seat.index == 0]
    keys = names.SEGMENT_SIZE, well_known.KUEUE_SLICE_SIZE
    return any(notes.get(key, "1") != "1" and key not in template for notes in leaders for key in keys)


def _share_topology(whole: outlines.GangOutline, group: _Group) -> bool:
    """Return whether leader and workers ask for a topology, and for the same; an old leader may be of another template."""
    template = outlines.annotations(group.template.get("workerTemplate") or {})
    said = [seat.pod.annotations for seat in group.seated if not seat.pod.gone] or [template]
    asked = {tuple(notes.get(key) for key in AMONG_PODS) for notes in said}
    for_roles = {names.SEGMENT_SIZE, names.SPREAD_LEVEL} & set(outlines.annotations(whole.item))
    return len(asked) == 1 and (any(asked.pop()) or bool(for_roles))


def _in_stages(whole: outlines.GangOutline, group: _Group, level: str) -> tuple[outlines.GangOutline, ...]:
    """Return the gang of the leader, and that of the workers, which are bound to its domains."""
    sources = (whole.item, group.template.get("workerTemplate") or {})
    required = whole.required or next(
        filter(None, (outlines.annotations(source).get(names.REQUIRED_LEVEL) for source in sources)), ""
    )
    beside, node = _beside_leader(group, level), ranks.node_of_leader(group.seated, 0)
    followers = gangs.Followers(required or _drawn_to_leader(group) or CLUSTER, group.size - 1)
    # The leader can't be moved to a domain that holds its subgroup.
    if beside and (not required or group.template.get("leaderTemplate")):
        followers = gangs.Followers(level, beside)
    parts = tuple(replace(part, numbers=range(1, len(part.slots) + 1)) for part in _workers(group, level))
    shared = required if whole.required or _shares_level(whole, group) else ""
    levels = {part.role: level if part.role == BESIDE else shared for part in parts}
    return (
        replace(whole, parts=(_followed(group, followers),), required=""),
        replace(
            whole,
            identity=identities.staged(whole.identity, WORKERS),
            apart=None,  # they go where their leader is
            parts=parts,
            within=tuple(observed_gangs.AssignedDomain(role, at, node=node) for role, at in levels.items() if at),
        ),
    )


def _drawn_to_leader(group: _Group) -> str:
    """Return the node label of which the workers' affinity wants the value of their own leader; "" for none."""
    template = group.template.get("workerTemplate") or {}
    for leader in (seat.pod for seat in group.seated if seat.index == 0):
        own = {
            key: value
            for key, value in leader.labels.items()
            if key in (well_known.LWS_NAME, well_known.LWS_GROUP, well_known.LWS_GROUP_KEY)
        }
        metadata = {"namespace": leader.namespace, "labels": {**outlines.labels(template), **own}}
        for term in pod_spreading.terms(metadata, template.get("spec") or {}):
            of_group = any(label.key in (well_known.LWS_GROUP, well_known.LWS_GROUP_KEY) for label in term.pods.labels)
            if of_group and not term.apart and term.pods.selects(leader.namespace, leader.labels, {}):
                return term.topology
    return ""


def _shares_level(whole: outlines.GangOutline, group: _Group) -> bool:
    """Return whether the level that the workers require is for their leader too.

    A leader without devices goes wherever kube-scheduler likes, and one for other nodes looks for no room for them.
    """
    leader, workers = (
        _leader(group),
        _part(group, WORKER, range(1, group.size), group.template.get("workerTemplate") or {}),
    )
    if workers.claims and not leader.claims:
        return False
    return names.REQUIRED_LEVEL in outlines.annotations(whole.item) or outlines.same_nodes(
        workers.template, leader.template
    )


def _leader(group: _Group) -> outlines.RoleOutline:
    template = group.template.get("leaderTemplate") or group.template.get("workerTemplate") or {}
    return _part(group, "leader", range(1), template)


def _followed(group: _Group, followers: gangs.Followers) -> outlines.RoleOutline:
    """Return the leader with its followers; without them where they are for other nodes than it."""
    leader, template = _leader(group), group.template.get("workerTemplate") or {}
    if not group.template.get("leaderTemplate"):
        return replace(leader, followers=followers)
    if not outlines.same_nodes(template, leader.template):
        return leader
    return replace(leader, followers=followers, followed_by=_part(group, WORKER, range(1, 2), template))


def _workers(group: _Group, level: str) -> tuple[outlines.RoleOutline, ...]:
    """Return the workers of the leader's subgroup and the others, as far as there are any."""
    template, border = group.template.get("workerTemplate") or {}, 1 + _beside_leader(group, level)
    beside = replace(_part(group, WORKER, range(1, border), template), role=BESIDE)
    others = _exclusively(_part(group, WORKER, range(border, group.size), template), _segment(group, level))
    return tuple(part for part in (beside, others) if part.slots)


def _includes_leader(group: _Group) -> bool:
    policy = group.template.get("subGroupPolicy") or {}
    return bool(policy) and policy.get("subGroupPolicyType") != "LeaderExcluded"


def _beside_leader(group: _Group, level: str) -> int:
    """Return how many workers share the domain of the leader's subgroup.

    Where the subgroups divide the workers, as those of one pod always do, the leader is an extra pod in the first one.
    """
    segment = _segment(group, level)
    if segment is None or not _includes_leader(group):
        return 0
    return min(group.size - 1, segment.size - 1 if (group.size - 1) % segment.size else segment.size)


def _level_of_workers(group: _Group) -> str:
    """Return the level that their template wants all workers to share, in whichever role they are; "" for none."""
    notes = outlines.annotations(group.template.get("workerTemplate") or {})
    return notes.get(names.REQUIRED_LEVEL) or notes.get(well_known.KUEUE_REQUIRED) or ""


def _exclusively(part: outlines.RoleOutline, segment: gangs.Segment | None) -> outlines.RoleOutline:
    """Return a role whose subgroups each have a domain for themselves."""
    return replace(part, segment=segment, spread=gangs.Spread(segment.level, segment.size) if segment else None)


def _segment(group: _Group, level: str) -> gangs.Segment | None:
    """Return the subgroups as segments; without a level they are only numbers for the program inside."""
    policy = group.template.get("subGroupPolicy") or {}
    size = outlines.amount(
        policy.get("subGroupSize"), 0, group.where, "spec.leaderWorkerTemplate.subGroupPolicy.subGroupSize"
    )
    return gangs.Segment(size, level) if size and level else None


def _subgroup_level(item: JsonObject, members: Sequence[pods.Pod]) -> str:
    sources = [outlines.annotations(item), *(member.annotations for member in members)]
    return next(
        (notes[well_known.LWS_SUBGROUP_EXCLUSIVE] for notes in sources if well_known.LWS_SUBGROUP_EXCLUSIVE in notes),
        "",
    )


def _part(group: _Group, role: str, slots: range, template: JsonObject) -> outlines.RoleOutline:
    seated = tuple(seat for seat in group.seated if seat.index in slots)
    where = f"{group.where}, {role} template"
    return outlines.RoleOutline(role, where, slots, seated, full=len(slots), template=template)
