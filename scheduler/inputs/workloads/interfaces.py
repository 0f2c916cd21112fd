"""The plugin interfaces for workload integrations ("operators"). Subclass one and list its module in `operators`.

- `Operator`: any project. It may add watches, holds, and facts about its pods in gangs that other operators define.
- `GangOperator`: defines a kind of gang. It needs `kind`, `prefix`, `owner_name_of_pod` and `gang_spec`.
- `WorkloadOperator`: the owner object has pod templates, like a Job. It needs `kind`, `prefix`, `watches` and
  `gang_spec`.
- `GroupOperator`: the gang consists of the pods that reference a group with a minimum.
- `BatchScheduler`: another scheduler whose labels and PodGroups Muster honors.

All other members have defaults. Operators are stateless, and read the cluster only through `gang_specs.Objects`.

A stage is a part of a workload that is scheduled as its own gang, because its pods are created after those of an
earlier part.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.eviction_risks import Risk
from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.objects import job_suspensions, kueue, pod_spreading, pods, service_specs
from scheduler.inputs.workloads import gang_names, gang_specs, holds, observed_gangs, watched_kinds
from scheduler.inputs.workloads.groups import group_objects, task_minimums


class Replacement(Enum):
    """Whether a gang's pods will be recreated after all of them are gone.

    ``UNKNOWN``: the owner is not watched, and may restart or finish. ``AT_ONCE``: each pod's controller replaces it, if
    that controller still exists. ``SOON``: the owner exists and still needs the pods.
    """

    NONE = auto()
    UNKNOWN = auto()
    AT_ONCE = auto()
    SOON = auto()


class PodControllers(NamedTuple):
    """The controllers of a gang's pods.

    `names` holds (kind, name) pairs, `complete` means that every pod has a controller, and `renamed` means that the
    gang is a standalone pod whose replacement gets another name.
    """

    names: Collection[tuple[str, str]]
    complete: bool
    renamed: bool


class ServiceMembership(NamedTuple):
    """A pod's service, the name of its replica, which is unique in the namespace, and its revision or ""."""

    service: ServiceName
    replica: str
    revision: str


class UnwatchedJob(NamedTuple):
    """Describes a job kind that needs gang scheduling, and that the Kueue admission check sees only through its Workload.

    The check adds a gang name to the pod templates. This works regardless of any PodGroup that the operator adds, and
    without permission to watch the kind.
    """

    keeps_pod_names: bool
    """Whether the job recreates a lost pod under the same name."""
    late_pod_set: str = ""
    """A single-pod pod set that the gang must not wait for, because it may be created only after the others are ready."""


class Operator:
    """The base class of an integration with a project whose pods Muster places."""

    watches: tuple[watched_kinds.WatchedKind[Any], ...] = ()
    unwatched_jobs: Mapping[str, UnwatchedJob] = {}
    """The project's job kinds that the admission check reads only through their Workloads, keyed by kind."""
    gang_holds: tuple[holds.Hold, ...] = ()
    pod_holds: tuple[holds.PodHold, ...] = ()
    grouping_keys: tuple[str, ...] = ()
    """Labels and annotations which show the webhook that a pod without claims may have to wait for its gang."""
    task_labels: tuple[str, ...] = ()
    """Labels whose values distinguish masters, heads and drivers from workers."""
    exclusive_labels: Mapping[str, tuple[str, str, str]] = {}
    """Maps each label that the project uses for exclusive placement to (enabling annotation, owner kind, unit name)."""
    owner_kind = ""
    """The kind of the first of `watches`, if its objects create the owners of gangs. A RayJob creates a RayCluster."""

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterable[Risk]:
        """Return why an owner may not survive an eviction, apart from a deadline. Its pods may not exist yet."""
        return ()

    def has_deadline(self, item: JsonObject) -> bool:
        """Return whether an owner fails after a time that includes the wait of its pods."""
        return bool((item.get("spec") or {}).get("activeDeadlineSeconds"))

    def is_evicted_whole(self, item: JsonObject) -> bool:
        """Return whether an eviction takes all pods of an owner that needs all of them to start."""
        return False

    def is_cleanup_pod(self, pod: pods.Pod) -> bool:
        """Return whether a pod runs after the rest of its workload, and is therefore standalone regardless of its labels."""
        return False

    def pod_creates_rest_of_gang(self, pod: pods.Pod) -> bool:
        """Return whether the pod is known to create the other pods of its gang, so that it must not wait for them."""
        return False

    def is_preempted_separately(self, pod: pods.Pod) -> bool:
        """Return whether a pod without devices and the rest of its gang each keep running if the other is preempted."""
        return False

    def is_pod_irreplaceable(self, pod: pods.Pod) -> bool:
        """Return whether losing this pod ends its job or loses the job's state, even though the pod has a controller."""
        return False

    def is_interactive_session(self, pod: pods.Pod) -> bool:
        """Return whether a pod keeps its user's work in memory, so that a replacement starts without it."""
        return False

    def affinity_subgroup_of_pod(self, pod: pods.Pod) -> str | None:
        """Return the subgroup of pods for which the operator's own webhook added affinity terms to a pod, or None."""
        return None

    def is_subgroup_affinity_term(self, term: pod_spreading.AffinityTerm) -> bool:
        """Return whether the operator's own webhook added this affinity term to place a subgroup of its pods."""
        return False

    def extend_start_requirements(self, members: Sequence[pods.Pod], needs: task_minimums.Needs) -> task_minimums.Needs:
        """Return a group's start requirements, extended with tasks that can only be inferred from its pods."""
        return needs

    def min_resources_needs_no_warning(
        self, workload: observed_gangs.ObservedGang, group: group_objects.PodGroup
    ) -> bool:
        """Return whether a PodGroup's ``minResources`` needs no warning, because it is honored or redundant."""
        return False

    def is_executor_pod(self, pod: pods.Pod) -> bool:
        """Return whether a pod was created by a driver pod, which holds its resources while it waits for such pods."""
        return False

    def executor_pods_of_driver(self, driver: pods.Pod, objects: gang_specs.Objects) -> Iterable[pods.Pod] | None:
        """Return the executor pods that an active driver pod has created, or None if the pod is not such a driver."""
        return None

    def explain_need_above_minimum(self, workload: observed_gangs.ObservedGang) -> str:
        """Return a message suffix ("; ...") on why a waiting gang needs more pods than its group's minimum, or ""."""
        return ""

    def explain_missing_pods(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        """Return a message suffix ("; ...") on why a group's missing pods may never be created, or ""."""
        return ""


class GangOperator(Operator, ABC):
    """An integration that defines how the pods of one kind of workload or pod group form a gang."""

    kind: str
    """The `Identity.kind` of the operator's gangs, and the `WatchedKind.kind` of their owner objects, if any."""
    prefix: str
    """The prefix of the operator's gang names."""
    suffix = ""
    """A regular expression for the part of a gang name that follows the owner's name and a dash."""
    kueue_kinds: tuple[str, ...] = ()
    """The owner kinds of the Kueue Workloads that represent this operator's gangs."""

    has_templates = False
    """Whether the owner object has pod templates. See `WorkloadOperator`."""
    is_job = False
    """The owner runs to completion: it can be suspended, may name a prebuilt Workload, and backs off after a lost pod."""
    is_service = False
    """Whether the gangs are services that run until they are deleted."""
    has_uniform_pods = False
    """Whether all pods come from one template and can work independently."""
    starts_roles_whole = False
    """Whether each role is a group of its own, whose initial pods must start together."""
    has_role_minimums = False
    """``min-member`` on a pod template is the minimum of that role."""
    recreates_controllers = False
    """Whether a restart recreates the pods' controllers, so that a new controller UID does not imply a new workload."""
    is_group = False
    """Whether the gang is a pod group with a minimum but no fixed size. See `GroupOperator`."""
    has_nested_groups = False
    """The roles are PodGroups, each with its own minimum."""
    is_native_group = False
    """Whether kube-scheduler also enforces the group. It binds no pod below the minimum, and ignores finished pods."""
    of_batch_scheduler = False
    """Whether the pods declare their group with the labels or annotations of another scheduler."""
    is_provisional = False
    """Whether the gang may turn out to be part of another scheduler's pod group."""
    gates_members = False
    """Whether pods without devices also stay gated until the group reaches its minimum."""
    minimum_field = ""
    """The path of the owner's field that holds the gang's minimum."""
    failure_events = "FailedCreate"
    """The reason of the Events that explain why the owner cannot create pods."""
    expects_followers = False
    """Whether it is an error for a leader pod to run for long without its follower pods."""
    first_pod_leads = False
    """Whether the other pods cannot work without the pod of rank 0, whatever the gang's minimum."""
    keeps_companions = False
    """Whether pods without devices keep running when the gang is evicted."""

    @property
    def has_single_group_minimum(self) -> bool:
        """Return whether the gang is a group with one minimum for all its pods."""
        return self.is_group and not self.has_nested_groups

    @abstractmethod
    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        """Return the name of a pod's owner or group; "" if the pod is not this operator's."""

    @abstractmethod
    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe a gang's roles and constraints, or those of each gang in order if the workload starts in stages.

        Raise `NotYet` if a required object does not exist yet, and `BadInput` if the workload is invalid.
        """

    def gang_identity_of_owner(self, namespace: str, owner: str) -> observed_gangs.Identity:
        """Return the identity of an owner's gang."""
        return observed_gangs.Identity(namespace, gang_names.fitting(f"{self.prefix}-{owner}"), self.kind, owner)

    def gang_identity_of_pod(self, pod: pods.Pod, owner: str) -> observed_gangs.Identity | None:
        """Return the gang identity of one of this operator's pods, or None while the pod lacks a required label."""
        return self.gang_identity_of_owner(pod.namespace, owner)

    def first_stage_identity(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        """If the workload starts as several gangs in sequence, return the first one's identity. Otherwise return `identity`."""
        return identity

    def is_owner_part_of_larger_gang(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        """Return whether the pod's owner is only one part of a larger gang."""
        return False

    def is_pod_independent_of_siblings(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        """Return whether the pod works independently of its owner's other pods, and is therefore a standalone pod."""
        return False

    def can_watch_owner_objects(self, objects: gang_specs.Objects) -> bool:
        """Return whether Muster can watch this operator's owner objects. If not, their pods are treated as ownerless."""
        return True

    def any_template_requests_devices(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the owner has pod templates that request devices, even if those pods come later or join another gang."""
        return False

    def find_adopting_gang(
        self, own: GangOperator, pod: pods.Pod, objects: gang_specs.Objects
    ) -> observed_gangs.Identity | None:
        """Return the gang of this operator that takes over a pod which the operator `own` has identified, or None."""
        return None

    def job_of_kueue_workload(self, metadata: JsonObject) -> pods.Owner | None:
        """Return the job that a Kueue Workload represents if it differs from the Workload's controller, else None."""
        return None

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        """Return the gang of a Kueue Workload; None if that is not this operator's."""
        namespace = item["metadata"].get("namespace", "")
        return self.gang_identity_of_owner(namespace, owner.name) if owner.kind in self.kueue_kinds else None

    def find_owner_object(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> JsonObject | None:
        """Return the API object that defines a gang, such as its Job or PodGroup, or None if it does not exist."""
        return objects.get(self.kind, identity.namespace, identity.owner)

    def object_with_gang_settings(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> JsonObject:
        """Return an object with the labels, annotations and spec that apply to all pods of a gang, by default its owner."""
        return self.find_owner_object(identity, objects) or {}

    def owner_uid_from_labels(self, labels: Mapping[str, str]) -> str:
        """Return the gang owner's UID from a pod's labels if that owner is not the pod's direct controller, else ""."""
        return ""

    def is_pod_group_exclusive_to_gang(self, identity: observed_gangs.Identity, pod: pods.Pod, group: str) -> bool:
        """Return whether the name of a pod's group shows that it was created for this gang alone."""
        return group == identity.owner

    def linked_pod_group_names(self, identity: observed_gangs.Identity) -> Sequence[str]:
        """Return the names of the linked pod groups that form a gang, or () unless there are several."""
        return ()

    def should_gate_pod_without_claims(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: gang_specs.Objects
    ) -> bool:
        """Return whether a pod without claims should be gated because other pods of its gang may need devices.

        `claimed` contains the extended resources that count as device requests.
        """
        return self.gates_members

    def stages_waiting_for_first(self, stages: Sequence[gang_specs.GangSpec]) -> Collection[observed_gangs.Identity]:
        """Of the gangs that a workload starts in sequence, return those that must wait until the first is placed."""
        return ()

    def find_follower_gang(
        self, leader: observed_gangs.Identity, role: str, index: int
    ) -> observed_gangs.Identity | None:
        """Return the later gang whose pods must share a domain with pod `index` of `role` in the gang `leader`, or None."""
        return None

    def count_pods_short_of_minimum(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> int:
        """Return how many pods a running group lacks to reach its minimum. Succeeded pods count toward the minimum."""
        return 0

    def describe_conflicting_minimums(self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> str:
        """Return a message if the pods of a group declare different minimums, else ""."""
        return ""

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: PodControllers, objects: gang_specs.Objects
    ) -> Replacement:
        """Predict whether a gang's pods will be recreated after all of them are gone: soon, never, or unknown."""
        return Replacement.UNKNOWN

    def shows_signs_of_restart(
        self, identity: observed_gangs.Identity, controllers: Collection[tuple[str, str]], objects: gang_specs.Objects
    ) -> bool:
        """Return whether there are signs that a job will restart, when it is unknown whether its owner will recreate the pods."""
        return False

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the owner still exists and would recreate the gang's missing pods from its templates."""
        return False

    def is_owner_suspended(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the owner was stopped before its end, as Kueue does to evict it."""
        return self.is_job and job_suspensions.is_suspended(self.find_owner_object(identity, objects) or {})

    def describe_owner_completion(
        self, identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects
    ) -> str:
        """Return a message if the owner has finished or is about to, else ""."""
        return ""

    def describe_why_owner_stopped(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        """Return a message if the owner was deleted, is being deleted, has finished or is suspended, else ""."""
        if not self.watches:
            return ""
        if (item := self.find_owner_object(identity, objects)) is None:
            return f"{identity.where} is gone"
        if "deletionTimestamp" in item["metadata"]:
            return f"{identity.where} is being deleted"
        suspended = f"{identity.where} is suspended" if self.is_owner_suspended(identity, objects) else ""
        return self.describe_owner_completion(identity, item, objects) or suspended

    def is_blocked_by_older_replicas(self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> bool:
        """Return whether devices are held by old replicas that a rolling update replaces only after this replica starts."""
        return False

    def describe_pod_creation_obstacle(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        """Describe a user's change that prevents the owner from creating the right number of pods, or return ""."""
        return ""

    def pods_blocking_restart(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> list[pods.Pod]:
        """Return the pods from before a restart that have to be gone before the owner creates new ones."""
        return []

    def explain_missing_followers(
        self, stage: observed_gangs.Identity, follower: pods.Pod, objects: gang_specs.Objects
    ) -> str:
        """Return a message suffix ("; ...") on why the owner may not create pods that start after their leader, or ""."""
        return ""

    def unranked_pod_message_and_is_error(
        self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str
    ) -> tuple[str, bool]:
        """Return a message explaining why a pod has no rank in its gang's plan, and whether that is an error.

        `problem` is the error of the pod's PodGroup, or the result of `describe_pod_creation_obstacle`.
        """
        why = f"{identity.where} does not need a pod with this index now, or another pod already has the index"
        return f"pod {pod.name} has no rank and keeps its gate: {why}; delete the pod, or scale the {self.kind}", True


class WorkloadOperator(GangOperator):
    """An operator whose owner object has pod templates and recreates lost pods.

    Its gangs can be predicted before their pods exist, which what-if and the Kueue admission check rely on.
    """

    has_templates = True
    spec_types: Mapping[str, str] = {}
    """The schema with which what-if finds misspelt fields (see `manifest_fields`). The root type is `kind` plus "Spec"."""
    counts_deleted_pods = False
    """Whether each deleted pod costs the owner a retry, even if it has never started."""
    revision_label = ""
    """The label that distinguishes the pods of a service's revisions."""
    retry_advice = ""
    """What lets the owner survive an eviction, if `could_fail_from_eviction` can be true."""
    pod_set_names: Mapping[str, str] = {}
    """Maps role names to Kueue pod set names, where they differ."""

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        """Return the name of the pod's controller if it has this operator's kind and API group, else ""."""
        ours = pod.owner.kind == self.kind and pod.owner.api_version.partition("/")[0] == self.watches[0].group
        return pod.owner.name if ours else ""

    def expected_gang_identities(
        self, namespace: str, name: str, item: JsonObject
    ) -> Iterator[observed_gangs.Identity]:
        """Yield the gangs that an owner will have."""
        yield self.gang_identity_of_owner(namespace, name)

    def controller_runs_until_deleted(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        """Return whether the controller of a pod, which is of this kind, runs until it is deleted."""
        return False

    def is_each_pod_a_replica(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether each pod of a gang serves requests by itself, so that one node should not have them all."""
        return False

    def service_membership_of_pod(self, pod: pods.Pod) -> ServiceMembership | None:
        """For an operator of services, return the service and replica of one of its pods.

        By default each gang is a replica.
        """
        owner = self.owner_name_of_pod(pod)
        identity = self.gang_identity_of_pod(pod, owner) if owner else None
        if identity is None:
            return None
        revision = pod.labels.get(self.revision_label, "")
        return ServiceMembership(ServiceName(pod.namespace, self.kind, owner), identity.name, revision)

    def read_service_spec(self, item: JsonObject) -> service_specs.ServiceSpec:
        """For an operator of services, return the desired replicas and the rollout settings of an owner object."""
        return service_specs.read(item)

    def find_embedded_workload_template(self, item: JsonObject) -> JsonObject | None:
        """If `item` is a higher-level object that creates this operator's kind, return its template for that, else None."""
        return None

    def templates_reservable_in_advance(self, item: JsonObject) -> Iterable[JsonObject]:
        """Return the templates for which capacity may be reserved before any of their pods exists."""
        return ()

    def placeholder_workload_and_job_labels(
        self, identity: observed_gangs.Identity, part: gang_specs.RoleSpec
    ) -> tuple[str, str]:
        """Return placeholder values for the labels that controllers will add to identify a pod's workload and its Job."""
        return identity.owner, ""

    def could_fail_from_eviction(
        self,
        identity: observed_gangs.Identity,
        evicted: Sequence[pods.Pod],
        objects: gang_specs.Objects,
        spare: int = 0,
    ) -> bool:
        """Return whether evicting these directly owned pods could fail the owner, or leave it fewer than `spare` retries."""
        return False

    def must_fail_with_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        """Return whether an evicted pod has its work submitted again, so that its controller `item` must not repeat it."""
        return False

    def would_complete_without_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        """Return whether the controller `item` would report success if this pod were evicted before its work is done."""
        return False

    def find_leader_of_worker(self, pod: pods.Pod, objects: gang_specs.Objects) -> pods.Pod | None:
        """Return the pod whose deletion ends this pod too, unless that is terminating already."""
        return None

    def counts_restart_for_lost_worker(self, item: JsonObject) -> bool:
        """Return whether the controller `item` answers a deleted worker by deleting its leader, and counts a failure."""
        return False

    def replaces_terminating_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        """Return whether the controller `item` would replace its evicted pod while that is still terminating."""
        return False

    def restarts_failed_job(
        self,
        identity: observed_gangs.Identity,
        objects: gang_specs.Objects,
        evicted: Sequence[pods.Pod] = (),
        spare: int = 0,
    ) -> bool:
        """Return whether the owner is certain to restart, with `spare` restarts left, if the Job of these pods fails."""
        return False

    def pod_sets_without_finished_pods(
        self, identity: observed_gangs.Identity, admitted: tuple[kueue.PodSet, ...], objects: gang_specs.Objects
    ) -> tuple[kueue.PodSet, ...]:
        """Return the pod sets of a readmitted Kueue Workload, with their counts reduced by the pods that have finished."""
        return admitted

    def owner_after_kueue_admission(self, item: JsonObject, workload: kueue.Workload) -> JsonObject:
        """Return the owner as Kueue will rewrite it when it admits a Workload."""
        return item

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: PodControllers, objects: gang_specs.Objects
    ) -> Replacement:
        return Replacement.SOON if self.would_recreate_missing_pods(identity, objects) else Replacement.NONE

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return not self.describe_why_owner_stopped(stage, objects)


class GroupOperator(GangOperator):
    """An operator whose gang is the existing pods that name a group. The group has a minimum, but no size."""

    is_group = True

    def group_object_exists(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the group's API object exists and is not being deleted."""
        item = self.find_owner_object(identity, objects)
        return item is not None and "deletionTimestamp" not in item["metadata"]

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: PodControllers, objects: gang_specs.Objects
    ) -> Replacement:
        if not self.group_object_exists(identity, objects):
            return Replacement.NONE
        return Replacement.SOON if controllers.complete else Replacement.UNKNOWN


class BatchScheduler(Operator):
    """An integration that reads another batch scheduler's labels and PodGroups, so that its workloads run unchanged."""

    scheduler_names: tuple[str, ...] = ()
    """The scheduler's ``schedulerName`` values. It places those gangs itself, so Muster neither gates nor pins them."""
    pod_group: type[group_objects.PodGroup] | None = None
    group_label = ""
    """The pod label that names this scheduler's PodGroup. It takes precedence over all other schedulers' keys."""
    group_keys: tuple[str, ...] = ()
    """Pod keys that name this scheduler's PodGroup, used if the pod declares no minimum itself."""
    name_keys: tuple[str, ...] = ()
    minimum_keys: tuple[str, ...] = ()
    """The labels or annotations with which a pod declares its group's name (`name_keys`) and minimum."""
    subgroup_label = ""
    """The label that names an optional subgroup, without which the other pods may start."""
    link_key = ""
    """An annotation that lists groups which start together."""
    owner_keys: tuple[str, ...] = ()
    """Keys that this scheduler also reads from Deployments and other owners that Muster does not watch."""
    protection_keys: tuple[str, ...] = ()
    topology_keys: tuple[str, ...] = ()
    """Keys from which this scheduler would derive a PodGroup's topology constraint."""
    cooldown_key = ""
    """The key that protects a pod from preemption for a period after it starts."""
    domain = ""
    known_keys: tuple[str, ...] = ()
    ignored_keys = ""
    """A pattern for controller-written keys. Other unrecognized keys under `domain` cause a warning Event."""

    def read_declared_pod_group(
        self, labels: Mapping[str, str], notes: Mapping[str, str]
    ) -> group_objects.GroupLabel | None:
        """Return the pod group declared in labels or annotations (`notes`) other than by a plain name in `name_keys`, or None."""
        named = (group_objects.GroupLabel(key, notes[key], False) for key in self.group_keys if notes.get(key))
        return next(named, None)

    def group_minimum_of_pod(self, pod: pods.Pod) -> int:
        """Return the group minimum that a pod declares in a scheduler-specific format, or 0.

        Plain counts use `minimum_keys`.
        """
        return 0

    def gang_minimum_of_job(self, notes: Mapping[str, str]) -> int | None:
        """Return the gang minimum declared in a Job's annotations, or None."""
        return None

    def groups_linked_with_pod(self, pod: pods.Pod, objects: gang_specs.Objects) -> list[str]:
        """Return the sorted names of the groups that must start with a pod's group, including it, or [] if it is unlinked."""
        return []

    def group_start_requirements(
        self,
        identity: observed_gangs.Identity,
        members: Sequence[pods.Pod],
        beside: Sequence[pods.Pod],
        objects: gang_specs.Objects,
    ) -> task_minimums.Needs | None:
        """Return a group's start requirements if a single PodGroup or minimum cannot express them, else None."""
        return None

    def validate_pod_group(self, group: group_objects.PodGroup) -> None:
        """Raise `BadInput` for a PodGroup that could never start."""

    def required_topology_level(self, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> str:
        """Return the topology level that this scheduler's annotations require for a group, or ""."""
        return ""

    def find_queue_key_and_name(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        """Return this scheduler's queue key and the queue name found in `items`, which lists a pod's owners and then the pod."""
        return "", None

    def forbids_eviction(self, item: JsonObject) -> bool:
        """Return whether an object forbids the eviction of its pods."""
        return self.forbids_eviction_and_borrowing(item)

    def forbids_eviction_and_borrowing(self, item: JsonObject) -> bool:
        """Return whether an object marks its pods non-preemptible in a way that also forbids them to borrow quota."""
        return False

    def is_last_resort_victim(self, pod: pods.Pod) -> bool:
        """Return whether a pod should be preempted only as a last resort."""
        return False

    def preemption_cooldown_s(self, pod: pods.Pod) -> float:
        """Return how many seconds a pod is protected from preemption after it starts."""
        return 0.0

    def preemption_delay_s(self, pod: pods.Pod, objects: gang_specs.Objects) -> float:
        """Return how many seconds after the creation of its oldest pod a gang must wait before preempting others."""
        return 0.0

    def incomplete_gang_grace_period_s(
        self, members: Iterable[pods.Pod], objects: gang_specs.Objects, owner: JsonObject | None
    ) -> float:
        """Return the grace period in seconds before a gang that has lost pods may be evicted. Infinity means never."""
        return 0.0

    def warnings_for_ignored_keys(
        self,
        workload: observed_gangs.ObservedGang,
        sources: Sequence[group_objects.Source],
        objects: gang_specs.Objects,
    ) -> Iterable[str]:
        """Return a warning for each recognized label or annotation of this scheduler that is set but does not affect the gang."""
        return ()

    def warnings_for_template_annotations(self, notes: Mapping[str, str], scheduler: str | None) -> Iterable[str]:
        """Return the webhook's warnings about the annotations of a pod or template."""
        return ()

    def warnings_by_extra_honored_key(
        self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects
    ) -> Mapping[str, str]:
        """Return the labels and annotations outside `known_keys` that affect a gang, each with a warning or "".

        The warning describes the part of the value that Muster ignores.
        """
        return {}
