"""A Job as a gang: the pods that it runs at once, less what has finished.

``parallelism`` pods run at a time; with more ``completions``, the next index takes the place of a finished one, and the
gang keeps its size until the last are on their way. ``spec.scheduling`` (Kubernetes 1.37) may name a level and a minimum;
without a gang in it the Job is one all the same, since a pod that starts alone holds devices and waits for the others.
"""

import bisect
import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import disruptions, kueue_domains, observed_gangs, outlines, ranks, well_known
from scheduler.workloads.operators import batch_pod_groups, linked_groups

OWN_SIZES = (names.MIN_MEMBER, names.SEGMENT_SIZE, well_known.KUEUE_SLICE_SIZE, well_known.KUEUE_SLICE_LAYERS)
"""Annotations that say in which numbers the pods of a Job start."""


@dataclass(frozen=True, slots=True)
class RemainingPods:
    """What is left of a Job.

    Attributes
    ----------
    slots : tuple of int
        Completion indices that have to run now; where pods have no index, as many numbers from 0 on.
    stride : int
        Indices that the whole Job may ever use.
    full : int
        Pods that run at once when nothing has finished yet.
    """

    slots: tuple[int, ...]
    seated: tuple[outlines.IndexedPod, ...]
    indexed: bool
    stride: int
    full: int


def read(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline the gang of a Job that no other project made."""
    item = outlines.required(objects, well_known.JOB, identity.namespace, identity.owner)
    where = f"Job {identity.namespace}/{identity.owner}"
    spec = item.get("spec") or {}
    uid = item["metadata"].get("uid", "")
    status, own = item.get("status") or {}, [member for member in members if member.owner.uid in (uid, "")]
    left = work(spec, status, own, where)
    if 0 < (granted := _granted(own, uid, objects)) < len(left.slots):
        own = [member for member in own if well_known.KUEUE_ELASTIC_GATE not in member.gates]
        left = replace(work({**defaulted(spec), "parallelism": granted}, status, own, where), stride=left.stride)
    if 0 < (places := _places(left, objects)) < len(left.slots):
        let_in = [member for member in own if well_known.KUEUE_TOPOLOGY_GATE not in member.gates]
        left = replace(work({**defaulted(spec), "parallelism": places}, status, let_in, where), full=left.full)
    part = outlines.RoleOutline(
        role="pods",
        where=f"{where}, spec.template",
        slots=left.slots,
        seated=left.seated,
        numbered=left.indexed,
        full=left.full,
        numbers=left.slots if left.indexed else ranks.numbers_left(members, len(left.slots)),
        span=left.stride,
        template=spec.get("template") or {},
    )
    owner = outlines.owner_of(item, "batch/v1", "Job")
    scheduling = spec.get("scheduling") or {}
    gang = (scheduling.get("schedulingPolicy") or {}).get("gang") or {}
    least = outlines.amount(gang.get("minCount"), 0, where, "spec.scheduling.schedulingPolicy.gang.minCount")
    if least and disruptions.only_whole(scheduling):
        least = max(least, disruptions.running(seat.pod for seat in left.seated))
    return (
        outlines.GangOutline(
            identity,
            owner,
            where,
            (part,),
            item,
            required=outlines.topology(scheduling, where),
            min_member=min(least or _minimum_for_others(identity.namespace, item, own, objects), len(left.slots)),
            suspended=bool(spec.get("suspend")),
        ),
    )


def _minimum_for_others(
    namespace: str, item: JsonObject, members: Sequence[pods.Pod], objects: outlines.Objects
) -> int:
    """Return the minimum that a Job has for another scheduler; 0 for none, and where it has a rule that comes first.

    That number need not be one of whole segments, so it could contradict those.
    """
    notes, spec = outlines.annotations(item), item.get("spec") or {}
    template, text = spec.get("template") or {}, notes.get(names.KAI_MIN_MEMBER, "")
    of_kai = text.isascii() and text.isdigit() and len(text) < 10
    group = None if of_kai else _group_of_user(namespace, template, objects)
    if not (of_kai or group) or spec.get("scheduling"):
        return 0
    every = (notes, outlines.annotations(template), *(pod.annotations for pod in members))
    if any(key in each for each in every for key in OWN_SIZES):
        return 0
    return group.least() if group else int(text)


def _group_of_user(namespace: str, template: JsonObject, objects: outlines.Objects) -> batch_pod_groups.Group | None:
    """Return the PodGroup that a template names, if a user has written a minimum into it for which any pods do.

    Volcano and KAI make a PodGroup with the minimum 1 for any Job. Only one without an owner is the user's word.
    """
    marked = {"labels": outlines.labels(template), "annotations": outlines.annotations(template)}
    pod = pods.read({"metadata": {"name": "", "namespace": namespace, **marked}, "spec": {}})
    group = linked_groups.pod_group(pod, objects)
    if group is None or group.item is None or group.item["metadata"].get("ownerReferences"):
        return None
    parted = group.spec.get(batch_pod_groups.POLICIES) or group.spec.get("subGroups")
    return group if group.spec.get("minMember") and not parted else None


def _granted(members: Sequence[pods.Pod], uid: str, objects: outlines.Objects) -> int:
    """Return how many pods start together while Kueue holds back others of an elastic Job; 0 if none are to start.

    The quota for the others may never come. Once the admitted pods have their nodes, the gang runs and waits for the rest.
    """
    living = [pod for pod in members if not (pod.gone or pod.deleting)]
    let_in = [pod for pod in living if well_known.KUEUE_ELASTIC_GATE not in pod.gates]
    if len(let_in) == len(living) or all(pod.node for pod in let_in):
        return 0
    count: int = (objects(well_known.GRANTED, living[0].namespace, uid) or {}).get("pods", 0)
    return count and max(count, len(let_in))


def _places(left: RemainingPods, objects: outlines.Objects) -> int:
    """Return how many pods Kueue lets run at once of a Job of which some have finished; 0 where it does not say.

    It assigns places only to whole slices. The pods beyond them stay gated until others have finished.
    """
    living = [seat.pod for seat in left.seated if not (seat.pod.gone or seat.pod.deleting)]
    return kueue_domains.count_of_places(living[0], objects) if living and len(left.slots) < left.full else 0


def work(spec: JsonObject, status: JsonObject, members: Sequence[pods.Pod], where: str) -> RemainingPods:
    """Return the pods of a Job that have to run now; `members` are its pods.

    A pod that succeeded counts as completed even while the Job's status does not say so yet.
    """
    spec = defaulted(spec)
    parallelism = outlines.amount(spec["parallelism"], 1, where, "spec.parallelism")
    completions = outlines.amount(spec.get("completions"), 0, where, "spec.completions", outlines.MAX_COMPLETIONS)
    indexed = spec.get("completionMode") == "Indexed"
    full = min(parallelism, completions) if spec.get("completions") is not None else parallelism
    if ended(status):
        return RemainingPods((), (), indexed, max(parallelism, completions), full)
    slots: Sequence[int]
    if indexed:
        seated = tuple(
            outlines.IndexedPod(outlines.index(member, well_known.COMPLETION_INDEX), member) for member in members
        )
        slots = _indices(_unfinished(completions, status, seated), parallelism, seated)
    else:
        seated = tuple(outlines.IndexedPod(None, member) for member in members)
        slots = range(_count(spec, status, members, parallelism, completions))
    return RemainingPods(tuple(slots), seated, indexed, max(parallelism, completions), full)


def defaulted(spec: JsonObject) -> JsonObject:
    """Return the spec of a Job with the numbers that the API server writes into it; templates in other objects lack them.

    Without both numbers a Job runs one pod. An indexed one without completions has as many as run at once.
    """
    numbers = {field: spec.get(field) for field in ("parallelism", "completions")}
    if numbers["completions"] is None and (numbers["parallelism"] is None or spec.get("completionMode") == "Indexed"):
        numbers["completions"] = 1 if numbers["parallelism"] is None else numbers["parallelism"]
    if numbers["parallelism"] is None:
        numbers["parallelism"] = 1
    return {**spec, **numbers}


def ended(status: JsonObject) -> bool:
    """Return whether a Job runs no more pods."""
    return failed(status) or _holds(status, ("Complete", "SuccessCriteriaMet"))


def failed(status: JsonObject) -> bool:
    """Return whether a Job has failed as a whole."""
    return _holds(status, ("Failed", "FailureTarget"))


def _holds(status: JsonObject, wanted: Sequence[str]) -> bool:
    return any(
        condition.get("type") in wanted and condition.get("status") == "True"
        for condition in status.get("conditions") or ()
    )


def intervals(text: str) -> Iterator[range]:
    """Read the index lists of a Job's status, like ``1,3-5``."""
    for part in filter(None, text.split(",")):
        first, _, last = part.partition("-")
        yield range(int(first), int(last or first) + 1)


def _unfinished(completions: int, status: JsonObject, seated: Sequence[outlines.IndexedPod]) -> list[range]:
    """Return the indices that have still to run, ascending; as ranges, since there may be billions.

    A Job that is scaled down forgets the indices above its completions. If it grows again, these get new pods beside the
    succeeded ones.
    """
    living = {seat.index for seat in seated if not (seat.pod.gone or seat.pod.deleting)}
    succeeded = {seat.index for seat in seated if outlines.has_succeeded(seat.pod)} - living
    done = [range(index, index + 1) for index in succeeded if index is not None]
    for field in ("completedIndexes", "failedIndexes"):
        done += intervals(status.get(field) or "")
    left, first = [], 0
    for interval in sorted(done, key=lambda interval: interval.start):
        left.append(range(first, min(interval.start, completions)))
        first = max(first, interval.stop)
    return [interval for interval in (*left, range(first, completions)) if interval]


def _indices(left: Sequence[range], limit: int, seated: Sequence[outlines.IndexedPod]) -> list[int]:
    """Return the indices that run now: those with a pod, and the lowest others up to the limit, as the controller does.

    Where more have a node than the limit allows, the controller has still to choose which of them go.
    """
    starts = [interval.start for interval in left]
    indices = (seat.index for seat in seated if seat.index is not None and not seat.pod.gone)
    there = {index for index in indices if left and index in left[bisect.bisect(starts, index) - 1]}
    stay = there & {seat.index for seat in seated if _stays(seat.pod)}
    others = (index for interval in left for index in interval if index not in there)
    ordered = itertools.chain(stay, sorted(there - stay), others)
    return sorted(itertools.islice(ordered, max(limit, len(stay))))


def _stays(pod: pods.Pod) -> bool:
    """Return whether a pod has its node and is not asked to leave it."""
    return bool(pod.node) and not (pod.gone or pod.deleting)


def _count(
    spec: JsonObject, status: JsonObject, members: Sequence[pods.Pod], parallelism: int, completions: int
) -> int:
    """Return how many pods without an index run now; as for indices, those above the limit stay until some are deleted."""
    succeeded = max(int(status.get("succeeded") or 0), sum(map(outlines.has_succeeded, members)))
    if succeeded and spec.get("completions") is None:
        return sum(not member.gone for member in members)  # a work queue that is nearly empty
    wanted = parallelism if spec.get("completions") is None else min(parallelism, completions - succeeded)
    return max(0, wanted, sum(map(_stays, members)))
