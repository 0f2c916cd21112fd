"""The group that a pod names in the way of another scheduler, and how many pods it says the group needs.

Early coscheduling, Koordinator, Armada and YuniKorn have that number on pods. Volcano, kube-batch and KAI have it in a PodGroup
of their own (`batch_pod_groups`). Without one, a pod or its owner has the marks from which Volcano or KAI would make it.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import orjson

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import outlines, well_known

Entries = Mapping[str, str]

KEYS = frozenset((*names.COUNTED_GROUPS, names.TASK_GROUP, names.TASK_GROUPS, *well_known.UNREAD_GROUPS))
"""Each `Mark` needs one of these. Every pod of the cluster is asked, and most have none."""

DEFAULT_QUEUES = ("default", "default-queue", "root.default", "koordinator-default-quota")
"""The queues that operators write where users name none."""

LEADERS = ("master", "chief", "launcher", "leader", "driver", "head")
"""With one of these words ends the task of a pod without which the others of its group can't work."""

FRAMEWORKS = ("mpi", "ray", "spark", "flink", "tf", "torch", "pytorch", "horovod", "paddle", "xgboost", "jax", "job")
"""Such a word may follow one of these without a dash, as in Volcano's example ``mpimaster``."""

LEADING = re.compile(rf"(?<![a-z])(?:{'|'.join(FRAMEWORKS)})?(?:{'|'.join(LEADERS)})$")

ALLOWING = ("1", "t", "T", "true", "True", "TRUE")
"""Volcano evicts a pod with its mark only for these values: any other protects, also one that is no Boolean."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A label or annotation that names a group.

    Attributes
    ----------
    counted : bool
        Whether the pods of the group say how many it needs.
    """

    key: str
    name: str
    counted: bool


def of(labels: Entries, notes: Entries) -> Mark | None:
    """Return the mark of a pod or template; None for none, and for a group that needs only one pod."""
    if KEYS.isdisjoint(labels) and KEYS.isdisjoint(notes):
        return None
    for key in names.COUNTED_GROUPS:
        if name := labels.get(key) or notes.get(key):
            written = _minimum(labels, notes)
            alone = written is not None and written[1] in ("0", "1") and well_known.LINKED_GROUPS not in notes
            return None if alone else Mark(key, name, written is not None)
    if notes.get(names.TASK_GROUP) or notes.get(names.TASK_GROUPS):
        named = (entries.get(key) for key in well_known.APPLICATIONS for entries in (labels, notes))
        application = next(filter(None, named), "")
        if application.endswith(well_known.OWN_APPLICATION):
            return None
        return Mark(names.TASK_GROUP, application or notes.get(names.TASK_GROUP, ""), bool(application))
    for key in well_known.UNREAD_GROUPS:
        if name := notes.get(key):
            return Mark(key, name, False)
    return None


def counted(labels: Entries, notes: Entries) -> str:
    """Return the name of a group whose pods say how many it needs; "" for none."""
    mark = of(labels, notes)
    return mark.name if mark is not None and mark.counted else ""


def named(labels: Entries, notes: Entries) -> str:
    """Return the name of a group whose pods say how many it needs, or whose PodGroup may say it; "" for none."""
    mark = of(labels, notes)
    return mark.name if mark is not None and (mark.counted or mark.key in well_known.POD_GROUP_KEYS) else ""


def least(pod: pods.Pod) -> int | None:
    """Return how many pods a pod says its group needs; of YuniKorn's pods only the first has to say it.

    Raises
    ------
    BadInput
        That can't be read.
    """
    if (written := _minimum(pod.labels, pod.annotations)) is not None:
        return outlines.written(written[1], f"pod {pod.key}", field(pod, written[0]), least=0)
    return sum(task_groups(pod).values()) or None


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


def task_groups(pod: pods.Pod) -> dict[str, int]:
    """Return the minimum of each task group of YuniKorn that a pod lists.

    YuniKorn keeps room for pods that do not exist yet. Spark's executors exist only once their driver runs, so a driver
    that waits for devices needs none of them. Nor does a cluster of Ray need its submitter, which is made once it is ready.

    Raises
    ------
    BadInput
        That can't be read.
    """
    where, place = f"pod {pod.key}", field(pod, names.TASK_GROUPS)
    try:
        listed = [
            (each["name"], each["minMember"]) for each in orjson.loads(pod.annotations.get(names.TASK_GROUPS) or "[]")
        ]
    except (ValueError, LookupError, TypeError):
        remedy = "write a JSON list of objects, each with name and minMember"
        raise bad_input.BadInput("is no list of task groups", file=where, field=place, remedy=remedy) from None
    if pod.claims and pod.labels.get(well_known.SPARK_ROLE) == "driver":
        listed = [(name, count) for name, count in listed if name == pod.annotations.get(names.TASK_GROUP)]
        listed = listed or [(pod.annotations.get(names.TASK_GROUP, ""), 1)]
    if well_known.RAY_NODE in pod.labels and pod.annotations.get(names.TASK_GROUP) != well_known.RAY_SUBMITTER:
        listed = [(name, count) for name, count in listed if name != well_known.RAY_SUBMITTER]
    return {str(name): outlines.amount(count, 0, where, place) for name, count in listed}


def field(pod: pods.Pod, key: str) -> str:
    """Return where a pod has a key, for messages."""
    return f"metadata.{'labels' if key in pod.labels else 'annotations'}[{key}]"


def written_name(labels: Entries, notes: Entries) -> str:
    """Return the name that stands beside a written minimum, also where the pod starts alone; "" for none."""
    return next(filter(None, (labels.get(key) or notes.get(key) for key in names.COUNTED_GROUPS)), "")


def carriers(pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None = None) -> list[JsonObject]:
    """Return the objects whose marks hold for a pod, the outermost first; the pod of a template knows no `owner` itself."""
    named = (
        (well_known.JOBSET, pod.labels.get(well_known.JOBSET_NAME)),
        (well_known.LWS, pod.labels.get(well_known.LWS_NAME)),
        (well_known.JOB, pod.owner.name if pod.owner.kind == well_known.JOB else None),
    )
    above = (objects(kind, pod.namespace, name) for kind, name in named if name)
    return [*filter(None, (owner, *above)), _as_item(pod)]


def _as_item(pod: pods.Pod) -> JsonObject:
    return {"metadata": {"labels": pod.labels, "annotations": pod.annotations}}


def value(items: Sequence[JsonObject], key: str) -> str | None:
    """Return a mark of the first object that has it; as in Volcano, an annotation comes before a label."""
    for item in items:
        for entries in (outlines.annotations(item), outlines.labels(item)):
            if key in entries:
                return entries[key]
    return None


def queues(items: Sequence[JsonObject]) -> dict[str, str]:
    """Return the queues that some objects name, by the mark that does. In KAI the owner's wins, in Volcano the pod's.

    YuniKorn and Koordinator read only the pod, which is the last of the objects.
    """
    named = ((key, value(items if key == well_known.KAI_QUEUE else items[::-1], key)) for key in well_known.QUEUES)
    quota = well_known.KOORDINATOR_QUOTA, outlines.labels(items[-1]).get(well_known.KOORDINATOR_QUOTA)
    every = (*named, _of_yunikorn(items[-1]), quota)
    return {key: queue for key, queue in every if queue and queue not in DEFAULT_QUEUES}


def _of_yunikorn(pod: JsonObject) -> tuple[str, str]:
    """Return the mark by which a pod names its queue in YuniKorn, and that queue; "" for none."""
    labels, notes = outlines.labels(pod), outlines.annotations(pod)
    queue = labels.get(names.YUNIKORN_QUEUE) or notes.get(names.YUNIKORN_QUEUE, "")
    if queue or not any(key in labels or key in notes for key in well_known.APPLICATIONS):
        return names.YUNIKORN_QUEUE, queue
    return f"the label {well_known.YUNIKORN_SHORT_QUEUE}", labels.get(well_known.YUNIKORN_SHORT_QUEUE, "")


def turn(pod: pods.Pod) -> outlines.Turn:
    """Return how early a pod of a group gets its rank: the last ranks start last, and leave first."""
    return -pod.priority, not leads(pod), not is_protected(pod)


def leads(pod: pods.Pod) -> bool:
    """Return whether the operator of a pod calls it a master, a head or the like: the others can't work without it."""
    keys = (
        well_known.VOLCANO_TASK,
        well_known.REPLICA_TYPE,
        well_known.JOB_ROLE,
        well_known.RAY_NODE,
        well_known.SPARK_ROLE,
    )
    tasks = (pod.annotations.get(well_known.VOLCANO_TASK, ""), *(pod.labels.get(key, "") for key in keys))
    return any(LEADING.search(task.lower()) for task in tasks)


def is_protected(pod: pods.Pod) -> bool:
    """Return whether a pod has a mark of its own that forbids its eviction."""
    return protects(_as_item(pod))


def protects(item: JsonObject) -> bool:
    """Return whether an object forbids the eviction of its pods."""
    if value([item], well_known.VOLCANO_PREEMPTABLE) not in (None, *ALLOWING):
        return True
    return outlines.labels(item).get(well_known.KOORDINATOR_PROTECTED) == "true" or guarantees(item)


def guarantees(item: JsonObject) -> bool:
    """Return whether an object forbids the eviction of its pods in the words of KAI or Koordinator: those borrow nothing."""
    if outlines.labels(item).get(well_known.KOORDINATOR_PREEMPTIBLE) == "false":
        return True
    return (value([item], well_known.KAI_PREEMPTIBILITY) or "").lower() == well_known.KAI_PROTECTED


def _minimum(labels: Entries, notes: Entries) -> tuple[str, str] | None:
    """Return key and text of a written minimum; Koordinator takes that of one project beside the name of another."""
    minimums = ((key, entries[key]) for key in well_known.MINIMUMS for entries in (labels, notes) if entries.get(key))
    return next(minimums, None)
