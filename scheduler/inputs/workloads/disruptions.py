"""Determines whether a running pod group may be disrupted partially, and how many pod slots it has."""

from collections.abc import Iterable, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods


def only_whole(spec: JsonObject) -> bool:
    """Return whether a PodGroup, a CompositePodGroup or a Job's ``scheduling`` field has the disruption mode ``all``."""
    return (spec.get("disruptionMode") or {}).get("all") is not None


def running(members: Iterable[pods.Pod]) -> int:
    """Count the pods that are bound or ungated, and neither finished nor terminating.

    A gang with this number as its minimum cannot be shrunk by preemption.
    """
    return sum(bool(pod.node or pod.ungated) and not (pod.is_finished_or_abandoned or pod.deleting) for pod in members)


def places(members: Sequence[pods.Pod], least: int) -> int:
    """Return the number of pod slots in a PodGroup, counting a terminating pod and its replacement as one.

    A pod created after the terminating pod started takes over its slot without waiting. Slots are not merged below the
    minimum `least`.
    """
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    leaving = [pod.started or pod.created for pod in living if pod.deleting]
    first = min(leaving, default="")
    replacements = sum(not pod.deleting and pod.created > first for pod in living)
    return max(len(living) - min(len(leaving), replacements), min(len(living), least))
