"""Volcano support: PodGroups with tasks, subgroups and network tiers, Queues, and protection from preemption."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import gang_specs, holds, interfaces, observed_gangs, operators, watched_kinds
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects, task_minimums

KIND = "VolcanoPodGroup"
JOB_API = "batch.volcano.sh/v1alpha1"
"""The API version of Volcano's own Job, whose controller sets ``minResources`` to the sum of the pods' requests."""

# Annotations or labels of pods.
GROUPS = ("scheduling.k8s.io/group-name", "scheduling.volcano.sh/group-name")
TASK = "volcano.sh/task-spec"
QUEUE = "scheduling.volcano.sh/queue-name"
PREEMPTABLE = "volcano.sh/preemptable"
COOLDOWN = "volcano.sh/cooldown-time"

ALLOWING = ("1", "t", "T", "true", "True", "TRUE")
"""The values of `PREEMPTABLE` that allow eviction in Volcano. Any other value protects the pod, even an invalid one."""

NETWORK, POLICIES = "networkTopology", "subGroupPolicy"
SIZE, LEAST_OF_POLICY = "subGroupSize", "minSubGroups"

OF_POLICIES = ("name", "labelSelector", "matchLabelKeys")
"""The subgroup policy fields that only define which pods form a subgroup."""

OPEN = "Open"
"""The only state of a Queue in which Volcano starts its pods."""

type Tier = tuple[int, str]
"""The tier number and tier name of a Volcano HyperNode."""

TIER_REMEDY = (
    "a networkTopology applies only with the mode hard; a tier number applies only if the HyperNodes of that tier "
    "share one tierName that is a topology level (--level-labels), and no lower tier has several names"
)

UNREAD_TERMS = {
    **dict.fromkeys(
        ("sla-waiting-time", "volcano.sh/sla-waiting-time"),
        "for an earlier start, name a higher priorityClassName; --patience-s limits the wait before nodes are "
        "reserved for a gang",
    ),
    **dict.fromkeys(
        ("volcano.sh/jdb-min-available", "volcano.sh/jdb-max-unavailable"),
        f"to keep pods running, use a PodDisruptionBudget or {names.MIN_MEMBER}",
    ),
}
"""Volcano's SLA and disruption budget annotations, which Muster ignores, each with advice on an alternative."""

WAITING = ("kubeflow.org/v1", JOB_API)
"""The API versions of jobs that create no pods until their PodGroup is Inqueue. They delete it when the job ends."""


def read_state(item: dict[str, Any]) -> str:
    """Return a Volcano Queue's state. It defaults to Open, because it is unset where Volcano's controller does not run."""
    return str((item.get("status") or {}).get("state") or OPEN)


def read_tier(item: dict[str, Any]) -> Tier:
    """Return a HyperNode's (tier number, tier name)."""
    spec = item.get("spec") or {}
    return int(spec.get("tier") or 0), str(spec.get("tierName") or "")


QUEUES = watched_kinds.WatchedKind(
    "scheduling.volcano.sh",
    "queues",
    ("v1beta1",),
    "Whether the Queue is open that a PodGroup of Volcano names.",
    alias="queues.scheduling.volcano.sh",
    affects=watched_kinds.Affects.GROUPS,
    read=read_state,
)
HYPER_NODES = watched_kinds.WatchedKind(
    "topology.volcano.sh",
    "hypernodes",
    ("v1alpha1",),
    "The tier that a PodGroup of Volcano names by its number.",
    affects=watched_kinds.Affects.TIERS,
    read=read_tier,
)


class PodGroup(group_objects.PodGroup):
    """A Volcano PodGroup (scheduling.volcano.sh)."""

    watch = group_objects.watch("scheduling.volcano.sh/v1beta1", KIND, "podgroups.volcano.sh")
    parts_field, preempts_only_to_minimum = POLICIES, True
    # Muster never sets the Inqueue phase: if Volcano also runs, its jobs would bypass their queues.
    podless_advice = (
        "has no pods; if its job has not ended and its operator waits for the phase Inqueue, no pods will be "
        "created, because only Volcano's scheduler sets that phase. In that case, set status.phase of this PodGroup "
        "to Inqueue, or have the operator make PodGroups of scheduling.x-k8s.io instead, if it can. Either way its "
        "pod templates need schedulerName: default-scheduler, because otherwise the operator sets another scheduler"
    )

    @property
    def level(self) -> str:
        return self._level(self.spec)

    def required(self, members: Iterable[pods.Pod]) -> str:
        """Return the level of the group's ``networkTopology``, or "" if a Muster or Kueue annotation overrides it."""
        notes = (gang_specs.annotations(self.item or {}), *(pod.annotations for pod in members))
        return "" if any(map(group_objects.has_level, notes)) else self.level

    def awaits_verdict(self) -> bool:
        return is_awaited(self.item or {})

    def closed_queue(self) -> str:
        queue = str(self.spec.get("queue") or "default")
        state = self.objects.projected(QUEUES, queue) or OPEN
        return f"Volcano's Queue {queue}, which is {state}, to be opened" if state != OPEN else ""

    def neighbours(self, members: Sequence[pods.Pod]) -> dict[str, gang_specs.Neighbours]:
        listed = self._policies()
        if not any(map(self._level, listed)) or self._has_own_words(members):
            return {}
        parts = {pod.uid: _partition(listed, pod) for pod in members}
        named = {uid: (name, self._level(policy)) for uid, (name, policy) in parts.items()}
        return {uid: gang_specs.Neighbours(name, level) for uid, (name, level) in named.items() if level}

    def least(self) -> int:
        return max(sum(policy.size * policy.least for policy in self.policies()), super().least())

    def tasks(self) -> dict[str, int]:
        """Return the ``minTaskMember`` minimums. As in Volcano, they are all 0 if their sum exceeds ``minMember``."""
        tasks = {
            name: gang_specs.amount(least, 0, self.where, f"spec.minTaskMember[{name}]")
            for name, least in (self.spec.get("minTaskMember") or {}).items()
        }
        return tasks if sum(tasks.values()) <= self._written() else dict.fromkeys(tasks, 0)

    def task_of(self, pod: pods.Pod) -> str:
        return pod.annotations.get(TASK) or pod.labels.get(TASK, "")

    def has_part_minimums(self) -> bool:
        return super().has_part_minimums() or bool(self.policies())

    def needs(self, members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> tuple[int, task_minimums.Tasks | None]:
        if not self.policies():
            return super().needs(members, beside)
        chosen = task_minimums.of_policies(self, members, beside)
        return max(self.least(), chosen.least), chosen

    def policies(self) -> list[task_minimums.Policy]:
        """Return the subgroup policies that set a size above 1 or a minimum count, and not only a topology."""
        return list(filter(None, map(self._policy, self._policies())))

    def subgroup_of(self, pod: pods.Pod) -> tuple[str, task_minimums.Policy | None]:
        """Return a pod's (subgroup name, policy) if one of `policies` applies to it, and otherwise (task name, None)."""
        name, item = _partition(self._policies(), pod)
        return (name, policy) if (policy := self._policy(item)) else (self.task_of(pod), None)

    def selecting(self) -> set[str]:
        keys: set[str] = set()
        for policy in self._policies():
            wanted = node_selection.label_requirements(policy.get("labelSelector") or {})
            keys.update(policy.get("matchLabelKeys") or (), (each.key for each in wanted))
        return keys

    def remedy(self, fields: Sequence[str]) -> str:
        return f"; {TIER_REMEDY}" if any(NETWORK in field for field in fields) else ""

    def _unread_field(self, key: str, value: Any, planned: bool, members: Sequence[pods.Pod]) -> Iterator[str]:
        if key == POLICIES:
            others = set(self._unread_of_policies(planned, planned and not self._has_own_words(members)))
            yield from (f"spec.{key}[].{each}" for each in sorted(others - {*OF_POLICIES}))
        elif key == "minTaskMember":
            if any(value.values()) and not any(self.tasks().values()):
                yield f"spec.{key} (its sum is above minMember)"
        elif not (key == NETWORK and planned and self.required(members)):
            yield f"spec.{key}"

    def _unread_of_policies(self, planned: bool, parted: bool) -> Iterator[str]:
        """Yield the subgroup policy fields that Muster ignores. Sizes are honored if `planned`, and levels if `parted`."""
        for policy in self._policies():
            has_pods = policy.get("matchLabelKeys")
            read = {NETWORK: parted and has_pods and self._level(policy)}
            read |= dict.fromkeys((SIZE, LEAST_OF_POLICY), planned and has_pods)
            which = f" (of {_policy_name(policy)}, which has no matchLabelKeys)" if planned else ""
            # The API server defaults the size to 1.
            left = (key for key, value in policy.items() if value and not read.get(key) and (key, value) != (SIZE, 1))
            yield from (key + which * (key in (SIZE, LEAST_OF_POLICY)) for key in left)

    def _policies(self) -> list[JsonObject]:
        return [each for each in self.spec.get(POLICIES) or () if isinstance(each, Mapping)]

    def _policy(self, item: JsonObject) -> task_minimums.Policy | None:
        size = max(1, gang_specs.amount(item.get(SIZE), 1, self.where, f"spec.{POLICIES}[].{SIZE}"))
        least = gang_specs.amount(item.get(LEAST_OF_POLICY), 0, self.where, f"spec.{POLICIES}[].{LEAST_OF_POLICY}")
        return (
            task_minimums.Policy(_policy_name(item), size, least)
            if item.get("matchLabelKeys") and (size > 1 or least)
            else None
        )

    def _level(self, spec: JsonObject) -> str:
        """Return the topology level that the hard ``networkTopology`` of a PodGroup or policy requires, or "".

        Volcano names a tier after the node label that defines it.
        """
        network = spec.get(NETWORK) or {}
        if (network.get("mode") or "hard") != "hard":
            return ""
        if isinstance(highest := network.get("highestTierAllowed"), int):
            tiers = self.objects.tiers()
            level = _level_of_tier(highest, tiers)
            # The user only specified a number, so do not reject the gang if the tier's name is not a level.
            return "" if any(level == name for _, name in tiers) and not self.objects.is_level(level) else level
        return str(network.get("highestTierName") or "")


def hold_for_queue(
    cluster: holds.ClusterView, workload: observed_gangs.ObservedGang, now: float
) -> holds.Verdict | None:
    """Make a gang wait while the Volcano Queue that its PodGroup names is not open."""
    queue = batch_pod_groups.closed_queue((member.pod for member in workload.members), cluster.objects)
    return holds.wait(workload, queue, release=True) if queue else None


class Volcano(interfaces.BatchScheduler):
    """Reads the PodGroups, Queues, labels and annotations of Volcano and its predecessor kube-batch."""

    watches, pod_group = (PodGroup.watch, HYPER_NODES, QUEUES), PodGroup
    gang_holds = (hold_for_queue,)
    scheduler_names, domain = ("volcano",), "volcano.sh"
    grouping_keys = group_keys = GROUPS
    task_labels, protection_keys, owner_keys, cooldown_key = (TASK,), (PREEMPTABLE,), (QUEUE, PREEMPTABLE), COOLDOWN
    topology_keys = ("volcano.sh/network-topology-mode", "volcano.sh/network-topology-highest-tier")
    known_keys = (*GROUPS, *owner_keys, *topology_keys, *UNREAD_TERMS, TASK, COOLDOWN)
    ignored_keys = (
        r"volcano\.sh/(job-.*|task-index|partition-id|queue-name|template-uid|qos-level|.*quota-burst.*|createdBy.*|.*-timestamp)"
        r"|.*serving\.volcano\.sh/.*"
    )

    def find_queue_key_and_name(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        """Return Volcano's queue key and the queue name. The pod's value overrides its owners'."""
        return QUEUE, group_labels.value(items[::-1], QUEUE)

    def forbids_eviction(self, item: JsonObject) -> bool:
        return group_labels.value([item], PREEMPTABLE) not in (None, *ALLOWING)

    def preemption_cooldown_s(self, pod: pods.Pod) -> float:
        return _cooldown_s(pod) or 0.0

    def min_resources_needs_no_warning(
        self, workload: observed_gangs.ObservedGang, group: group_objects.PodGroup
    ) -> bool:
        return any(member.pod.owner.api_version == JOB_API for member in workload.members)

    def explain_missing_pods(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        item = (
            objects.get(KIND, identity.namespace, identity.owner) if operators.of(identity).of_batch_scheduler else None
        )
        if item is None or item["judged"] or not is_awaited(item):
            return ""
        return (
            f"; the operator of PodGroup {identity.namespace}/{identity.owner} may create no pods before its phase is "
            "Inqueue, which only Volcano's scheduler writes: set its status.phase"
        )

    def warnings_for_ignored_keys(
        self,
        workload: observed_gangs.ObservedGang,
        sources: Sequence[group_objects.Source],
        objects: gang_specs.Objects,
    ) -> Iterator[str]:
        for source in sources:
            written = {key for item in source.items for key in gang_specs.annotations(item)}
            yield from (f"{key} is not read; {remedy}" for key, remedy in UNREAD_TERMS.items() if key in written)
            if group_labels.value(source.items, COOLDOWN) and _cooldown_s(source.pod) is None:
                yield f"{COOLDOWN} is not read; write it on the pod template, as a duration such as 10m"


def _cooldown_s(pod: pods.Pod) -> float | None:
    """Return for how many seconds after its start Volcano protects a pod from preemption, or None if unset or invalid.

    As in Volcano, the label takes precedence over the annotation.
    """
    return group_objects.duration_s(pod.labels.get(COOLDOWN, pod.annotations.get(COOLDOWN)))


def is_awaited(item: JsonObject) -> bool:
    """Return whether a PodGroup's owner is a kind of job that creates no pods until the group's phase is Inqueue."""
    return any(each.get("apiVersion") in WAITING for each in item["metadata"].get("ownerReferences") or ())


def _level_of_tier(highest: int, tiers: Collection[Tier]) -> str:
    """Translate ``highestTierAllowed`` to a level: the name of the highest allowed tier, or "" if it is missing or ambiguous.

    A number above all HyperNode tiers means the whole cluster. A tier with several names means several networks.
    Volcano then also allows lower HyperNodes of a network that lacks the highest tier, which no single level can
    express.
    """
    allowed = [number for number, _ in tiers if number <= highest]
    if len(allowed) == len(tiers) and allowed and max(allowed) < highest:
        return "cluster"
    named = [number for number, name in tiers if name and number <= highest]
    called = {name for number, name in tiers if number == max(allowed, default=None)}
    return called.pop() if len(called) == 1 and len(named) == len(set(named)) else ""


def _partition(policies: Sequence[JsonObject], pod: pods.Pod) -> tuple[str, JsonObject]:
    """Return a pod's Volcano (subgroup name, policy), using the first policy that matches its labels, or ("", {})."""
    for policy in policies:
        values = [pod.labels.get(key, "") for key in policy.get("matchLabelKeys") or ()]
        wanted = node_selection.label_requirements(policy.get("labelSelector") or {})
        if values and all(values) and all(each.matches_value(pod.labels.get(each.key)) for each in wanted):
            return "-".join((_policy_name(policy), *values)), policy
    return "", {}


def _policy_name(policy: JsonObject) -> str:
    return str(policy.get("name") or "subgroup")
