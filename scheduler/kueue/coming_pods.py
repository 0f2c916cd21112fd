"""The pods that come when a Workload is admitted again after some have finished: fewer than Kueue has admitted.

Kueue counts the pods of a JobSet that have succeeded until their whole Job has, and assigns places to them too. Of a Job it
counts the indices that have failed for good as left, and it assigns places only to whole slices: the others wait until a
place is free.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from scheduler.objects import kueue
from scheduler.workloads import observed_gangs, outlines, well_known
from scheduler.workloads.operators import jobs, jobsets


def of(asked: kueue.Workload, identity: observed_gangs.Identity, objects: outlines.Objects) -> kueue.Workload:
    """Return a Workload with the counts and places of the pods that will ask for devices at once.

    Raises
    ------
    ValueError
        The owner is not there (`NotYet`), or contradicts itself.
    """
    podsets = asked.podsets
    if identity.kind == well_known.JOBSET:
        stages = jobsets.read(identity, (), objects)
        podsets = tuple(_of_replicated_job(podset, stages) for podset in podsets)
    elif identity.kind == well_known.JOB:
        [job] = jobs.read(identity, (), objects)
        [part] = job.parts
        if len(part.slots) < part.full:
            podsets = tuple(_of_job(podset, part) for podset in podsets)
    return replace(asked, podsets=tuple(podset for podset in podsets if podset.count) or asked.podsets)


def _of_job(podset: kueue.PodSet, part: outlines.RoleOutline) -> kueue.PodSet:
    """Return the pod set of a Job without its finished pods, and without those that have no place."""
    return _unfinished(_with_places(podset), sorted(part.slots), part.numbered)


def _with_places(podset: kueue.PodSet) -> kueue.PodSet:
    """Return a pod set without the pods that have no place, unless none has one."""
    places = podset.assignment.count if podset.assignment else 0
    return replace(podset, count=places) if 0 < places < podset.count else podset


def _of_replicated_job(podset: kueue.PodSet, stages: Sequence[outlines.GangOutline]) -> kueue.PodSet:
    """Return the pod set of a replicated job without its finished pods."""
    parts = [part for stage in stages for part in stage.parts if part.role == podset.name]
    if not parts:
        return podset
    left = sorted(slot for part in parts for slot in part.slots)
    return _unfinished(podset, left, parts[0].span == podset.count and _is_indexed(podset, stages[0]))


def _unfinished(podset: kueue.PodSet, left: Sequence[int], by_index: bool) -> kueue.PodSet:
    """Return a pod set with the pods that are left, and with the places that they will get.

    Kueue gives each pod the place of its index where all indices have one. Otherwise it fills the domains in their order.
    """
    assignment = podset.assignment
    if len(left) >= podset.count or (assignment and assignment.count < podset.count):
        return podset
    if assignment is not None:
        places = [domain.values for domain in assignment.domains for _ in range(domain.count)]
        ranks = left if by_index and all(index < len(places) for index in left) else range(len(left))
        taken = Counter(places[rank] for rank in ranks)
        assignment = replace(assignment, domains=tuple(kueue.Domain(*each) for each in taken.items()))
    unsliced = replace(podset.request, slice_level="", slice_size=0, layers=())  # they need not divide what is left
    return replace(podset, count=len(left), assignment=assignment, request=unsliced)


def _is_indexed(podset: kueue.PodSet, stage: outlines.GangOutline) -> bool:
    job = next(job for job in stage.item["spec"]["replicatedJobs"] if job["name"] == podset.name)
    return ((job.get("template") or {}).get("spec") or {}).get("completionMode") == "Indexed"
