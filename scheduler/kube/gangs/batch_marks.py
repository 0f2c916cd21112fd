"""What a pod and its owners ask of Volcano or KAI by labels and annotations, from which these would make a PodGroup."""

from collections.abc import Sequence

from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.gangs import marks, outlines
from scheduler.kube.objects import pods

DEFAULT_QUEUES = ("default", "default-queue")
"""The queues that operators write where users name none."""

ALLOWING = ("1", "t", "T", "true", "True", "TRUE")
"""Volcano evicts a pod with its mark only for these values: any other protects, also one that is no Boolean."""


def carriers(pod: pods.Pod, objects: outlines.Objects, owner: JsonObject | None = None) -> list[JsonObject]:
    """Return the objects whose marks hold for a pod, the outermost first; the pod of a template knows no `owner` itself."""
    named = (
        (marks.JOBSET, pod.labels.get(marks.JOBSET_NAME)),
        (marks.LWS, pod.labels.get(marks.LWS_NAME)),
        (marks.JOB, pod.owner.name if pod.owner.kind == marks.JOB else None),
    )
    above = (objects(kind, pod.namespace, name) for kind, name in named if name)
    return [*filter(None, (owner, *above)), {"metadata": {"labels": pod.labels, "annotations": pod.annotations}}]


def written(items: Sequence[JsonObject], key: str) -> str | None:
    """Return a mark of the first object that has it; as in Volcano, an annotation comes before a label."""
    for item in items:
        for entries in (outlines.annotations(item), outlines.labels(item)):
            if key in entries:
                return entries[key]
    return None


def queues(items: Sequence[JsonObject]) -> dict[str, str]:
    """Return the queues that some objects name, by the mark that does."""
    return {key: queue for key in marks.QUEUES if (queue := written(items, key)) and queue not in DEFAULT_QUEUES}


def protects(item: JsonObject) -> bool:
    """Return whether an object forbids the eviction of its pods."""
    if written([item], marks.VOLCANO_PREEMPTABLE) not in (None, *ALLOWING):
        return True
    return (written([item], marks.KAI_PREEMPTIBILITY) or "").lower() == marks.KAI_PROTECTED
