"""Reads a pod's group name and group minimum from the labels and annotations of other schedulers.

Early coscheduling, Koordinator, Armada and YuniKorn put the minimum on the pods. Volcano, kube-batch and KAI put it in
their own PodGroups (`batch_pod_groups`). Without a PodGroup, the pod or its owner has the labels from which Volcano or
KAI would create one.
"""

import re
from collections.abc import Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, operators
from scheduler.inputs.workloads.groups import group_objects

type Entries = Mapping[str, str]


LEADERS = ("master", "chief", "launcher", "leader", "driver", "head")
"""Task name suffixes that identify a leader, without which the other pods of a group cannot work."""

FRAMEWORKS = ("mpi", "ray", "spark", "flink", "tf", "torch", "pytorch", "horovod", "paddle", "xgboost", "jax", "job")
"""Prefixes that may precede a leader suffix without a dash, as in Volcano's example ``mpimaster``."""

LEADING = re.compile(rf"(?<![a-z])(?:{'|'.join(FRAMEWORKS)})?(?:{'|'.join(LEADERS)})$")


def of(labels: Entries, notes: Entries) -> group_objects.GroupLabel | None:
    """Return the pod group declared in labels or annotations (`notes`), or None if there is none or it needs only one pod."""
    known = operators.registry()
    if known.scheduler_keys.isdisjoint(labels) and known.scheduler_keys.isdisjoint(notes):  # true for most pods
        return None
    for key in known.name_keys:
        if name := labels.get(key) or notes.get(key):
            written, linked = _minimum(labels, notes), any(each.link_key in notes for each in known.schedulers)
            alone = written is not None and written[1] in ("0", "1") and not linked
            return None if alone else group_objects.GroupLabel(key, name, written is not None)
    label = next(filter(None, (each.read_declared_pod_group(labels, notes) for each in known.schedulers)), None)
    return None if label and label.alone else label


def by_label(pod: pods.Pod) -> str:
    """Return the PodGroup name in a pod's `BatchScheduler.group_label` label, or ""."""
    return next(filter(None, map(pod.labels.get, operators.registry().groups_by_label)), "")


def name_of(pod: pods.Pod) -> str:
    """Return the name of the other scheduler's pod group that a pod belongs to, or ""."""
    return by_label(pod) or named(pod.labels, pod.annotations)


def counted(labels: Entries, notes: Entries) -> str:
    """Return the pod group's name if its minimum is declared on the pods themselves, else ""."""
    label = of(labels, notes)
    return label.name if label is not None and label.counted else ""


def named(labels: Entries, notes: Entries) -> str:
    """Return the pod group's name if its minimum is declared on the pods or may come from a PodGroup object, else ""."""
    label = of(labels, notes)
    return (
        label.name if label is not None and (label.counted or label.key in operators.registry().groups_by_key) else ""
    )


def least(pod: pods.Pod) -> int | None:
    """Return the group minimum that a pod declares, or None. Raise `BadInput` if it is malformed.

    With YuniKorn, only a group's first pod has to declare it.
    """
    if (written := _minimum(pod.labels, pod.annotations)) is not None:
        return gang_specs.written(written[1], f"pod {pod.key}", field(pod, written[0]), least=0)
    return max(each.group_minimum_of_pod(pod) for each in operators.registry().schedulers) or None


def needed(members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> int | None:
    """Return the group minimum declared on the pods, minus the group's placed pods in other gangs (`beside`).

    If the pods disagree, the largest value wins, or the newest pod's once the gang has started. Return None if no pod
    declares a minimum, and raise `BadInput` if one is malformed.
    """
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    declared = {pod.uid: number for pod in (*(living or members), *beside) if (number := least(pod)) is not None}
    if not declared:
        return None
    newest = gang_specs.latest(pod for pod in living if pod.uid in declared)
    number = declared[newest.uid] if newest else max(declared.values())
    return max(1, number - sum(bool(pod.place) for pod in beside))


def disagreement(group: str, among: Sequence[pods.Pod]) -> str:
    """Return a message if the pods of `group` in `among` declare different minimums, else ""."""
    declared = sorted(
        (int(written[1]), pod.name, written[0])
        for pod in among
        if not pod.is_finished_or_abandoned and written_name(pod.labels, pod.annotations) == group
        if (written := _minimum(pod.labels, pod.annotations)) and re.fullmatch(r"[0-9]{1,9}", written[1])
    )
    if not declared or declared[0][0] == declared[-1][0]:
        return ""
    (low, first, key), (high, last, _) = declared[0], declared[-1]
    remedy = "set the same number on all pods of the group"
    if not any(counted(pod.labels, pod.annotations) for pod in among if pod.name == first):
        return f"{key} is {low} on pod {first}, which therefore starts alone, outside the gang; {remedy}"
    return f"{key} is {high} on pod {last} and {low} on pod {first}, and Muster uses the largest value; {remedy}"


def field(pod: pods.Pod, key: str) -> str:
    """Return the field path of a pod's label or annotation, for error messages."""
    return f"metadata.{'labels' if key in pod.labels else 'annotations'}[{key}]"


def written_name(labels: Entries, notes: Entries) -> str:
    """Return the group name under any `BatchScheduler.name_keys` key, even if the group needs only one pod, or ""."""
    return next(filter(None, (labels.get(key) or notes.get(key) for key in operators.registry().name_keys)), "")


def carriers(pod: pods.Pod, objects: gang_specs.Objects, owner: JsonObject | None = None) -> list[JsonObject]:
    """Return the objects whose labels and annotations apply to a pod: its owners, outermost first, and then the pod.

    Pass `owner` for a pod built from a template, which has no owner reference.
    """
    above = (objects.get(each.kind, pod.namespace, each.owner_name_of_pod(pod)) for each in operators.owning(pod))
    return [*filter(None, (owner, *above)), _as_item(pod)]


def _as_item(pod: pods.Pod) -> JsonObject:
    return {"metadata": {"labels": pod.labels, "annotations": pod.annotations}}


def value(items: Sequence[JsonObject], key: str) -> str | None:
    """Return the value of `key` on the first object that has it. As in Volcano, an annotation overrides a label."""
    for item in items:
        for entries in (gang_specs.annotations(item), gang_specs.labels(item)):
            if key in entries:
                return entries[key]
    return None


def queues(items: Sequence[JsonObject]) -> dict[str, str]:
    """Return the non-default queue names that a pod and its owners declare, keyed by label or annotation."""
    every = (each.find_queue_key_and_name(items) for each in operators.registry().schedulers)
    return {key: queue for key, queue in every if queue and queue not in group_objects.DEFAULT_QUEUES}


def turn(pod: pods.Pod) -> gang_specs.Turn:
    """Return the sort key for ranking a group's pods: higher priority first, then leaders, then non-preemptible pods.

    The last ranks start last and are evicted first.
    """
    return -pod.priority, not leads(pod), not is_protected(pod)


def leads(pod: pods.Pod) -> bool:
    """Return whether a pod's task label makes it a leader, such as a master or head, that the other pods depend on."""
    tasks = (entries.get(key) for key in operators.registry().task_labels for entries in (pod.labels, pod.annotations))
    return any(task and LEADING.search(task.lower()) for task in tasks)


def is_protected(pod: pods.Pod) -> bool:
    """Return whether a pod has a label or annotation of its own that forbids its eviction."""
    return protects(_as_item(pod))


def protects(item: JsonObject) -> bool:
    """Return whether an object has another scheduler's label or annotation that forbids evicting its pods."""
    return any(each.forbids_eviction(item) for each in operators.registry().schedulers)


def guarantees(item: JsonObject) -> bool:
    """Return whether an object marks its pods non-preemptible in a way that also forbids them to borrow quota."""
    return any(each.forbids_eviction_and_borrowing(item) for each in operators.registry().schedulers)


def _minimum(labels: Entries, notes: Entries) -> tuple[str, str] | None:
    """Return the (key, value) of the first label or annotation that declares a group minimum, or None.

    All schedulers' keys are tried, because Koordinator accepts one project's minimum with another's group name.
    """
    minimums = (
        (key, entries[key])
        for key in operators.registry().minimum_keys
        for entries in (labels, notes)
        if entries.get(key)
    )
    return next(minimums, None)
