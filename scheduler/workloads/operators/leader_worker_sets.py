"""One replica of a LeaderWorkerSet as a gang, or as two where the workers come after the leader.

With ``startupPolicy: LeaderReady`` the controller makes the workers when the leader is ready, with ``exclusive-topology``
when it has a node. A gang of the whole group would then wait for ever: the leader is a gang of its own, and the
workers are a second one in the domain that the leader is in.

Subgroups with a topology are segments of the workers. The first one may have the leader in it, which can ask for something
else, or be one pod too many: its workers are then a role of their own that shares a domain with the leader.
"""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import annotations, gangs, names, reasons
from scheduler.objects import pod_spreading, pods
from scheduler.workloads import (
    gang_names,
    identities,
    interfaces,
    observed_gangs,
    outlines,
    ranks,
    topology_requests,
    watched_kinds,
    well_known,
)

KIND = "LeaderWorkerSet"
API = "leaderworkerset.x-k8s.io/v1"

# Labels of pods.
NAME = "leaderworkerset.sigs.k8s.io/name"
GROUP_INDEX = "leaderworkerset.sigs.k8s.io/group-index"
WORKER_INDEX = "leaderworkerset.sigs.k8s.io/worker-index"
TEMPLATES = ("leaderTemplate", "workerTemplate")
REVISION = "leaderworkerset.sigs.k8s.io/template-revision-hash"
GROUP_KEY = "leaderworkerset.sigs.k8s.io/group-key"
SUBGROUP_KEY = "leaderworkerset.sigs.k8s.io/subgroup-key"

# Annotations of pods; the webhook copies the last two from the set.
SIZE = "leaderworkerset.sigs.k8s.io/size"
EXCLUSIVE = "leaderworkerset.sigs.k8s.io/exclusive-topology"
SUBGROUP_EXCLUSIVE = "leaderworkerset.sigs.k8s.io/subgroup-exclusive-topology"

SETS = watched_kinds.WatchedKind[JsonObject](
    "leaderworkerset.x-k8s.io", "leaderworkersets", ("v1",), "Each replica is a gang.", KIND
)
REVISIONS = watched_kinds.WatchedKind[JsonObject](
    "apps",
    "controllerrevisions",
    ("v1",),
    "The templates of a LeaderWorkerSet's replicas that are not updated yet. Only revisions with its label are asked for.",
    alias="revisions",
    spare=True,
    label=NAME,
)

_INDEX = re.compile(r"[0-9]{1,9}", re.ASCII)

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


class LeaderWorkerSet(interfaces.WorkloadOperator):
    """leaderworkerset.x-k8s.io."""

    kind, prefix, suffix = KIND, "lws", r"\d+"
    watches = (SETS, REVISIONS)
    serves = whole_roles = recreates_controllers = expects_followers = True
    pod_set_names = {BESIDE: WORKER}
    exclusive_labels = {GROUP_KEY: (EXCLUSIVE, KIND, "group"), SUBGROUP_KEY: (SUBGROUP_EXCLUSIVE, KIND, "subgroup")}
    spec_types = {
        "LeaderWorkerSetSpec": "leaderWorkerTemplate:LeaderWorkerTemplate networkConfig replicas rolloutStrategy startupPolicy",
        "LeaderWorkerTemplate": "leaderTemplate:PodTemplate persistentVolumeClaimRetentionPolicy restartPolicy size "
        "subGroupPolicy volumeClaimTemplates workerTemplate:PodTemplate",
    }

    def owner_name(self, pod: pods.Pod) -> str:
        return pod.labels.get(NAME, "")

    def identify(self, pod: pods.Pod, owner: str) -> observed_gangs.Identity | None:
        """A leader is called ``<set>-<group>``, so its group is known before the set's webhook has written the label."""
        group = pod.labels.get(GROUP_INDEX) or pod.name.removeprefix(f"{owner}-")
        return replica(pod.namespace, owner, group) if _INDEX.fullmatch(group) else None

    def first_stage(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        return replace(identity, name=identity.name.partition(".")[0])

    def gangs(self, namespace: str, name: str, item: JsonObject) -> Iterator[observed_gangs.Identity]:
        count = outlines.amount(
            (item.get("spec") or {}).get("replicas"), 1, f"{KIND} {namespace}/{name}", "spec.replicas"
        )
        return (replica(namespace, name, str(group)) for group in range(count))

    def workload_owner(self, metadata: JsonObject) -> pods.Owner | None:
        """Kueue makes the set an owner but not the controller. MultiKueue's copy has it in annotations."""
        notes = metadata.get("annotations") or {}
        if identities.is_copy(metadata) and notes.get(well_known.KUEUE_OWNER_KIND, "").endswith(f"Kind={KIND}"):
            return pods.Owner(kind=KIND, name=notes.get(well_known.KUEUE_OWNER_NAME, ""))
        sets = (each for each in metadata.get("ownerReferences") or () if each.get("kind") == KIND)
        return next((pods.Owner(each["apiVersion"], KIND, each["name"], each["uid"]) for each in sets), None)

    def identify_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        namespace, group = (
            item["metadata"].get("namespace", ""),
            outlines.annotations(item).get(well_known.KUEUE_COMPONENT, ""),
        )
        return replica(namespace, owner.name, group) if owner.kind == KIND and _INDEX.fullmatch(group) else None

    def outline(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
    ) -> tuple[outlines.GangOutline, ...]:
        """Outline the gangs of a replica, that with the leader first."""
        item = outlines.required(objects, KIND, identity.namespace, identity.owner)
        where = f"LeaderWorkerSet {identity.namespace}/{identity.owner}"
        spec = item["spec"]
        revisions = objects.labelled(REVISIONS, identity.namespace, identity.owner)
        group = _group(spec.get("leaderWorkerTemplate") or {}, where, members, revisions)
        admitted = {
            key: objects.after_admission(identity.namespace, group.template.get(key) or {}) for key in TEMPLATES
        }
        group = replace(group, template={**group.template, **admitted})
        exclusive = outlines.annotations(item).get(EXCLUSIVE, "")
        owner = outlines.owner_of(item, API, KIND)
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

    def followers(self, leader: observed_gangs.Identity, role: str, index: int) -> observed_gangs.Identity:
        return identities.staged(leader, WORKERS)

    def label_values(self, identity: observed_gangs.Identity, part: outlines.RoleOutline) -> tuple[str, str]:
        return identity.name, ""

    def owns_group(self, identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
        """The set creates a PodGroup for each replica and revision."""
        return f"{group}-".startswith(f"{identity.owner}-{pod.labels.get(GROUP_INDEX)}-")

    def subgroup(self, pod: pods.Pod) -> str | None:
        return pod.labels.get(SUBGROUP_KEY)

    def is_subgroup_term(self, term: pod_spreading.AffinityTerm) -> bool:
        return of_subgroup(term)

    def wants(self, stage: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        if not super().wants(stage, objects):
            return False
        identity, item = self.first_stage(stage), self.described(stage, objects)
        replicas = (item.get("spec") or {}).get("replicas")
        replicas = 1 if replicas is None else replicas
        return _is_replica(identity, replicas) or _is_surge(identity, item, replicas, objects)

    def has_older_replicas(self, workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> bool:
        """The last replicas are updated first."""
        return any(
            pod.namespace == own.namespace and pod.node and pod.has_devices and not (pod.gone or pod.deleting)
            for own in (member.pod for member in workload.members[:1])
            for pod in objects.pods_with_label(NAME, workload.identity.owner)
            if pod.labels.get(REVISION) != own.labels.get(REVISION) and _number(pod) < _number(own)
        )

    def obstacle(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> str:
        """The StatefulSet of the workers was scaled by hand, which nobody undoes."""
        for leader in _leaders(self.first_stage(identity), objects):
            size, ordinals = leader.annotations.get(SIZE, ""), objects.ordinals(leader.namespace, leader.name)
            if ordinals and size.isdecimal() and len(size) < 10 and len(ordinals) != int(size) - 1:
                has = f"StatefulSet {leader.name} has {reasons.counted(len(ordinals), 'replica')}"
                return f"{has}, where its group has {int(size) - 1}: scale it back, or change the size of the {KIND}"
        return ""

    def unranked(self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str) -> tuple[str, bool]:
        if problem:
            return f"pod {pod.name} has no rank and keeps its gate: {problem}", True
        return super().unranked(identity, pod, problem)


def replica(namespace: str, name: str, group: str) -> observed_gangs.Identity:
    """Return the identity of one replica; its name leaves space for that of a stage."""
    return observed_gangs.Identity(
        namespace, gang_names.fitting(f"lws-{name}-{group}", gang_names.LENGTH - 9), KIND, name
    )


def _number(pod: pods.Pod) -> int:
    number = pod.labels.get(GROUP_INDEX, "")
    return int(number) if number.isdecimal() else 0


def _leaders(identity: observed_gangs.Identity, objects: outlines.Objects) -> list[pods.Pod]:
    return [pod for pod in objects.members(identity) if pod.labels.get(WORKER_INDEX) == "0" and not pod.deleting]


def _is_surge(identity: observed_gangs.Identity, item: JsonObject, replicas: int, objects: outlines.Objects) -> bool:
    """Return whether a gang is an extra replica that a rollout still needs; with a partition that may be for days.

    The status counts the replicas that are not updated. The set also keeps extra ones for those that are not ready, and of
    that only a leader tells which is not deleted.
    """
    rule = (item["spec"].get("rolloutStrategy") or {}).get("rollingUpdateConfiguration") or {}
    surge = min(replicas, math.ceil(_scaled(rule.get("maxSurge"), replicas)))
    if not _is_replica(identity, replicas + surge):
        return False
    status = item.get("status") or {}
    old = min(replicas, status.get("replicas", 0) - status.get("updatedReplicas", 0))
    needed = surge if old > surge else old - math.floor(_scaled(rule.get("maxUnavailable"), replicas))
    return _is_replica(identity, replicas + needed) or bool(_leaders(identity, objects))


def _scaled(value: object, replicas: int) -> float:
    """Return a number of replicas that may be written as a percentage; 0 for anything else."""
    text = str(value)
    digits = text.removesuffix("%")
    number = int(digits) if digits.isdecimal() and len(digits) <= 10 else 0
    return number if digits == text else number * replicas / 100


def _is_replica(identity: observed_gangs.Identity, replicas: int) -> bool:
    """Return whether a gang is one of the first replicas of its set; a long name ends in a digest, not in the index."""
    group = identity.name.removeprefix(f"lws-{identity.owner}-")
    if group.isdigit() and identity == replica(identity.namespace, identity.owner, group):
        return int(group) < replicas
    groups = range(min(replicas, annotations.MAX_PODS))
    return any(identity == replica(identity.namespace, identity.owner, str(group)) for group in groups)


@dataclass(frozen=True, slots=True)
class _Group:
    """One replica: its size, its template, and its pods that are of the leader's revision of it."""

    template: JsonObject
    where: str
    size: int
    seated: tuple[outlines.IndexedPod, ...]


def _group(template: JsonObject, where: str, members: Sequence[pods.Pod], revisions: Sequence[JsonObject]) -> _Group:
    """Put a group together; while a new size is rolled out, groups that are still old keep theirs."""
    seated = tuple(outlines.IndexedPod(outlines.index(member, WORKER_INDEX), member) for member in members)
    leader = max(
        (seat.pod for seat in seated if seat.index == 0), key=lambda pod: (not pod.deleting, pod.created), default=None
    )
    size = outlines.amount(template.get("size"), 1, where, "spec.leaderWorkerTemplate.size")
    if leader is not None:
        revision = leader.labels.get(REVISION)
        seated = tuple(seat for seat in seated if seat.pod.labels.get(REVISION) == revision)
        size = _size(leader, [seat.pod for seat in seated if seat.index], size)
        template = _as_of(revision, template, revisions)
    return _Group(
        template, where, size, tuple(replace(seat, pod=_without_leader_affinity(seat.pod, leader)) for seat in seated)
    )


def _as_of(revision: str | None, template: JsonObject, revisions: Sequence[JsonObject]) -> JsonObject:
    """Return a set's ``leaderWorkerTemplate`` with the pod templates of a revision, if that is known.

    Workers are made from the revision of their leader. Below a ``partition`` that may be an old one for good.
    """
    for item in revisions:
        then = ((item.get("data") or {}).get("spec") or {}).get("leaderWorkerTemplate")
        if then and outlines.labels(item).get(REVISION) == revision:
            return {**template, **{key: then.get(key) for key in TEMPLATES}}
    return template


def _size(leader: pods.Pod, workers: Sequence[pods.Pod], wanted: int) -> int:
    """Return the size of a group by its newest worker, else by its leader; `wanted` is that of the set.

    An old leader that is made again during a rollout still names the old size, but gets the workers of the new one.
    """
    living = [pod for pod in workers if not (pod.gone or pod.deleting)]
    if wanted == 1 and not workers:
        return wanted
    source = max(living, key=lambda pod: pod.created, default=leader)
    field = f"metadata.annotations[{SIZE}]"
    return outlines.written(source.annotations.get(SIZE), f"pod {source.key}", field) or wanted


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
    return any(label.key == SUBGROUP_KEY for label in term.pods.labels)


def _without_leader_affinity(pod: pods.Pod, leader: pods.Pod | None) -> pods.Pod:
    """Return a pod of a subgroup without its affinity to the others, unless kube-scheduler has placed its leader.

    Its segment takes a replacement to them. With the affinity it would ask for other nodes than they do, and be in none.
    """
    if not any(map(of_subgroup, pod.affinity)):
        return pod
    unplanned = leader.labels if leader and leader.node and names.PLANNED_RANK not in leader.annotations else {}
    if unplanned.get(SUBGROUP_KEY, "") == pod.labels.get(SUBGROUP_KEY):
        return pod
    own = SUBGROUP_KEY, GROUP_KEY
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
    own = (whole.required, EXCLUSIVE), (_level_of_workers(group), "the level of the workers")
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
    followers = gangs.Followers(required or _leader_affinity_label(group) or CLUSTER, group.size - 1)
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


def _leader_affinity_label(group: _Group) -> str:
    """Return the node label of which the workers' affinity wants the value of their own leader; "" for none."""
    template = group.template.get("workerTemplate") or {}
    for leader in (seat.pod for seat in group.seated if seat.index == 0):
        own = {key: value for key, value in leader.labels.items() if key in (NAME, GROUP_INDEX, GROUP_KEY)}
        metadata = {"namespace": leader.namespace, "labels": {**outlines.labels(template), **own}}
        for term in pod_spreading.terms(metadata, template.get("spec") or {}):
            of_group = any(label.key in (GROUP_INDEX, GROUP_KEY) for label in term.pods.labels)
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
        (notes[SUBGROUP_EXCLUSIVE] for notes in sources if SUBGROUP_EXCLUSIVE in notes),
        "",
    )


def _part(group: _Group, role: str, slots: range, template: JsonObject) -> outlines.RoleOutline:
    seated = tuple(seat for seat in group.seated if seat.index in slots)
    where = f"{group.where}, {role} template"
    return outlines.RoleOutline(role, where, slots, seated, full=len(slots), template=template)
