"""Treats each LeaderWorkerSet replica as one gang, or as two if the workers are created after the leader.

The controller creates the workers when the leader is ready (``startupPolicy: LeaderReady``) or bound
(an exclusive topology). A single gang would then wait forever, so the leader is one gang and the workers are a second
gang in the leader's domain.

Subgroups with a topology become segments: runs of consecutive workers that share a domain. The first subgroup may
include the leader, which can have different requests or be an extra pod. Its workers then form a separate role that
shares the leader's domain.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import annotations, gangs, names, reasons
from scheduler.inputs.objects import pod_spreading, pods, service_specs
from scheduler.inputs.workloads import (
    gang_names,
    gang_specs,
    identities,
    interfaces,
    observed_gangs,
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

# Annotations of pods. The last two come from the set's annotations of the same names, or from its placementPolicy.
SIZE = "leaderworkerset.sigs.k8s.io/size"
EXCLUSIVE = "leaderworkerset.sigs.k8s.io/exclusive-topology"
SUBGROUP_EXCLUSIVE = "leaderworkerset.sigs.k8s.io/subgroup-exclusive-topology"

INTENDED = "disaggregatedset.x-k8s.io/initial-replicas"
"""The annotation on a set with the number of replicas that its DisaggregatedSet is going to give it."""

SETS = watched_kinds.WatchedKind[JsonObject](
    "leaderworkerset.x-k8s.io", "leaderworkersets", ("v1",), "Each replica is a gang.", KIND
)
REVISIONS = watched_kinds.WatchedKind[JsonObject](
    "apps",
    "controllerrevisions",
    ("v1",),
    "The templates of a LeaderWorkerSet's replicas that are not updated yet. Only revisions with its label are asked for.",
    alias="revisions",
    label=NAME,
)

_INDEX = re.compile(r"[0-9]{1,9}", re.ASCII)
_HASH = re.compile(r"(?![0-9]{1,9}$)[0-9a-z]{5,63}", re.ASCII)
"""The group index with ``groupIdentity: Hash``. A Deployment then creates the leaders, and no group is recreated."""

WORKERS = "workers"
WORKER, BESIDE = "worker", "worker-beside-leader"
"""The worker role names. Both roles belong to the Kueue pod set named by `WORKER`."""
FIRST = "subgroup 0"
CLUSTER = "cluster"
"""The root topology level, which always exists and has a single domain."""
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
"""Annotations that constrain the placement of a template's pods relative to each other."""


class LeaderWorkerSet(interfaces.WorkloadOperator):
    """The operator that treats each LeaderWorkerSet replica as a gang."""

    kind, prefix, suffix = KIND, "lws", r"(?:\d+|[0-9a-f]{40})"
    revision_label = REVISION
    watches = (SETS, REVISIONS)
    is_service = starts_roles_whole = recreates_controllers = expects_followers = first_pod_leads = True
    pod_set_names = {BESIDE: WORKER}
    exclusive_labels = {GROUP_KEY: (EXCLUSIVE, KIND, "group"), SUBGROUP_KEY: (SUBGROUP_EXCLUSIVE, KIND, "subgroup")}
    spec_types = {
        "LeaderWorkerSetSpec": "groupIdentity groupReplacementPolicy leaderWorkerTemplate:LeaderWorkerTemplate "
        "networkConfig placementPolicy podTerminationPolicy replicas rolloutStrategy scheduling startupPolicy",
        "LeaderWorkerTemplate": "leaderTemplate:PodTemplate maxGroupRestarts persistentVolumeClaimRetentionPolicy "
        "restartBackoff restartPolicy size subGroupPolicy volumeClaimTemplates workerTemplate:PodTemplate",
    }

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return pod.labels.get(NAME, "")

    def gang_identity_of_pod(self, pod: pods.Pod, owner: str) -> observed_gangs.Identity | None:
        """Return the gang of the pod's replica, from its group index label or else its name.

        A leader is named ``<set>-<group>``, so this works before the set's webhook has added the label.
        """
        group = pod.labels.get(GROUP_INDEX) or pod.name.removeprefix(f"{owner}-")
        return replica(pod.namespace, owner, group) if _INDEX.fullmatch(group) or _is_hashed(pod) else None

    def find_leader_of_worker(self, pod: pods.Pod, objects: gang_specs.Objects) -> pods.Pod | None:
        """A leader that is younger than the worker belongs to the replica that replaces the worker's."""
        if pod.labels.get(WORKER_INDEX) == "0":
            return None
        leaders = (
            other
            for other in objects.pods_with_label(NAME, pod.labels[NAME])
            if (other.namespace, other.labels.get(WORKER_INDEX)) == (pod.namespace, "0")
            and other.labels.get(GROUP_INDEX) == pod.labels.get(GROUP_INDEX)
        )
        return next((each for each in leaders if not each.deleting and each.created <= pod.created), None)

    def counts_restart_for_lost_worker(self, item: JsonObject) -> bool:
        group = (item.get("spec") or {}).get("leaderWorkerTemplate") or {}
        counts = any(group.get(name) is not None for name in ("maxGroupRestarts", "restartBackoff"))
        return counts and group.get("restartPolicy") not in ("None", "Default")

    def read_service_spec(self, item: JsonObject) -> service_specs.ServiceSpec:
        group = (item.get("spec") or {}).get("leaderWorkerTemplate") or {}
        worker, size = group.get("workerTemplate"), group.get("size")
        leader = service_specs.with_devices(item, group.get("leaderTemplate") or worker)
        workers = service_specs.with_devices(item, worker, size - 1 if isinstance(size, int) else 0)
        announced = "0" if "deletionTimestamp" in item["metadata"] else gang_specs.annotations(item).get(INTENDED, "")
        return replace(
            _service_spec(item),
            templates=leader + workers,
            announced=int(announced) if _INDEX.fullmatch(announced) else None,
        )

    def first_stage_identity(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        return replace(identity, name=identity.name.partition(".")[0])

    def expected_gang_identities(
        self, namespace: str, name: str, item: JsonObject
    ) -> Iterator[observed_gangs.Identity]:
        count = gang_specs.amount(
            (item.get("spec") or {}).get("replicas"), 1, f"{KIND} {namespace}/{name}", "spec.replicas"
        )
        return (replica(namespace, name, str(group)) for group in range(count))

    def job_of_kueue_workload(self, metadata: JsonObject) -> pods.Owner | None:
        """Return a Workload's LeaderWorkerSet, from a non-controller owner reference or a MultiKueue copy's annotations."""
        notes = metadata.get("annotations") or {}
        if identities.is_copy(metadata) and notes.get(well_known.KUEUE_OWNER_KIND, "").endswith(f"Kind={KIND}"):
            return pods.Owner(kind=KIND, name=notes.get(well_known.KUEUE_OWNER_NAME, ""))
        sets = (each for each in metadata.get("ownerReferences") or () if each.get("kind") == KIND)
        return next((pods.Owner(each["apiVersion"], KIND, each["name"], each["uid"]) for each in sets), None)

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        namespace, group = (
            item["metadata"].get("namespace", ""),
            gang_specs.annotations(item).get(well_known.KUEUE_COMPONENT, ""),
        )
        return replica(namespace, owner.name, group) if owner.kind == KIND and _INDEX.fullmatch(group) else None

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe a replica as one gang, or as a leader gang followed by a worker gang."""
        item = gang_specs.required(objects, KIND, identity.namespace, identity.owner)
        where = f"LeaderWorkerSet {identity.namespace}/{identity.owner}"
        spec = item["spec"]
        revisions = objects.labelled(REVISIONS, identity.namespace, identity.owner)
        group = _group(spec.get("leaderWorkerTemplate") or {}, where, members, revisions)
        admitted = {
            key: objects.after_admission(identity.namespace, group.template.get(key) or {}) for key in TEMPLATES
        }
        group = replace(group, template={**group.template, **admitted})
        exclusive = _exclusive_level(item, group)
        owner = gang_specs.owner_of(item, API, KIND)
        level = _subgroup_level(item, members)
        alone = exclusive or level
        apart = gangs.Apart(alone, f"LeaderWorkerSets of namespace {identity.namespace}") if alone else None
        whole = gang_specs.GangSpec(identity, owner, where, (), item, required=exclusive, apart=apart)
        late = _came_late(group, identity)
        if late is None:
            late = bool(exclusive) or spec.get("startupPolicy") == "LeaderReady"
        if group.size < 2 or not late:
            return (_together(whole, group, level),)
        return _in_stages(replace(whole, in_all_stages=group.size), group, level)

    def find_follower_gang(self, leader: observed_gangs.Identity, role: str, index: int) -> observed_gangs.Identity:
        return identities.staged(leader, WORKERS)

    def templates_reservable_in_advance(self, item: JsonObject) -> Iterator[JsonObject]:
        yield ((item.get("spec") or {}).get("leaderWorkerTemplate") or {}).get("workerTemplate") or {}

    def placeholder_workload_and_job_labels(
        self, identity: observed_gangs.Identity, part: gang_specs.RoleSpec
    ) -> tuple[str, str]:
        return identity.name, ""

    def is_pod_group_exclusive_to_gang(self, identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
        """Return whether `group` is named like the PodGroup that the set creates for this replica and a revision."""
        return f"{group}-".startswith(f"{identity.owner}-{pod.labels.get(GROUP_INDEX)}-")

    def affinity_subgroup_of_pod(self, pod: pods.Pod) -> str | None:
        return pod.labels.get(SUBGROUP_KEY)

    def is_subgroup_affinity_term(self, term: pod_spreading.AffinityTerm) -> bool:
        return of_subgroup(term)

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        if not super().would_recreate_missing_pods(stage, objects):
            return False
        identity, item = self.first_stage_identity(stage), self.object_with_gang_settings(stage, objects)
        if any(map(_is_hashed, _leaders(identity, objects))):
            return True
        replicas = (item.get("spec") or {}).get("replicas")
        replicas = 1 if replicas is None else replicas
        return _is_replica(identity, replicas) or _is_surge(identity, item, replicas, objects)

    def is_blocked_by_older_replicas(self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> bool:
        """Return whether a lower-numbered replica of another revision holds devices. Rollouts update the highest first."""
        return any(
            pod.namespace == own.namespace
            and pod.node
            and pod.has_devices
            and not (pod.is_finished_or_abandoned or pod.deleting)
            for own in (member.pod for member in workload.members[:1])
            for pod in objects.pods_with_label(NAME, workload.identity.owner)
            if pod.labels.get(REVISION) != own.labels.get(REVISION) and _number(pod) < _number(own)
        )

    def describe_pod_creation_obstacle(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        """Return a message if the workers' StatefulSet was scaled by hand, which no controller reverts, else ""."""
        for leader in _leaders(self.first_stage_identity(identity), objects):
            size, ordinals = leader.annotations.get(SIZE, ""), objects.ordinals(leader.namespace, leader.name)
            if ordinals and size.isdecimal() and len(size) < 10 and len(ordinals) != int(size) - 1:
                has = f"StatefulSet {leader.name} has {reasons.format_count(len(ordinals), 'replica')}"
                return f"{has}, but its group needs {int(size) - 1}: scale it back, or change the size of the {KIND}"
        return ""

    def unranked_pod_message_and_is_error(
        self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str
    ) -> tuple[str, bool]:
        if problem:
            return f"pod {pod.name} has no rank and keeps its gate: {problem}", True
        return super().unranked_pod_message_and_is_error(identity, pod, problem)


def replica(namespace: str, name: str, group: str) -> observed_gangs.Identity:
    """Return the gang identity of one replica. The name is short enough for a stage suffix."""
    return observed_gangs.Identity(
        namespace, gang_names.fitting(f"lws-{name}-{group}", gang_names.LENGTH - 9), KIND, name
    )


def _is_hashed(pod: pods.Pod) -> bool:
    return bool(_HASH.fullmatch(pod.labels.get(GROUP_INDEX, "")))


def _number(pod: pods.Pod) -> int:
    number = pod.labels.get(GROUP_INDEX, "")
    return int(number) if number.isdecimal() else 0


def _leaders(identity: observed_gangs.Identity, objects: gang_specs.Objects) -> list[pods.Pod]:
    return [pod for pod in objects.members(identity) if pod.labels.get(WORKER_INDEX) == "0" and not pod.deleting]


def _service_spec(item: JsonObject) -> service_specs.ServiceSpec:
    limits = ((item.get("spec") or {}).get("rolloutStrategy") or {}).get("rollingUpdateConfiguration") or {}
    return service_specs.rolling(service_specs.read(item), limits, "spec.rolloutStrategy.rollingUpdateConfiguration")


def _is_surge(identity: observed_gangs.Identity, item: JsonObject, replicas: int, objects: gang_specs.Objects) -> bool:
    """Return whether a gang is a surge replica that a rolling update still needs.

    With a partition, this can last for days.

    The status shows how many replicas are not updated. The set also keeps surge replicas for unready ones, which is
    only visible from a leader that is not being deleted.
    """
    spec = _service_spec(item)
    surge = min(replicas, spec.surge)
    if not _is_replica(identity, replicas + surge):
        return False
    status = item.get("status") or {}
    old = min(replicas, status.get("replicas", 0) - status.get("updatedReplicas", 0))
    needed = surge if old > surge else old - spec.unavailable
    return _is_replica(identity, replicas + needed) or bool(_leaders(identity, objects))


def _is_replica(identity: observed_gangs.Identity, replicas: int) -> bool:
    """Return whether a gang's replica index is below `replicas`. This also works for long names that end in a hash."""
    group = identity.name.removeprefix(f"lws-{identity.owner}-")
    if group.isdigit() and identity == replica(identity.namespace, identity.owner, group):
        return int(group) < replicas
    groups = range(min(replicas, annotations.MAX_PODS))
    return any(identity == replica(identity.namespace, identity.owner, str(group)) for group in groups)


@dataclass(frozen=True, slots=True)
class _Group:
    """One LeaderWorkerSet replica: its size, its template, and its pods that have the leader's revision."""

    template: JsonObject
    where: str
    size: int
    indexed_pods: tuple[gang_specs.IndexedPod, ...]


def _group(template: JsonObject, where: str, members: Sequence[pods.Pod], revisions: Sequence[JsonObject]) -> _Group:
    """Assemble a replica from its pods. During a rollout, an old replica keeps its old size and templates."""
    indexed_pods = tuple(gang_specs.IndexedPod(gang_specs.index(member, WORKER_INDEX), member) for member in members)
    leader = max(
        (indexed.pod for indexed in indexed_pods if indexed.index == 0),
        key=lambda pod: (not pod.deleting, pod.created),
        default=None,
    )
    size = gang_specs.amount(template.get("size"), 1, where, "spec.leaderWorkerTemplate.size")
    if leader is not None:
        revision = leader.labels.get(REVISION)
        indexed_pods = tuple(indexed for indexed in indexed_pods if indexed.pod.labels.get(REVISION) == revision)
        size = _size(leader, [indexed.pod for indexed in indexed_pods if indexed.index], size)
        template = _as_of(revision, template, revisions)
    return _Group(
        template,
        where,
        size,
        tuple(replace(indexed, pod=_without_leader_affinity(indexed.pod, leader)) for indexed in indexed_pods),
    )


def _as_of(revision: str | None, template: JsonObject, revisions: Sequence[JsonObject]) -> JsonObject:
    """Return the ``leaderWorkerTemplate`` with the pod templates of the given ControllerRevision, if that is cached.

    Workers are created from their leader's revision. Below a ``partition``, that may stay an old revision indefinitely.
    """
    for item in revisions:
        then = ((item.get("data") or {}).get("spec") or {}).get("leaderWorkerTemplate")
        if then and gang_specs.labels(item).get(REVISION) == revision:
            return {**template, **{key: then.get(key) for key in TEMPLATES}}
    return template


def _size(leader: pods.Pod, workers: Sequence[pods.Pod], wanted: int) -> int:
    """Return a replica's size from the annotation on its newest worker, else its leader, else the set's size `wanted`.

    An old leader that is recreated during a rollout still has the old size, but gets workers for the new size.
    """
    living = [pod for pod in workers if not (pod.is_finished_or_abandoned or pod.deleting)]
    if wanted == 1 and not workers:
        return wanted
    source = max(living, key=lambda pod: pod.created, default=leader)
    field = f"metadata.annotations[{SIZE}]"
    return gang_specs.written(source.annotations.get(SIZE), f"pod {source.key}", field) or wanted


def _came_late(group: _Group, identity: observed_gangs.Identity) -> bool | None:
    """Return whether the existing workers were placed as a separate gang after their leader, or None if none is placed.

    Changing ``startupPolicy`` does not recreate pods, so it only affects future pods. Terminating workers count too,
    because their devices still belong to the gang that they were placed with.
    """
    workers = (
        indexed.pod for indexed in group.indexed_pods if indexed.index and not indexed.pod.is_finished_or_abandoned
    )
    placed = {pod.labels.get(names.GANG) for pod in workers if pod.ungated}
    if identities.staged(identity, WORKERS).name in placed:
        return True
    return False if identity.name in placed else None


def of_subgroup(term: pod_spreading.AffinityTerm) -> bool:
    """Return whether the LeaderWorkerSet webhook added this affinity term for a subgroup."""
    return any(label.key == SUBGROUP_KEY for label in term.pods.labels)


def _without_leader_affinity(pod: pods.Pod, leader: pods.Pod | None) -> pods.Pod:
    """Remove a subgroup pod's affinity to its peers, unless kube-scheduler placed the leader of that subgroup.

    The segment constraint already places a replacement with its peers. With the affinity, its node constraints would
    differ from theirs, and it would belong to no segment.
    """
    if not any(map(of_subgroup, pod.affinity)):
        return pod
    unplanned = leader.labels if leader and leader.node and names.PLANNED_RANK not in leader.annotations else {}
    if unplanned.get(SUBGROUP_KEY, "") == pod.labels.get(SUBGROUP_KEY):
        return pod
    own = SUBGROUP_KEY, GROUP_KEY
    left = (term for term in pod.affinity if term.apart or not any(label.key in own for label in term.pods.labels))
    return replace(pod, affinity=tuple(left))


def _together(whole: gang_specs.GangSpec, group: _Group, level: str) -> gang_specs.GangSpec:
    """Describe leader and workers as one gang. They form a single role if they share a template and a topology rule."""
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
    """Return whether the leader pod was created from the worker template, before a ``leaderTemplate`` was added.

    The evidence is an annotation for groups of several co-located pods, which a single pod cannot fill.
    """
    template = gang_specs.annotations(group.template.get("leaderTemplate") or {})
    leaders = [indexed.pod.annotations for indexed in group.indexed_pods if indexed.index == 0]
    keys = names.SEGMENT_SIZE, well_known.KUEUE_SLICE_SIZE
    return any(notes.get(key, "1") != "1" and key not in template for notes in leaders for key in keys)


def _share_topology(whole: gang_specs.GangSpec, group: _Group) -> bool:
    """Return whether leader and workers have the same, non-empty topology request. An old leader's may differ."""
    template = gang_specs.annotations(group.template.get("workerTemplate") or {})
    declared = [
        indexed.pod.annotations for indexed in group.indexed_pods if not indexed.pod.is_finished_or_abandoned
    ] or [template]
    asked = {tuple(notes.get(key) for key in AMONG_PODS) for notes in declared}
    for_roles = {names.SEGMENT_SIZE, names.SPREAD_LEVEL} & set(gang_specs.annotations(whole.item))
    return len(asked) == 1 and (any(asked.pop()) or bool(for_roles))


def _in_stages(whole: gang_specs.GangSpec, group: _Group, level: str) -> tuple[gang_specs.GangSpec, ...]:
    """Split a replica into a leader gang and a worker gang that is constrained to the leader's domains."""
    sources = (whole.item, group.template.get("workerTemplate") or {})
    required = whole.required or next(
        filter(None, (gang_specs.annotations(source).get(names.REQUIRED_LEVEL) for source in sources)), ""
    )
    beside, node = _beside_leader(group, level), ranks.node_of_leader(group.indexed_pods, 0)
    followers = gangs.Followers(required or _leader_affinity_label(group) or CLUSTER, group.size - 1)
    # The leader cannot move later, so its domain must have capacity for its subgroup.
    if beside and (not required or group.template.get("leaderTemplate")):
        followers = gangs.Followers(level, beside)
    parts = tuple(replace(part, numbers=range(1, len(part.slots) + 1)) for part in _workers(group, level))
    shared = required if whole.required or _shares_level(whole, group) else ""
    levels = {part.role: level if part.role == BESIDE else shared for part in parts}
    workers = replace(
        whole,
        identity=identities.staged(whole.identity, WORKERS),
        apart=None,  # the workers follow their leader
        parts=parts,
        within=tuple(observed_gangs.AssignedDomain(role, at, node=node) for role, at in levels.items() if at),
    )
    leader = _followed(group, followers)
    if leader.followers is None and leader.claims:  # the workers select other nodes, so they are planned as roles
        return replace(whole, parts=(leader,), later=(workers,)), workers
    return replace(whole, parts=(leader,), required=""), workers


def _leader_affinity_label(group: _Group) -> str:
    """Return the topology key of the workers' required pod affinity to their own leader, or ""."""
    template = group.template.get("workerTemplate") or {}
    for leader in (indexed.pod for indexed in group.indexed_pods if indexed.index == 0):
        own = {key: value for key, value in leader.labels.items() if key in (NAME, GROUP_INDEX, GROUP_KEY)}
        metadata = {"namespace": leader.namespace, "labels": {**gang_specs.labels(template), **own}}
        for term in pod_spreading.terms(metadata, template.get("spec") or {}):
            of_group = any(label.key in (GROUP_INDEX, GROUP_KEY) for label in term.pods.labels)
            if of_group and not term.apart and term.pods.selects(leader.namespace, leader.labels, {}):
                return term.topology
    return ""


def _shares_level(whole: gang_specs.GangSpec, group: _Group) -> bool:
    """Return whether the topology level that the workers require also applies to their leader.

    It does not if the leader has no devices, because kube-scheduler places it freely. Nor does it for a leader that
    targets different nodes, unless the set itself requires the level.
    """
    leader, workers = (
        _leader(group),
        _part(group, WORKER, range(1, group.size), group.template.get("workerTemplate") or {}),
    )
    if workers.claims and not leader.claims:
        return False
    return names.REQUIRED_LEVEL in gang_specs.annotations(whole.item) or gang_specs.same_nodes(
        workers.template, leader.template
    )


def _leader(group: _Group) -> gang_specs.RoleSpec:
    template = group.template.get("leaderTemplate") or group.template.get("workerTemplate") or {}
    return _part(group, "leader", range(1), template)


def _followed(group: _Group, followers: gangs.Followers) -> gang_specs.RoleSpec:
    """Return the leader's role with a reservation for its future workers, unless they target different nodes."""
    leader, template = _leader(group), group.template.get("workerTemplate") or {}
    if not group.template.get("leaderTemplate"):
        return replace(leader, followers=followers)
    if not gang_specs.same_nodes(template, leader.template):
        return leader
    return replace(leader, followers=followers, followed_by=_part(group, WORKER, range(1, 2), template))


def _workers(group: _Group, level: str) -> tuple[gang_specs.RoleSpec, ...]:
    """Return the non-empty worker roles: the workers in the leader's subgroup, and all other workers."""
    template, border = group.template.get("workerTemplate") or {}, 1 + _beside_leader(group, level)
    beside = replace(_part(group, WORKER, range(1, border), template), role=BESIDE)
    others = _exclusively(_part(group, WORKER, range(border, group.size), template), _segment(group, level))
    return tuple(part for part in (beside, others) if part.slots)


def _includes_leader(group: _Group) -> bool:
    policy = group.template.get("subGroupPolicy") or {}
    return bool(policy) and policy.get("subGroupPolicyType") != "LeaderExcluded"


def _beside_leader(group: _Group, level: str) -> int:
    """Return how many workers are in the leader's subgroup and must share its domain.

    If the subgroup size divides the number of workers, as size 1 always does, the leader is an extra pod in the first
    subgroup.
    """
    segment = _segment(group, level)
    if segment is None or not _includes_leader(group):
        return 0
    return min(group.size - 1, segment.size - 1 if (group.size - 1) % segment.size else segment.size)


def _level_of_workers(group: _Group) -> str:
    """Return the required topology level in the worker template's annotations, or "". It spans all worker roles."""
    notes = gang_specs.annotations(group.template.get("workerTemplate") or {})
    return notes.get(names.REQUIRED_LEVEL) or notes.get(well_known.KUEUE_REQUIRED) or ""


def _exclusively(part: gang_specs.RoleSpec, segment: gangs.Segment | None) -> gang_specs.RoleSpec:
    """Return the role constrained so that each subgroup (`segment`) gets its own domain."""
    return replace(part, segment=segment, spread=gangs.Spread(segment.level, segment.size) if segment else None)


def _segment(group: _Group, level: str) -> gangs.Segment | None:
    """Return the constraint that keeps each subgroup in one domain of `level`, or None.

    Without a level, subgroups do not affect placement.
    """
    policy = group.template.get("subGroupPolicy") or {}
    size = gang_specs.amount(
        policy.get("subGroupSize"), 0, group.where, "spec.leaderWorkerTemplate.subGroupPolicy.subGroupSize"
    )
    return gangs.Segment(size, level) if size and level else None


def _exclusive_level(item: JsonObject, group: _Group) -> str:
    """Return the level of which the replica gets a domain of its own, or "".

    The controller goes by the leader's annotation, so an old replica keeps its level during a rollout.
    """
    leaders = (indexed.pod for indexed in group.indexed_pods if indexed.index == 0 and not indexed.pod.deleting)
    return (
        next((leader.annotations.get(EXCLUSIVE) for leader in leaders), "")
        or _level_of_policy(item["spec"].get("placementPolicy") or {})
        or gang_specs.annotations(item).get(EXCLUSIVE, "")
    )


def _level_of_policy(policy: JsonObject) -> str:
    return str(policy.get("topology") or "") if policy.get("type") == "ExclusiveTopology" else ""


def _subgroup_level(item: JsonObject, members: Sequence[pods.Pod]) -> str:
    if level := _level_of_policy((item["spec"].get("placementPolicy") or {}).get("subGroup") or {}):
        return level
    sources = [gang_specs.annotations(item), *(member.annotations for member in members)]
    return next(
        (notes[SUBGROUP_EXCLUSIVE] for notes in sources if SUBGROUP_EXCLUSIVE in notes),
        "",
    )


def _part(group: _Group, role: str, slots: range, template: JsonObject) -> gang_specs.RoleSpec:
    indexed_pods = tuple(indexed for indexed in group.indexed_pods if indexed.index in slots)
    where = f"{group.where}, {role} template"
    return gang_specs.RoleSpec(role, where, slots, indexed_pods, full=len(slots), template=template)
