"""The group that a pod names in the way of another scheduler, and how many pods it says the group needs.

Early coscheduling, Koordinator, Armada and YuniKorn have that number on pods. Volcano, kube-batch and KAI have it in a PodGroup
of their own (`batch_pod_groups`). Without one, a pod or its owner has the labels from which Volcano or KAI would make it.
"""

import re
from collections.abc import Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import operators, outlines
from scheduler.workloads.groups import group_objects

Entries = Mapping[str, str]


LEADERS = ("master", "chief", "launcher", "leader", "driver", "head")
"""With one of these words ends the task of a pod without which the others of its group can't work."""

FRAMEWORKS = ("mpi", "ray", "spark", "flink", "tf", "torch", "pytorch", "horovod", "paddle", "xgboost", "jax", "job")
"""Such a word may follow one of these without a dash, as in Volcano's example ``mpimaster``."""

LEADING = re.compile(rf"(?<![a-z])(?:{'|'.join(FRAMEWORKS)})?(?:{'|'.join(LEADERS)})$")


def of(labels: Entries, notes: Entries) -> group_objects.GroupLabel | None:
    """Return the group of a pod or template; None for none, and for a group that needs only one pod."""
    known = operators.registry()
    if known.scheduler_keys.isdisjoint(labels) and known.scheduler_keys.isdisjoint(notes):  # as most pods of a cluster
        return None
    for key in known.name_keys:
        if name := labels.get(key) or notes.get(key):
            written, linked = _minimum(labels, notes), any(each.link_key in notes for each in known.schedulers)
            alone = written is not None and written[1] in ("0", "1") and not linked
            return None if alone else group_objects.GroupLabel(key, name, written is not None)
    label = next(filter(None, (each.group_of(labels, notes) for each in known.schedulers)), None)
    return None if label and label.alone else label


def by_label(pod: pods.Pod) -> str:
    """Return the name in a pod's `BatchScheduler.group_label`; "" for none."""
    return next(filter(None, map(pod.labels.get, operators.registry().groups_by_label)), "")


def name_of(pod: pods.Pod) -> str:
    """Return the name of the one group of another scheduler that a pod is in."""
    return by_label(pod) or named(pod.labels, pod.annotations)


def counted(labels: Entries, notes: Entries) -> str:
    """Return the name of a group whose pods say how many it needs; "" for none."""
    label = of(labels, notes)
    return label.name if label is not None and label.counted else ""


def named(labels: Entries, notes: Entries) -> str:
    """Return the name of a group whose pods say how many it needs, or whose PodGroup may say it; "" for none."""
    label = of(labels, notes)
    return (
        label.name if label is not None and (label.counted or label.key in operators.registry().groups_by_key) else ""
    )


def least(pod: pods.Pod) -> int | None:
    """Return how many pods a pod says its group needs; of YuniKorn's pods only the first has to say it.

    Raises
    ------
    BadInput
        That can't be read.
    """
    if (written := _minimum(pod.labels, pod.annotations)) is not None:
        return outlines.written(written[1], f"pod {pod.key}", field(pod, written[0]), least=0)
    return max(each.minimum(pod) for each in operators.registry().schedulers) or None


def needed(members: Sequence[pods.Pod], beside: Sequence[pods.Pod]) -> int | None:
    """Return the minimum of a gang, less the pods `beside` it that have their place; None where no pod says it.

    Where pods differ, the largest number counts, and that of the newest pod once the gang has started.

    Raises
    ------
    BadInput
    """
    living = [pod for pod in members if not pod.gone]
    said = {pod.uid: number for pod in (*(living or members), *beside) if (number := least(pod)) is not None}
    if not said:
        return None
    newest = outlines.latest(pod for pod in living if pod.uid in said)
    number = said[newest.uid] if newest else max(said.values())
    return max(1, number - sum(bool(pod.place) for pod in beside))


def disagreement(group: str, among: Sequence[pods.Pod]) -> str:
    """Say how the minimums differ that the pods of a group carry, `among` those that name it; "" if they agree."""
    said = sorted(
        (int(written[1]), pod.name, written[0])
        for pod in among
        if not pod.gone and written_name(pod.labels, pod.annotations) == group
        if (written := _minimum(pod.labels, pod.annotations)) and re.fullmatch(r"[0-9]{1,9}", written[1])
    )
    if not said or said[0][0] == said[-1][0]:
        return ""
    (low, first, key), (high, last, _) = said[0], said[-1]
    remedy = "write the same number on all pods of the group"
    if not any(counted(pod.labels, pod.annotations) for pod in among if pod.name == first):
        return f"{key} is {low} on pod {first}, which starts alone and does not count; {remedy}"
    return f"{key} is {high} on pod {last} and {low} on pod {first}, and the largest counts; {remedy}"


def field(pod: pods.Pod, key: str) -> str:
    """Return where a pod has a key, for messages."""
    return f"metadata.{'labels' if key in pod.labels else 'annotations'}[{key}]"


def written_name(labels: Entries, notes: Entries) -> str:
    """Return the name that stands beside a written minimum, also where the pod starts alone; "" for none."""
    return next(filter(None, (labels.get(key) or notes.get(key) for key in operators.registry().name_keys)), "")


def carriers(pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None = None) -> list[JsonObject]:
    """Return the objects whose labels hold for a pod, the outermost first; the pod of a template knows no `owner` itself."""
    above = (objects.get(each.kind, pod.namespace, each.owner_name(pod)) for each in operators.owning(pod))
    return [*filter(None, (owner, *above)), _as_item(pod)]


def _as_item(pod: pods.Pod) -> JsonObject:
    return {"metadata": {"labels": pod.labels, "annotations": pod.annotations}}


def value(items: Sequence[JsonObject], key: str) -> str | None:
    """Return a label or annotation of the first object that has it; as in Volcano, an annotation comes before a label."""
    for item in items:
        for entries in (outlines.annotations(item), outlines.labels(item)):
            if key in entries:
                return entries[key]
    return None


def queues(items: Sequence[JsonObject]) -> dict[str, str]:
    """Return the queues that the `carriers` of a pod name, by the key that does."""
    every = (each.queue(items) for each in operators.registry().schedulers)
    return {key: queue for key, queue in every if queue and queue not in group_objects.DEFAULT_QUEUES}


def turn(pod: pods.Pod) -> outlines.Turn:
    """Return how early a pod of a group gets its rank: the last ranks start last, and leave first."""
    return -pod.priority, not leads(pod), not is_protected(pod)


def leads(pod: pods.Pod) -> bool:
    """Return whether the operator of a pod calls it a master, a head or the like: the others can't work without it."""
    tasks = (entries.get(key) for key in operators.registry().task_labels for entries in (pod.labels, pod.annotations))
    return any(task and LEADING.search(task.lower()) for task in tasks)


def is_protected(pod: pods.Pod) -> bool:
    """Return whether a pod has a label or annotation of its own that forbids its eviction."""
    return protects(_as_item(pod))


def protects(item: JsonObject) -> bool:
    """Return whether an object forbids the eviction of its pods."""
    return any(each.protects(item) for each in operators.registry().schedulers)


def guarantees(item: JsonObject) -> bool:
    """Return whether it does so in a way that also forbids them to borrow quota."""
    return any(each.guarantees(item) for each in operators.registry().schedulers)


def _minimum(labels: Entries, notes: Entries) -> tuple[str, str] | None:
    """Return key and text of a written minimum; Koordinator takes that of one project beside the name of another."""
    minimums = (
        (key, entries[key])
        for key in operators.registry().minimum_keys
        for entries in (labels, notes)
        if entries.get(key)
    )
    return next(minimums, None)
