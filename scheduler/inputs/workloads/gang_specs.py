"""A gang's spec describes its structure as its owner object defines it, before the pods' requests are read."""

import enum
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, plugin_resources
from scheduler.core.model.annotations import MAX_PODS
from scheduler.inputs.objects import pods, tenants
from scheduler.inputs.workloads import observed_gangs, watched_kinds, well_known

type Turn = tuple[int, bool, bool]
"""The sort key for ranking a group's pods: higher priority first, then leaders, then non-preemptible pods."""

MAX_COMPLETIONS = 2**31 - 1
"""The API's limit on a Job's completions. They run sequentially, so the maximum gang size does not apply."""

END_UPDATE = "delete the older ReplicaSet; strategy Recreate avoids this"
"""The remedy where a Deployment is updated before its gang has started."""


class Objects:
    """The read-only view of the cluster for workload integrations, apart from a gang's own pods.

    This base class is an empty cluster.
    """

    def get(self, kind: str, namespace: str, name: str) -> JsonObject | None:
        """Return an object of a `WatchedKind.kind`, a PriorityClass, or a Workload of Kueue; None if there is none."""
        return None

    def projected[Value](self, kind: watched_kinds.WatchedKind[Value], name: str) -> Value | None:
        """Return a cluster-scoped object in its cached form, as produced by `WatchedKind.read`, or None."""
        return None

    def labelled(self, kind: watched_kinds.WatchedKind[JsonObject], namespace: str, value: str) -> Sequence[JsonObject]:
        """Return the objects of a kind in a namespace whose `WatchedKind.label` has the given value."""
        return ()

    def is_watched(self, kind: watched_kinds.WatchedKind[Any]) -> bool:
        """Return whether the cluster serves a kind, and Muster may watch it."""
        return False

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        return {}

    def after_admission(self, namespace: str, template: JsonObject) -> JsonObject:
        """Return a pod template, or an object containing templates, with admission defaults applied (see `pod_defaults`)."""
        return template

    def ordinals(self, namespace: str, name: str) -> range | None:
        """Return the pod ordinals that a StatefulSet should have, or None if StatefulSets cannot be watched."""
        return None

    def tiers(self) -> Collection[tuple[int, str]]:
        """Return the number and name of each network tier that another scheduler's objects describe."""
        return ()

    def is_level(self, name: str) -> bool:
        """Return whether a name or node label is a level of the cluster's topology."""
        return False

    def has_quota(self, tenant: str) -> bool:
        """Return whether a quota is configured for a tenant."""
        return False

    def may_name(self, namespace: str, tenant: str) -> bool:
        """Return whether pods in a namespace are allowed to run under a tenant other than its default."""
        return True

    def surplus(self, gang: observed_gangs.Identity) -> int:
        """Return how many waiting pods a gang has beyond its `members`; see `ObservedGang.surplus`."""
        return 0

    def members(self, gang: observed_gangs.Identity) -> Sequence[pods.Pod]:
        """Return the pods of a gang and of the gangs that its workload starts after it. `gang` must be the first of these."""
        return ()

    def pods_with_label(self, label: str, value: str) -> Iterable[pods.Pod]:
        """Return the pods of all namespaces that have a label with a value."""
        return ()

    def pods_naming(self, namespace: str, group: str) -> Sequence[pods.Pod]:
        """Return all pods that name a group of another scheduler, whichever gang they are in."""
        return ()

    def gangs_sharing(self, namespace: str, group: str) -> Sequence[Sequence[pods.Pod]]:
        """Return a pod group's pods, one list per gang, if it spans several gangs. `group` comes from `group_rules.key_of`."""
        return ()

    def admitted_pods(self, namespace: str, uid: str) -> int:
        """Return for how many pods an elastic job has quota in Kueue; 0 for any other job."""
        return 0

    def has_standalone_pod(self, namespace: str, group: str) -> bool:
        """Return whether a Kueue pod group contains a pod that Muster places as a standalone pod."""
        return False

    def is_requeued_by_kueue(self, uid: str) -> bool:
        """Return whether Kueue would keep a job suspended after an eviction, because its queue has Muster's check."""
        return False

    def may_suspend(self) -> bool:
        """Return whether Muster may suspend Jobs. No Job then counts the pods that Muster evicts."""
        return False


NOTHING = Objects()


class NotYet(ValueError):
    """A gang cannot be evaluated until something else exists. The message names it, as in "claims of pod ml/w-0"."""


class MissingGroup(NotYet):
    """A PodGroup that the gang's pods reference does not exist yet."""


class Unfilled(NotYet):
    """A pod group waits for more pods, because they must be placed in fixed-size sets (segments) and the last is not full."""


@dataclass(frozen=True, slots=True)
class Neighbours:
    """A named subgroup whose pods must share one domain at `level`. If `nested`, it spans several tasks."""

    name: str
    level: str
    nested: bool = False


@dataclass(frozen=True, slots=True)
class IndexedPod:
    """A pod with the index that its owner gave it, or None if the owner does not index its pods.

    Attributes
    ----------
    among : range or None
        The indexes that an unindexed pod may take in an otherwise indexed role.
    task : str
        The pod's task or subgroup (see `RoleSpec.task_minimums`), or "".
    parted : bool
        Whether that task may become a separate role.
    neighbours : Neighbours or None
        The subgroup with which the pod must share a domain. It becomes a separate role.
    turn : Turn
        A sort key. Pods with smaller keys get the first free ranks, and their roles come first.
    """

    index: int | None
    pod: pods.Pod
    among: range | None = None
    task: str = ""
    parted: bool = False
    neighbours: Neighbours | None = None
    turn: Turn = (0, False, False)


class Cohesion(enum.Enum):
    """What happens to a gang's other pods when some are preempted."""

    DECLARED = enum.auto()
    """They go too if they fall below the minimum with which the gang starts."""
    BY_ROLE = enum.auto()
    """They go too if a role falls below its `RoleSpec.survives_with`."""
    WITHIN_RETRIES = enum.auto()
    """As `DECLARED`, but only within the retry limits of a job that counts Muster's evictions."""


@dataclass(frozen=True, slots=True)
class GroupMinimum:
    """The fewest pods that all roles of one `group` need together."""

    group: str
    pods: int


@dataclass(frozen=True, slots=True)
class RoleSpec:
    """Describes the pods of one template, as the owner object defines them.

    Attributes
    ----------
    role : str
        The role's name, or "" for mixed pods, which are split by ``muster.dev/role`` or else by their requests.
    where : str
        The object and field that define the role, for messages.
    slots : Sequence of int
        The indexes that must run now, ascending. Their count is the role's size, and their positions are the ranks
        within the role.
    numbered : bool
        Whether pods carry these indexes. Otherwise they fill the slots in name order.
    full : int
        The number of slots before any pod finished.
    numbers : Sequence of int
        Each slot's stable rank within the role, unaffected by finished pods. () means the slot's position.
    span : int
        The number of ranks that the role can ever use. 0 means `full`.
    template : Mapping
        The pod template. Its annotations apply until a pod exists.
    segment, spread
        The segment and spread constraints from the owner's spec.
    required : str
        The level at which the owner's spec requires these pods to share a domain.
    together : str
        Roles with the same value share one domain at their `required` level, overriding their templates.
    followers : Followers or None
        Pods that the owner creates once this role's pods are bound.
    followed_by : RoleSpec or None
        The followers' spec, if their requests differ from this role's.
    slice_size : int
        The default size of a Kueue slice, or 0 if there is no default.
    least : int
        How many of these pods must start with the gang. The rest start as capacity allows. 0 if only the gang has a
        minimum.
    optional : bool
        The gang may start without this role, within the limit of `GangSpec.spare_parts`.
    task_minimums : Mapping
        How many pods of each task must start with the gang. Only used if `role` is "".
    optional_tasks : frozenset of str
        Tasks that the gang may start without. Each joins with its full minimum or not at all.
    grows : bool
        The final number of pods is unknown.
    survives_with : GroupMinimum or None
        What must remain after a preemption, if that is not `least`.
    """

    role: str
    where: str
    slots: Sequence[int]
    indexed_pods: tuple[IndexedPod, ...]
    numbered: bool = True
    full: int = 0
    numbers: Sequence[int] = ()
    span: int = 0
    template: JsonObject = field(default_factory=dict)
    segment: gangs.Segment | None = None
    spread: gangs.Spread | None = None
    slice_size: int = 0
    followers: gangs.Followers | None = None
    required: str = ""
    least: int = 0
    together: str = ""
    followed_by: RoleSpec | None = None
    optional: bool = False
    task_minimums: Mapping[str, int] = field(default_factory=dict)
    optional_tasks: frozenset[str] = frozenset()
    grows: bool = False
    survives_with: GroupMinimum | None = None

    @property
    def annotations(self) -> Mapping[str, str]:
        """Return the annotations of the template."""
        return annotations(self.template)

    @property
    def claims(self) -> bool:
        """Return whether the role's template or any of its pods, even a finished pod, requests devices."""
        return any(indexed.pod.has_devices for indexed in self.indexed_pods) or has_devices(self.template)


@dataclass(frozen=True, slots=True)
class GangSpec:
    """Describes a gang's roles and constraints as its owner defines them, without the pods' resource requests.

    Attributes
    ----------
    where : str
        The owner's display name, for messages.
    item : Mapping
        The owner object, or an empty mapping.
    required : str
        The level at which the owner's spec requires all pods to share a domain.
    min_member : int
        The minimum from the owner's spec. 0 means all pods.
    priority : int or None
        The priority from the owner's spec, if any.
    apart : Apart or None
        Other gangs with which this gang must not share a domain.
    suspended : bool
        The owner is suspended and creates no pods.
    roles_apart : tuple of RolesApart
        Anti-affinity between roles that the templates lack and the owner's webhook will add.
    in_all_stages : int
        The initial pod count across all the owner's stages, or 0 if it has no stages.
    spare_parts : int
        How many optional roles may be omitted if capacity is short.
    ranked_with : str
        The name of the stage with which this one shares a rank sequence, or "".
    lacks : str
        Describes the tasks below their minimums that the gang waits for, or "".
    movable : bool
        False if evicting the pods would end the owner's job.
    later : tuple of GangSpec
        The pods that are created later and run together with these. The gang starts only where they fit too.
    leader : Identity or None
        The first of the stages that run together with this one, which may be this one. See `concurrent_stages`.
    first_pod_leads : bool
        Whether the pods meet at the first of them, as those of torchrun do.
    """

    identity: observed_gangs.Identity
    owner: pods.Owner
    where: str
    parts: tuple[RoleSpec, ...]
    item: JsonObject = field(default_factory=dict)
    required: str = ""
    min_member: int = 0
    priority: int | None = None
    within: tuple[observed_gangs.AssignedDomain, ...] = ()
    suspended: bool = False
    apart: gangs.Apart | None = None
    roles_apart: tuple[gangs.RolesApart, ...] = ()
    in_all_stages: int = 0
    spare_parts: int = 0
    ranked_with: str = ""
    lacks: str = ""
    movable: bool = True
    later: tuple[GangSpec, ...] = ()
    leader: observed_gangs.Identity | None = None
    cohesion: Cohesion = Cohesion.DECLARED
    communicates: bool = True
    first_pod_leads: bool = False

    @property
    def full(self) -> int:
        """Return the gang's full pod count, including pods that have since finished."""
        return sum(part.full for part in self.parts)


def required(objects: Objects, kind: str, namespace: str, name: str) -> JsonObject:
    """Return a cached object, or raise `NotYet` (`MissingGroup` for pod groups) if it is not in the cache."""
    item = objects.get(kind, namespace, name)
    if item is None:
        raise (MissingGroup if kind.endswith(well_known.POD_GROUP) else NotYet)(
            observed_gangs.called(kind, namespace, name)
        )
    return item


def owner_of(item: JsonObject, api_version: str, kind: str) -> pods.Owner:
    """Build an owner reference to an object. The API version and kind are passed in because list items omit them."""
    metadata = item["metadata"]
    return pods.Owner(item.get("apiVersion") or api_version, kind, metadata["name"], metadata.get("uid", ""))


def annotations(item: JsonObject) -> Mapping[str, str]:
    """Return the annotations of an object or template."""
    return (item.get("metadata") or {}).get("annotations") or {}


def labels(item: JsonObject) -> Mapping[str, str]:
    """Return the labels of an object or template."""
    return (item.get("metadata") or {}).get("labels") or {}


def asks_alike(later: JsonObject, first: JsonObject) -> bool:
    """Return whether template `later` has the same devices and node constraints as `first`, and no less CPU or memory.

    Templates that reference a shared claim never match.
    """
    pod, other = pod_of(later), pod_of(first)
    devices, same = ([(ref.template, ref.claim) for ref in each.claims] for each in (pod, other))
    shared = any(claim for _, claim in devices)
    alike = (devices, pod.extended, pod.nodes) == (same, other.extended, other.nodes)
    return alike and not shared and pod.cpu_milli >= other.cpu_milli and pod.memory_mib >= other.memory_mib


def same_nodes(template: JsonObject, other: JsonObject) -> bool:
    """Return whether the pods of two templates select the same nodes, and tolerate the same taints."""
    return pod_of(template).nodes == pod_of(other).nodes


def has_devices(template: JsonObject) -> bool:
    """Return whether a pod template has claims or requests device-plugin accelerators."""
    spec = template.get("spec") or {}
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    amounts = ((each.get("resources") or {}).get(part) or {} for each in containers for part in ("limits", "requests"))
    asked = (name for each in amounts for name, amount in each.items() if str(amount) != "0")
    return bool(spec.get("resourceClaims")) or any(map(plugin_resources.is_accelerator_resource, asked))


def gets_claims(template: JsonObject, claimed: Container[str]) -> bool:
    """Return whether a pod template has claims, or requests an extended resource that is in `claimed`."""
    spec = template.get("spec") or {}
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    amounts = (
        (each.get("resources") or {}).get(field) or () for each in containers for field in ("limits", "requests")
    )
    return bool(spec.get("resourceClaims")) or any(name in claimed for names in amounts for name in names)


def pod_of(template: JsonObject) -> pods.Pod:
    """Read the spec of a pod template."""
    return pods.read({"metadata": {"name": ""}, "spec": template.get("spec") or {}})


def topology(spec: JsonObject, where: str) -> str:
    """Return the topology key in the ``schedulingConstraints`` of a PodGroup or a Job's ``scheduling``, or "".

    Raises
    ------
    BadInput
        There are several keys. Kubernetes 1.37 accepts only one.
    """
    listed = (spec.get("schedulingConstraints") or {}).get("topology") or ()
    if len(listed) > 1:
        raise bad_input.BadInput(
            "names several levels", file=where, field="schedulingConstraints.topology", remedy="name one"
        )
    return str(listed[0].get("key") or "") if listed else ""


def gang_rule(item: JsonObject) -> JsonObject:
    """Return ``spec.schedulingPolicy.gang`` of a PodGroup or CompositePodGroup, or {} for the ``basic`` policy."""
    rule: JsonObject = ((item.get("spec") or {}).get("schedulingPolicy") or {}).get("gang") or {}
    return rule


def amount(value: object, default: int, where: str, name: str, most: int = MAX_PODS) -> int:
    """Validate a pod count from a spec field, returning `default` if it is unset.

    Raises
    ------
    BadInput
        The value is not an integer from 0 to `most`. The error names the object `where` and the field `name`.
    """
    if value is None:
        return default
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= most:
        remedy = f"write a whole number from 0 to {most}"
        raise bad_input.BadInput("is not a number of pods", file=where, field=name, value=str(value), remedy=remedy)
    return value


def written(text: str | None, where: str, key: str, least: int = 1, most: int = MAX_PODS) -> int | None:
    """Parse a label or annotation value as an integer, returning None if it is unset.

    Raises
    ------
    BadInput
        The text is not an integer from `least` to `most`.
    """
    if text is None:
        return None
    number = int(text) if len(text) <= 10 and text.isascii() and text.isdigit() else -1
    if not least <= number <= most:
        remedy = f"write a whole number from {least} to {most}"
        raise bad_input.BadInput(
            "is not a number of pods", file=where, field=key, value=text or "(empty)", remedy=remedy
        )
    return number


def index(pod: pods.Pod, key: str) -> int | None:
    """Return the index in a pod's label or annotation `key`, or None if it has neither.

    If both exist, the one that the controller reads wins: the annotation for a Job's completion index, otherwise the
    label.
    """
    annotated = key in pod.annotations and (key == well_known.COMPLETION_INDEX or key not in pod.labels)
    source, values = ("annotations", pod.annotations) if annotated else ("labels", pod.labels)
    most = MAX_COMPLETIONS if key == well_known.COMPLETION_INDEX else MAX_PODS
    return written(values.get(key), f"pod {pod.key}", f"metadata.{source}[{key}]", 0, most)


def has_succeeded(pod: pods.Pod) -> bool:
    """Return whether a pod completed its work and will not be replaced.

    A terminating pod does not count, because it is also Succeeded if its containers exit with 0 on SIGTERM. If a Job
    does count it, the Job's status shows that before the pod is gone. ReplicaSet and StatefulSet pods never count: they
    exit that way on node shutdown, and may remain next to their replacement.
    """
    return pod.phase == "Succeeded" and not pod.deleting and pod.owner.kind not in well_known.REPLACING


def latest(members: Iterable[pods.Pod]) -> pods.Pod | None:
    """Return the newest pod if any of the pods was ungated by a plan, else None.

    In a started gang, differences between pods mean a rollout, and the newest pod wins. Before the start, the pods must
    agree.
    """
    listed = list(members)
    return max(listed, key=lambda pod: (pod.created, pod.uid)) if any(pod.ungated for pod in listed) else None


def remedy(members: Iterable[pods.Pod], usual: str) -> str:
    """Return advice for an unstarted gang whose pods disagree: `usual`, unless a rollout is stuck.

    A Deployment keeps its old pods until the new ones run, and a StatefulSet waits for each replaced pod to be ready,
    so the user must delete the old ones.
    """
    listed = list(members)
    if updated_deployment(listed):
        return END_UPDATE
    return "delete the older pods" if {pod.owner.kind for pod in listed} == {"StatefulSet"} else usual


def updated_deployment(members: Iterable[pods.Pod]) -> str:
    """Return ``namespace/name`` of a Deployment that has pods from several template revisions in `members`, or ""."""
    hashes: dict[str, str] = {}
    for pod in members:
        own = pod.labels.get(well_known.TEMPLATE_HASH)
        if own and pod.owner.kind == "ReplicaSet":
            name = f"{pod.namespace}/{pod.owner.name.removesuffix(f'-{own}')}"
            if hashes.setdefault(name, own) != own:
                return name
    return ""


def tenant(objects: Objects, namespace: str, pod: str = "", owner: str = "") -> str:
    """Resolve a pod's tenant in a namespace. `pod` and `owner` are the tenant labels of the pod and of its owner."""
    return tenants.of(namespace, objects.namespace_labels(namespace), pod, owner, objects.may_name)
