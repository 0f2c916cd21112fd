"""What the scheduler asks of an operator. To support a project, subclass one of these and list it in `operators`.

Operator -- any project; it may add watches, holds, and knowledge of its pods to gangs that others define
GangOperator -- defines a kind of gang; needs `kind`, `prefix`, `owner_name` and `outline`
WorkloadOperator -- its owner object has pod templates, as a Job has; needs `kind`, `prefix`, `watches` and `outline`
GroupOperator -- its gang is the pods that name a group, from a minimum on
BatchScheduler -- another scheduler whose labels and PodGroups Muster follows

All other members have defaults. Operators have no state, and read the cluster only through `outlines.Objects`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import kueue, pod_spreading, pods
from scheduler.workloads import gang_names, holds, observed_gangs, outlines, watched_kinds
from scheduler.workloads.groups import group_objects, task_minimums


class Replacement(Enum):
    """Whether a gang gets new pods when all its pods are gone.

    ``UNKNOWN``: its operator may restart it or be done with it; the owner is not watched. ``AT_ONCE``: a controller
    replaces each pod, if that controller still exists. ``SOON``: the owner exists and still wants the gang.
    """

    NONE = auto()
    UNKNOWN = auto()
    AT_ONCE = auto()
    SOON = auto()


class Controllers(NamedTuple):
    """The controllers of a gang's pods: kinds and names, whether every pod has one, and `replacements.is_renamed`."""

    names: Collection[tuple[str, str]]
    complete: bool
    renamed: bool


class UnwatchedJob(NamedTuple):
    """A kind of owner whose pods work only together, and for which Kueue's admission check reads only the Workload.

    The check writes a gang name into the templates. That holds whatever PodGroup the operator adds to the pods, and also
    where Muster may not watch the kind.
    """

    keeps_pod_names: bool
    """It recreates a lost pod under the same name."""
    late_pod_set: str = ""
    """A pod set whose one pod can't be counted on: it may be created only when the others are ready."""


class Operator:
    """A project whose pods Muster places."""

    watches: tuple[watched_kinds.WatchedKind[Any], ...] = ()
    unwatched_jobs: Mapping[str, UnwatchedJob] = {}
    """By kind."""
    gang_holds: tuple[holds.Hold, ...] = ()
    pod_holds: tuple[holds.PodHold, ...] = ()
    grouping_keys: tuple[str, ...] = ()
    """Labels and annotations by which the webhook sees that a pod without claims may have to wait for its gang."""
    task_labels: tuple[str, ...] = ()
    """Labels whose values tell masters, heads and drivers from workers."""
    exclusive_labels: Mapping[str, tuple[str, str, str]] = {}
    """By a label that its webhook selects for exclusive placement: the annotation that asks for it, the kind, the unit."""

    def is_cleanup(self, pod: pods.Pod) -> bool:
        """Return whether a pod runs after the rest of its workload, and so is standalone whatever its labels say."""
        return False

    def is_irreplaceable(self, pod: pods.Pod) -> bool:
        """Return whether a job ends or loses its state with a pod, although the pod has a controller."""
        return False

    def subgroup(self, pod: pods.Pod) -> str | None:
        """Return the subgroup whose affinity its webhook has written into a pod, None for none."""
        return None

    def is_subgroup_term(self, term: pod_spreading.AffinityTerm) -> bool:
        """Return whether a term is such an affinity."""
        return False

    def refine(self, members: Sequence[pods.Pod], needs: task_minimums.Needs) -> task_minimums.Needs:
        """Return what a group needs, with the tasks that only its pods show."""
        return needs

    def explains_min_resources(self, workload: observed_gangs.ObservedGang, group: group_objects.PodGroup) -> bool:
        """Return whether ``minResources`` of a PodGroup needs no warning, because it is followed or adds nothing."""
        return False

    def is_executor(self, pod: pods.Pod) -> bool:
        """Return whether a pod was created by a driver pod, which holds its resources while it waits for such pods."""
        return False

    def executors(self, driver: pods.Pod, objects: outlines.Objects) -> Iterable[pods.Pod] | None:
        """Return the pods that a living driver has created; None for any other pod."""
        return None

    def minimum_advice(self, workload: observed_gangs.ObservedGang) -> str:
        """Say after a semicolon why a waiting gang needs more pods than its group asks for; "" if it does not."""
        return ""

    def missing_pods_advice(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> str:
        """Say after a semicolon why the missing pods of a group may never be created; "" if nothing is known."""
        return ""


class GangOperator(Operator, ABC):
    """An operator that defines a kind of gang."""

    kind: str
    """The `Identity.kind` of its gangs, and the `WatchedKind.kind` of their owners if these are objects."""
    prefix: str
    """The names of its gangs begin with it."""
    suffix = ""
    """A pattern for what follows the owner's name in them, after a dash."""
    kueue_kinds: tuple[str, ...] = ()
    """The owner kinds of the Kueue Workloads that stand for its gangs."""

    has_templates = False
    """See `WorkloadOperator`."""
    is_job = False
    """The owner runs to completion: it can be suspended, may name a prebuilt Workload, and backs off after a lost pod."""
    serves = False
    """Its gangs run until somebody removes them."""
    uniform = False
    """All pods are of one template, and can work without each other."""
    whole_roles = False
    """Each role is a group in itself, whose first pods start together."""
    role_minimums = False
    """``min-member`` on a pod template is the minimum of that role."""
    recreates_controllers = False
    """It restarts a gang by recreating the controllers of the pods, so a new UID of these means no new workload."""
    is_group = False
    """See `GroupOperator`."""
    nested = False
    """The roles are PodGroups, each with its own minimum."""
    native = False
    """kube-scheduler itself knows the group: it binds no pod below the minimum, and counts no pod that has ended."""
    of_batch_scheduler = False
    """The pods name their group as a `BatchScheduler` wants it."""
    provisional = False
    """The gang may turn out to be part of such a group."""
    gates_members = False
    """Pods without devices wait for the minimum too."""
    minimum_field = ""
    """Where the owner has the gang's minimum."""
    failure_events = "FailedCreate"
    """The Events that say why pods can't be created."""
    expects_followers = False
    """It is a fault if a leader runs for long without its followers."""
    keeps_companions = False
    """Its pods without devices run on when the gang is evicted."""

    @property
    def has_minimum(self) -> bool:
        """Return whether the gang is a group with one minimum for all its pods."""
        return self.is_group and not self.nested

    @abstractmethod
    def owner_name(self, pod: pods.Pod) -> str:
        """Return the name of a pod's owner or group; "" if the pod is not this operator's."""

    @abstractmethod
    def outline(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
    ) -> tuple[outlines.GangOutline, ...]:
        """Describe a gang, or each of its stages in order. Raises `NotYet` or `BadInput`."""

    def identity(self, namespace: str, owner: str) -> observed_gangs.Identity:
        """Return the identity of an owner's gang."""
        return observed_gangs.Identity(namespace, gang_names.fitting(f"{self.prefix}-{owner}"), self.kind, owner)

    def identify(self, pod: pods.Pod, owner: str) -> observed_gangs.Identity | None:
        """Return the gang of one of its pods; None while the pod lacks a label that will tell."""
        return self.identity(pod.namespace, owner)

    def first_stage(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        """Return the first stage of the gang of which `identity` is a stage."""
        return identity

    def is_part(self, pod: pods.Pod, objects: outlines.Objects) -> bool:
        """Return whether the owner of one of its pods is only a part of a larger gang."""
        return False

    def is_readable(self, objects: outlines.Objects) -> bool:
        """Return whether Muster watches its owners, or will; otherwise its pods count as if they had none."""
        return True

    def has_device_templates(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether the owner has templates with devices whose pods may come later, or be of another gang."""
        return False

    def adopt(self, own: "GangOperator", pod: pods.Pod, objects: outlines.Objects) -> observed_gangs.Identity | None:
        """Return its gang if API objects show that a pod of the operator `own` belongs there."""
        return None

    def workload_owner(self, metadata: JsonObject) -> pods.Owner | None:
        """Return the owner of one of its Kueue Workloads, where that is not the Workload's controller."""
        return None

    def identify_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        """Return the gang of a Kueue Workload; None if that is not this operator's."""
        namespace = item["metadata"].get("namespace", "")
        return self.identity(namespace, owner.name) if owner.kind in self.kueue_kinds else None

    def owner(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> JsonObject | None:
        """Return the object that describes a gang, None if there is none."""
        return objects.get(self.kind, identity.namespace, identity.owner)

    def described(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> JsonObject:
        """Return an object with the labels, annotations and spec that hold for all pods of a gang."""
        return self.owner(identity, objects) or {}

    def owner_uid(self, labels: Mapping[str, str]) -> str:
        """Return the UID of the owner from a pod's labels, where that is not the pod's controller."""
        return ""

    def owns_group(self, identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
        """Return whether the name of a pod's group shows that it was created for this gang alone."""
        return group == identity.owner

    def linked_groups(self, identity: observed_gangs.Identity) -> Sequence[str]:
        """Return the groups of which a gang consists, if these are several."""
        return ()

    def awaits_devices(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: outlines.Objects
    ) -> bool:
        """Return whether a pod without claims is created together with others that may have some.

        `claimed` are the extended resources that become claims.
        """
        return self.gates_members

    def blocked_stages(self, stages: Sequence[outlines.GangOutline]) -> Collection[observed_gangs.Identity]:
        """Return the stages that must not start before the first."""
        return ()

    def followers(self, leader: observed_gangs.Identity, role: str, index: int) -> observed_gangs.Identity | None:
        """Return the stage that has to run in the domain of a pod of the stage `leader`."""
        return None

    def lacking(self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
        """Return by how many pods a running group is below its minimum; pods that succeeded count."""
        return 0

    def disagreement(self, workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> str:
        """Say how the minimums differ that the pods of a group carry; "" if they agree."""
        return ""

    def replacement(
        self, identity: observed_gangs.Identity, controllers: Controllers, objects: outlines.Objects
    ) -> Replacement:
        """Return whether a gang gets new pods when all its pods are gone."""
        return Replacement.UNKNOWN

    def may_restart(
        self, identity: observed_gangs.Identity, controllers: Collection[tuple[str, str]], objects: outlines.Objects
    ) -> bool:
        """Return whether anything suggests that a job goes on whose `replacement` is unknown."""
        return False

    def wants(self, stage: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether an owner with templates exists, and creates the pods of a stage if they are missing."""
        return False

    def runs_in_waves(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether the owner needs more pods to succeed than run at a time, so that they can't all work together."""
        return False

    def is_suspended(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether the owner was stopped before its end, as Kueue does to evict it."""
        return self.is_job and bool(((self.owner(identity, objects) or {}).get("spec") or {}).get("suspend"))

    def ending(self, identity: observed_gangs.Identity, item: JsonObject, objects: outlines.Objects) -> str:
        """Say that the owner has ended or is about to; "" if it goes on."""
        return ""

    def stopped_by(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> str:
        """Say what has become of the owner object if it has no pods to run now; else ""."""
        if not self.watches:
            return ""
        if (item := self.owner(identity, objects)) is None:
            return f"{identity.where} is gone"
        if "deletionTimestamp" in item["metadata"]:
            return f"{identity.where} is being deleted"
        suspended = f"{identity.where} is suspended" if self.is_suspended(identity, objects) else ""
        return self.ending(identity, item, objects) or suspended

    def has_older_replicas(self, workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> bool:
        """Return whether replicas have devices that a rollout updates only after this one has started."""
        return False

    def obstacle(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> str:
        """Say which change by a user keeps the owner from creating the right number of pods; "" for none."""
        return ""

    def former_pods(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> list[pods.Pod]:
        """Return the pods from before a restart that have to be gone before the owner creates new ones."""
        return []

    def follower_advice(self, stage: observed_gangs.Identity, follower: pods.Pod, objects: outlines.Objects) -> str:
        """Say after a semicolon what may keep the owner from creating the pods of a later stage; "" for nothing."""
        return ""

    def unranked(self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str) -> tuple[str, bool]:
        """Say why a pod is in no plan, and whether that is a fault. `problem` is its PodGroup's, or the `obstacle`."""
        why = f"{identity.where} has no such index to run now, or another pod has it"
        return f"pod {pod.name} has no rank and keeps its gate: {why}; delete the pod, or scale the {self.kind}", True


class WorkloadOperator(GangOperator):
    """An operator whose owner object has the templates of its pods, and recreates lost ones.

    Its gangs are known before their pods exist, for what-if and Kueue's admission check.
    """

    has_templates = True
    spec_types: Mapping[str, str] = {}
    """For what-if to find misspelt fields, as in `manifest_fields`; the type of ``spec`` is the `kind` plus "Spec"."""
    reviewed_kinds: tuple[str, ...] = ()
    """The kinds in which the webhook looks for `missing_fields`."""
    pod_set_names: Mapping[str, str] = {}
    """Kueue's pod sets by role, where their names differ."""

    def owner_name(self, pod: pods.Pod) -> str:
        """By default, the owner is the pod's controller."""
        ours = pod.owner.kind == self.kind and pod.owner.api_version.partition("/")[0] == self.watches[0].group
        return pod.owner.name if ours else ""

    def gangs(self, namespace: str, name: str, item: JsonObject) -> Iterator[observed_gangs.Identity]:
        """Yield the gangs that an owner will have."""
        yield self.identity(namespace, name)

    def created_by(self, item: JsonObject) -> JsonObject | None:
        """Return the template of the owner that an object of another kind creates, None if it creates none."""
        return None

    def label_values(self, identity: observed_gangs.Identity, part: outlines.RoleOutline) -> tuple[str, str]:
        """Return the `workload` and `job` for `pods.read_template`."""
        return identity.owner, ""

    def missing_fields(self, spec: JsonObject) -> tuple[str, ...]:
        """Return the fields that the spec of a pod's controller lacks to survive an eviction."""
        return ()

    def fails_by_eviction(
        self, identity: observed_gangs.Identity, evicted: Sequence[pods.Pod], objects: outlines.Objects
    ) -> bool:
        """Return whether the owner may fail if some pods that it controls itself are evicted before they start."""
        return False

    def restarts_failed_job(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether the owner is sure to restart if a Job of it fails now."""
        return False

    def pod_sets(
        self, identity: observed_gangs.Identity, admitted: tuple[kueue.PodSet, ...], objects: outlines.Objects
    ) -> tuple[kueue.PodSet, ...]:
        """Return the pod sets of a readmitted Workload without the pods that have finished; see `pod_sets`."""
        return admitted

    def as_admitted(self, item: JsonObject, workload: kueue.Workload) -> JsonObject:
        """Return the owner as Kueue will rewrite it when it admits a Workload."""
        return item

    def replacement(
        self, identity: observed_gangs.Identity, controllers: Controllers, objects: outlines.Objects
    ) -> Replacement:
        return Replacement.SOON if self.wants(identity, objects) else Replacement.NONE

    def wants(self, stage: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        return not self.stopped_by(stage, objects)


class GroupOperator(GangOperator):
    """An operator whose gang is the existing pods that name a group. The group has a minimum, but no size."""

    is_group = True

    def exists(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        """Return whether nobody has deleted the group's object."""
        item = self.owner(identity, objects)
        return item is not None and "deletionTimestamp" not in item["metadata"]

    def replacement(
        self, identity: observed_gangs.Identity, controllers: Controllers, objects: outlines.Objects
    ) -> Replacement:
        if not self.exists(identity, objects):
            return Replacement.NONE
        return Replacement.SOON if controllers.complete else Replacement.UNKNOWN


class BatchScheduler(Operator):
    """Another scheduler. Workloads that were written for it run as they are."""

    scheduler_names: tuple[str, ...] = ()
    """Pods with one of these as ``schedulerName`` are neither gated nor pinned: it places whole gangs itself."""
    pod_group: type[group_objects.PodGroup] | None = None
    group_label = ""
    """A label that names its PodGroup. It precedes the keys of all other schedulers."""
    group_keys: tuple[str, ...] = ()
    """Keys that name its PodGroup if the pod carries no minimum."""
    name_keys: tuple[str, ...] = ()
    minimum_keys: tuple[str, ...] = ()
    """Labels or annotations with which each pod names its group, and says how many pods that needs."""
    subgroup_label = ""
    """A label that names a part of the group without which the others may start."""
    link_key = ""
    """An annotation that lists groups which start together."""
    owner_keys: tuple[str, ...] = ()
    """Keys that it also reads on Deployments and other owners that Muster does not watch."""
    protection_keys: tuple[str, ...] = ()
    topology_keys: tuple[str, ...] = ()
    """Keys from which it would make the topology of a PodGroup."""
    cooldown_key = ""
    """A key that makes the start time of a pod matter."""
    domain = ""
    known_keys: tuple[str, ...] = ()
    ignored_keys = ""
    """Other keys of the `domain` get an Event, unless they match this pattern: its controllers write those."""

    def group_of(self, labels: Mapping[str, str], notes: Mapping[str, str]) -> group_objects.GroupLabel | None:
        """Return the group that a pod names without `name_keys`."""
        named = (group_objects.GroupLabel(key, notes[key], False) for key in self.group_keys if notes.get(key))
        return next(named, None)

    def minimum(self, pod: pods.Pod) -> int:
        """Return the minimum that a pod carries without `minimum_keys`, 0 for none."""
        return 0

    def job_minimum(self, notes: Mapping[str, str]) -> int | None:
        """Return the minimum that the annotations of a Job give it."""
        return None

    def linked(self, pod: pods.Pod, objects: outlines.Objects) -> list[str]:
        """Return the groups that start together with a pod's, its own too, sorted; empty if that is only one."""
        return []

    def needs(
        self,
        identity: observed_gangs.Identity,
        members: Sequence[pods.Pod],
        beside: Sequence[pods.Pod],
        objects: outlines.Objects,
    ) -> task_minimums.Needs | None:
        """Return what a group needs to start, where neither one PodGroup nor one number says it."""
        return None

    def check(self, group: group_objects.PodGroup) -> None:
        """Raise `BadInput` for a PodGroup that could never start."""

    def level(self, members: Sequence[pods.Pod], objects: outlines.Objects) -> str:
        """Return the level that annotations require of a group, "" for none."""
        return ""

    def queue(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        """Return its key for a queue, and the queue that the owners of a pod name, or the pod, which comes last."""
        return "", None

    def protects(self, item: JsonObject) -> bool:
        """Return whether an object forbids the eviction of its pods."""
        return self.guarantees(item)

    def guarantees(self, item: JsonObject) -> bool:
        """Return whether it does so in a way that also forbids them to borrow quota."""
        return False

    def prefers_to_stay(self, pod: pods.Pod) -> bool:
        """Return whether a pod is to be evicted only if no others suffice."""
        return False

    def cooldown_s(self, pod: pods.Pod) -> float:
        """Return for how long after its start a pod is not preempted."""
        return 0.0

    def preemption_delay_s(self, pod: pods.Pod, objects: outlines.Objects) -> float:
        """Return for how long after the creation of its oldest pod a gang preempts nobody."""
        return 0.0

    def grace_s(self, members: Iterable[pods.Pod], objects: outlines.Objects, owner: JsonObject | None) -> float:
        """Return for how long a gang is not evicted for having lost pods; infinite for never."""
        return 0.0

    def unread(
        self, workload: observed_gangs.ObservedGang, sources: Sequence[group_objects.Source], objects: outlines.Objects
    ) -> Iterable[str]:
        """Return a sentence for each of its `known_keys` that has no effect on a gang."""
        return ()

    def unread_on_template(self, notes: Mapping[str, str], scheduler: str | None) -> Iterable[str]:
        """Return the webhook's warnings about the annotations of a pod or template."""
        return ()

    def partly_read(self, workload: observed_gangs.ObservedGang, objects: outlines.Objects) -> Mapping[str, str]:
        """Return its other keys that have an effect on a gang, each with a sentence about the rest, or ""."""
        return {}
