"""Adapters for the released functions and tables that the operator classes and `outlines.Objects` replaced."""

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.model import names
from scheduler.inputs.cluster import foreign_devices, gang_index, mirror, mirrored_objects
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import (
    holds,
    identities,
    interfaces,
    observed_gangs,
    operators,
    outlines,
    replacements,
    well_known,
)
from scheduler.inputs.workloads.groups import batch_pod_groups, group_objects, task_minimums, unread_keys
from scheduler.inputs.workloads.operators import (
    coscheduling,
    jobs,
    jobsets,
    kai,
    koordinator,
    labelled_groups,
    leader_worker_sets,
    spark,
    volcano,
    yunikorn,
)
from scheduler.inputs.workloads.operators.spark import driver_gates, drivers, executors

Identity = observed_gangs.Identity
Members = Sequence[pods.Pod]
Lookup = Callable[[str, str, str], Any]
Reader = Callable[[Identity, Members, Any], tuple[outlines.GangOutline, ...]]
_KNOWN = operators.registry()

# Pseudo-kinds that callers passed to a lookup function to query data other than API objects.
GRANTED, REVISIONS, NAMESPACE, SINGLE_POD = "Granted", "Revisions", "Namespace", "SinglePod"
SHARED_GROUP, NAMED_GROUP, WATCHED, TENANT = "SharedGroup", "NamedGroup", "Watched", "Tenant"
TIERS, KAI_TOPOLOGY = "Tiers", "KaiTopology"


class _Function(outlines.Objects):
    """Looks up API objects through an earlier release's function, which cannot find pods, StatefulSets or Queues."""

    def __init__(self, find: Lookup) -> None:
        self._find = find

    def _field(self, field: str, kind: str, namespace: str = "", name: str = "") -> Any:
        return (self._find(kind, namespace, name) or {}).get(field)

    def get(self, kind: str, namespace: str, name: str) -> Any:
        return self._find(kind, namespace, name) if kind in PLURALS else None

    def projected(self, kind: Any, name: str) -> Any:
        if kind is koordinator.NETWORKS:
            return tuple((self._field("layers", TIERS) or {}).items())
        return self._find(KAI_TOPOLOGY, "", name) if kind is kai.TOPOLOGIES else None

    def labelled(self, kind: Any, namespace: str, value: str) -> Any:
        return self._field("items", REVISIONS, namespace, value) or ()

    def is_watched(self, kind: Any) -> bool:
        return self._find(WATCHED, "", kind.kind) is not None

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        return outlines.labels(self._find(NAMESPACE, "", name) or {})

    def tiers(self) -> Any:
        return self._field("tiers", TIERS) or ()

    def is_level(self, name: str) -> bool:
        return name not in (self._field("unknown", TIERS) or ())

    def has_quota(self, tenant: str) -> bool:
        return self._find(TENANT, "", tenant) is not None

    def pods_naming(self, namespace: str, group: str) -> Any:
        return self._field("pods", NAMED_GROUP, namespace, group) or ()

    def gangs_sharing(self, namespace: str, group: str) -> Any:
        return self._field("gangs", SHARED_GROUP, namespace, group) or ()

    def admitted_pods(self, namespace: str, uid: str) -> int:
        return self._field("pods", GRANTED, namespace, uid) or 0

    def has_standalone_pod(self, namespace: str, group: str) -> bool:
        return self._find(SINGLE_POD, namespace, group) is not None


def typed(objects: outlines.Objects | Lookup) -> outlines.Objects:
    """Adapt an earlier release's lookup function to `Objects`, the interface for reading API objects, unless it is one."""
    return objects if isinstance(objects, outlines.Objects) else _Function(objects)


def look_up(self: outlines.Objects, kind: str, namespace: str, name: str) -> Any:
    """Look up an API object or a pseudo-kind, and return the result in the format of the released lookup functions."""

    def tiers() -> JsonObject:
        layers = self.projected(koordinator.NETWORKS, "default") or ()
        return {
            "tiers": tuple(self.tiers()),
            "unknown": {called for _, called in self.tiers() if not self.is_level(called)},
            "layers": {layer: label if self.is_level(label) else "" for layer, label in layers},
        }

    answers: dict[str, Callable[[], Any]] = {
        NAMESPACE: lambda: (
            ((labels := self.namespace_labels(name)) and {"metadata": {"name": name, "labels": labels}}) or None
        ),
        SHARED_GROUP: lambda: {"gangs": self.gangs_sharing(namespace, name)},
        NAMED_GROUP: lambda: {"pods": self.pods_naming(namespace, name)},
        WATCHED: lambda: {} if self.is_watched(_KNOWN.kinds[name]) else None,
        TIERS: tiers,
        KAI_TOPOLOGY: lambda: self.projected(kai.TOPOLOGIES, name),
        TENANT: lambda: {"metadata": {"name": name}} if self.has_quota(name) else None,
        REVISIONS: lambda: {"items": self.labelled(leader_worker_sets.REVISIONS, namespace, name)},
        GRANTED: lambda: {"pods": self.admitted_pods(namespace, name)},
        SINGLE_POD: lambda: (
            {"metadata": {"namespace": namespace}} if self.has_standalone_pod(namespace, name) else None
        ),
    }
    return answers[kind]() if kind in answers else self.get(kind, namespace, name)


def view_object(self: gang_views.GangView, kind: str, namespace: str, name: str) -> Any:
    """Look up a workload object or a pseudo-kind through a `GangView`, in the released format."""
    if kind == SINGLE_POD and (single := self.cache.gangs.single(namespace, name)):
        return {"metadata": {"namespace": namespace, "name": single}}
    return look_up(self.objects, kind, namespace, name)


def nothing(kind: str, namespace: str, name: str) -> None:
    """A lookup function that always returns None."""


def revisions(self: gang_index.GangIndex, namespace: str, owner: str) -> list[mirror.Key]:
    """Return the ControllerRevisions of a LeaderWorkerSet."""
    return self.labelled(leader_worker_sets.REVISIONS.store, namespace, owner)


def _kinds(trait: str) -> tuple[str, ...]:
    return tuple(kind for kind, each in _KNOWN.gangs.items() if getattr(each, trait))


def _keys(member: str) -> tuple[str, ...]:
    return tuple(key for each in _KNOWN.schedulers for key in getattr(each, member))


# Tables that the registry has replaced.
WITH_TEMPLATES, WITH_MINIMUM, GROUP_GANGS = _kinds("has_templates"), _kinds("has_minimum"), _kinds("is_group")
WITH_FIELD, WHOLE, LOOSE = _kinds("minimum_field"), _kinds("whole_roles"), _kinds("provisional")
GATING, GROUP_OBJECTS = _kinds("gates_members"), (*WITH_FIELD, *_kinds("nested"))
COMPANION_KINDS, OWN_GANGS = (identities.ANNOTATED, *GATING), (identities.STANDALONE, *WITH_TEMPLATES)
FIELDS = {kind: _KNOWN.gangs[kind].minimum_field for kind in WITH_FIELD}
PREFIXES = {each.prefix: kind for kind, each in _KNOWN.gangs.items()}
JOB_APIS = {kind: _KNOWN.kinds[kind].api_version for kind in _kinds("is_job")}
POD_SETS = dict(leader_worker_sets.LeaderWorkerSet.pod_set_names)
REVIEWED = tuple(kind for each in _KNOWN.workloads.values() for kind in each.reviewed_kinds)
BATCH_JOB = jobs.KIND, _KNOWN.kinds[jobs.KIND].api_version
TOGETHER = tuple(_KNOWN.unwatched_jobs)
LATE = {kind: job.late_pod_set for kind, job in _KNOWN.unwatched_jobs.items() if job.late_pod_set}
NAMING = ("StatefulSet", *(kind for kind, job in _KNOWN.unwatched_jobs.items() if job.keeps_pod_names))
POD_GROUP_KEYS = {key: group.watch.kind for key, group in _KNOWN.groups_by_key.items()}
_GROUPS = {each.pod_group.watch.kind: each.pod_group for each in _KNOWN.schedulers if each.pod_group}
VERSIONS = {kind: group.watch.api_version for kind, group in _GROUPS.items()}
BATCH_GROUPS = {kind: _KNOWN.kinds[kind].store for kind in POD_GROUP_KEYS.values()}
GROUP_STORES = {kind: _KNOWN.kinds[kind].store for kind in (*GROUP_OBJECTS, jobs.KIND, *BATCH_GROUPS)}
PLURALS = {kind: watch.store for kind, watch in _KNOWN.kinds.items()} | mirrored_objects.CORE_STORES
OWNER_STORES = tuple(PLURALS[kind] for kind in (*WITH_TEMPLATES, well_known.WORKLOAD))
QUEUE_STORE, NETWORK_STORE = volcano.QUEUES.store, koordinator.NETWORKS.store
COUNTED_GROUPS, MINIMUM_KEYS, TOPOLOGY_KEYS = _keys("name_keys"), _keys("minimum_keys"), _keys("topology_keys")
OWNER_KEYS, GROUPED = _keys("owner_keys"), _KNOWN.grouping_keys
GROUP_KEYS = _KNOWN.scheduler_keys - {coscheduling.GROUP}
UNREAD_GROUPS, QUEUE_KEYS = (*volcano.GROUPS, kai.GROUP), (kai.QUEUE, volcano.QUEUE)
OTHER_GANGS = (*UNREAD_GROUPS, yunikorn.TASK_GROUP, *COUNTED_GROUPS)
DOMAINS = tuple(each.domain for each in _KNOWN.schedulers if each.domain)
KNOWN_KEYS = frozenset((*_keys("known_keys"), *COUNTED_GROUPS, *MINIMUM_KEYS, *OTHER_GANGS))
IGNORED_KEYS = re.compile("|".join((*filter(None, (each.ignored_keys for each in _KNOWN.schedulers)), r"internal\..*")))
DEFAULT_QUEUES = (*group_objects.DEFAULT_QUEUES, koordinator.DEFAULT_QUOTA)
WITHOUT_WISH = (*(("queue", name) for name in DEFAULT_QUEUES), ("preemptibility", "preemptible"))
MINIMUM_FIELDS, LASTING_FIELDS = ("minMember", kai.LEAST_SUBGROUPS), kai.PodGroup.lasting_fields
LASTING_MARKS = (names.TENANT, names.PREEMPTIBLE, *_keys("protection_keys"))


def _reader(kind: str) -> Reader:
    def read(identity: Identity, members: Members, objects: Any) -> tuple[outlines.GangOutline, ...]:
        return _KNOWN.gangs[kind].outline(identity, members, typed(objects))

    return read


def _namer(kind: str) -> Callable[[str, str], Identity]:
    return lambda namespace, name: _KNOWN.gangs[kind].identity(namespace, name)


READERS = {kind: _reader(kind) for kind in _KNOWN.gangs if kind != identities.PREBUILT}
read_job, read_jobset, read_replica = READERS[jobs.KIND], READERS[jobsets.KIND], READERS[leader_worker_sets.KIND]
read_native, read_composite = READERS[well_known.POD_GROUP], READERS[well_known.COMPOSITE_POD_GROUP]
read_sigs, read_group = READERS[coscheduling.KIND], READERS[labelled_groups.KIND]
read_kueue, read_annotated = READERS[well_known.KUEUE_POD_GROUP], READERS[identities.ANNOTATED]
read_standalone = READERS[identities.STANDALONE]
job, jobset, prebuilt = _namer(jobs.KIND), _namer(jobsets.KIND), _namer(identities.PREBUILT)
composite, marked = _namer(well_known.COMPOSITE_POD_GROUP), _namer(labelled_groups.KIND)
renamed = property(replacements.is_renamed)


class Group(group_objects.PodGroup):
    """Constructs the `PodGroup` subclass that is registered for `kind`."""

    def __new__(cls, kind: str, namespace: str, name: str, item: JsonObject | None, objects: Any = nothing) -> Any:
        return _GROUPS[kind](namespace, name, item, typed(objects))


# Members that every PodGroup class once had. Now only those of Volcano or KAI have them.
group_kind = property(lambda group: group.watch.kind)


def no_policies(self: group_objects.PodGroup) -> list[task_minimums.Policy]:
    return []


def no_subgroups(self: group_objects.PodGroup) -> None:
    """Return no subgroups."""


def own_task(self: group_objects.PodGroup, pod: pods.Pod) -> tuple[str, None]:
    """Return the name of a pod's task, and None for the task's policy."""
    return self.task_of(pod), None


def stale(group: group_objects.PodGroup, members: Iterable[pods.Pod]) -> dict[str, list[pods.Pod]]:
    """Return the placed pods of each subgroup that is below its minimum."""
    return group.stale(members)


def sigs(namespace: str, name: str, objects: Any) -> group_objects.PodGroup:
    """Return a PodGroup of scheduling.x-k8s.io."""
    return coscheduling.PodGroup(namespace, name, typed(objects).get(coscheduling.KIND, namespace, name))


def awaited_queue(members: Iterable[pods.Pod], objects: Any, states: Mapping[tuple[str, str], str]) -> str:
    """Return a message if the pods wait for a Volcano Queue that is not open. `states` has the state of each Queue."""

    class WithStates(_Function):
        def projected(self, kind: Any, name: str) -> Any:
            return states.get(("", name))

    return batch_pod_groups.closed_queue(members, WithStates(objects))


def waits(pod: pods.Pod, jobsets: Mapping[tuple[str, str], JsonObject], claimed: Container[str], objects: Any) -> bool:
    """Return whether a pod without claims is created together with others of its gang that may have some."""
    identity, owners = identities.gang_of(pod, typed(objects)), _Function(lambda _, *key: jobsets.get(key))
    return (
        identity is not None and not pod.group and operators.of(identity).awaits_devices(identity, pod, claimed, owners)
    )


def joined(identity: Identity, objects: Any) -> Identity:
    """Return the identity of the gang that a PodGroup belongs to."""
    pod = pods.Pod(identity.namespace, "", "", "", {}, {}, group=identity.owner)
    is_group = identity.kind == well_known.POD_GROUP
    return (is_group and identities.gang_of(pod, typed(objects))) or identity


def is_part(pod: pods.Pod, objects: Any) -> bool:
    """Return whether the pod's Job is part of a larger gang, so that its pods must not start on their own."""
    return jobs.Job().is_part(pod, typed(objects))


def behind_first(stages: Sequence[outlines.GangOutline]) -> list[Identity]:
    """Return the separately scheduled parts of a JobSet that wait for the first one."""
    return jobsets.JobSet().blocked_stages(stages)


def lacking(identity: Identity, members: Members, objects: Any) -> int:
    """Return by how many pods a group is below its minimum."""
    return operators.of(identity).lacking(identity, members, typed(objects))


def lacking_of_pod_group(identity: Identity, members: Members, objects: Any) -> int:
    """Return how many pods a Kubernetes or coscheduling PodGroup lacks to reach its minimum, or 0 for other gangs."""
    return lacking(identity, members, objects) if identity.kind in WITH_FIELD else 0


def disagreement(workload: observed_gangs.ObservedGang, objects: Any) -> str:
    """Return a message if the pods of a group declare different minimum sizes."""
    return operators.of(workload.identity).disagreement(workload, typed(objects))


def unread(workload: observed_gangs.ObservedGang, objects: Any) -> Iterator[str]:
    """Yield a warning for each label, annotation or field of another scheduler that Muster ignores."""
    return iter(unread_keys.of(workload, typed(objects)))


def unread_shares(annotations: Mapping[str, str], scheduler: str | None) -> tuple[str, ...]:
    """Return a warning for each KAI annotation that requests a fraction of a GPU, which Muster ignores."""
    return tuple(unread_keys.on_template(annotations, scheduler))


def executors_text(workload: observed_gangs.ObservedGang) -> str:
    """Return a message suffix that explains why Spark executors start together."""
    return spark.Spark().minimum_advice(workload)


def is_named_after(identity: Identity, pod: pods.Pod, group: str) -> bool:
    """Return whether the named pod group belongs only to the workload that `identity` identifies."""
    return operators.of(identity).owns_group(identity, pod, group)


def coming_pods(asked: kueue.Workload, identity: Identity, objects: Any) -> kueue.Workload:
    """Return a Kueue Workload with its pod sets reduced to the pods that will request devices at the same time."""
    operator = _KNOWN.workloads.get(identity.kind)
    podsets = operator.pod_sets(identity, asked.podsets, typed(objects)) if operator else asked.podsets
    return replace(asked, podsets=tuple(podset for podset in podsets if podset.count) or asked.podsets)


def podless_advice(known: Any, workload: observed_gangs.ObservedGang) -> str:
    """Return a message suffix if the gang's operator creates no pods until Volcano admits the PodGroup."""
    return volcano.Volcano().missing_pods_advice(workload.identity, known.gangs.objects)


def successors(
    view: gang_views.GangView, identity: Identity, owners: Any, owned: bool, renamed: bool
) -> interfaces.Replacement:
    """Return whether a controller will recreate the gang's pods after the current ones are gone."""
    return operators.of(identity).replacement(identity, interfaces.Controllers(owners, owned, renamed), view.objects)


def successors_of_ending(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Any:
    """Return whether a controller will recreate the pods of a gang whose pods were all deleted externally."""
    return replacements.of_terminating(workload, view.objects)


def is_evicted_for_good(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> bool:
    """Return whether no pods will replace those of an evicted gang."""
    return replacements.is_evicted_for_good(workload, view.objects)


def _asker(question: str, kind: str = "") -> Callable[[gang_views.GangView, Identity], Any]:
    """Return a function that calls the method `question` of a gang's operator.

    If `kind` is given, the function returns an empty string for gangs of other kinds.
    """

    def ask(view: gang_views.GangView, identity: Identity) -> Any:
        return getattr(operators.of(identity), question)(identity, view.objects) if kind in ("", identity.kind) else ""

    return ask


comes_back, stopped_by, is_suspended = _asker("wants"), _asker("stopped_by"), _asker("is_suspended")
suspended_job, scaled_workers = _asker("obstacle", jobsets.KIND), _asker("obstacle", leader_worker_sets.KIND)


def has_marked_group(view: gang_views.GangView, identity: Identity) -> bool:
    """Return whether a group of another scheduler has a PodGroup that nobody has deleted."""
    return operators.of(identity).may_restart(identity, (), view.objects)


PODLESS_STORE, PODLESS_ADVICE = volcano.PodGroup.watch.store, volcano.PodGroup.podless_advice


def _applying(
    hold: holds.Hold,
) -> Callable[[Any, Any, observed_gangs.ObservedGang, float], observed_gangs.ObservedGang]:
    """Return a function that checks whether a gang that has not started must wait, and schedules its next evaluation."""

    def apply(core: Any, gang: Any, workload: observed_gangs.ObservedGang, now: float) -> observed_gangs.ObservedGang:
        started = gang.plan is not None or any(member.pod.place for member in workload.members)
        if started or not workload.complete or (verdict := hold(core, workload, now)) is None:
            return workload
        core.registry.look_at(gang, verdict.recheck_at)
        return verdict.workload

    return apply


executors_together = _applying(executors.hold_for_executors)
driver_awaited = _applying(drivers.hold_for_earlier_executors)


def queue_awaited(core: Any, gang: Any, workload: observed_gangs.ObservedGang) -> observed_gangs.ObservedGang:
    """Mark a gang as waiting if its Volcano Queue is not open, or if too few distinct devices exist for its claims."""

    def distinct(cluster: Any, seen: observed_gangs.ObservedGang, now: float) -> holds.Verdict | None:
        why = foreign_devices.too_few_distinct(core.cache, seen.gang) if seen.gang else ""
        return holds.wait(seen, why, release=True) if why else None

    return _applying(distinct)(core, gang, _applying(volcano.hold_for_queue)(core, gang, workload, 0.0), 0.0)


@dataclass(eq=False)
class DriverGates:
    """Holds Spark driver pods at their scheduling gate so that they start in order of priority and age."""

    core: Any

    def keeps(self, identity: Identity, pod: pods.Pod, now: float) -> bool:
        """Return whether a pod is a Spark driver that must stay gated, and report the reason once."""
        if held := driver_gates.hold_driver(self.core, identity, pod, now):
            self.core.registry.look_for(identity, held.recheck_at)
            if held.message and pod.uid not in self.core.reported_gates:
                self.core.reported_gates.add(pod.uid)
                self.core.executor.pod_reports.keep_gated(pod, held.message)
        return held is not None
