"""Which pods of a group that runs may leave without the others, and which have still a place in it."""

from collections.abc import Iterable, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods


def only_whole(spec: JsonObject) -> bool:
    """Return whether a PodGroup, a group of these, or the ``scheduling`` of a Job has the disruption mode ``all``."""
    return (spec.get("disruptionMode") or {}).get("all") is not None


def running(members: Iterable[pods.Pod]) -> int:
    """Return how many pods have their places and stay. A gang whose minimum is that number gives up none of them."""
    return sum(bool(pod.node or pod.released) and not (pod.gone or pod.deleting) for pod in members)


def places(members: Sequence[pods.Pod], least: int) -> int:
    """Return for how many of its pods a PodGroup has a place.

    A pod that is being deleted leaves its place to one that was made after its start, which so does not wait until it is gone.
    """
    living = [pod for pod in members if not pod.gone]
    leaving = [pod.started or pod.created for pod in living if pod.deleting]
    first = min(leaving, default="")
    replacements = sum(not pod.deleting and pod.created > first for pod in living)
    return max(len(living) - min(len(leaving), replacements), min(len(living), least))
