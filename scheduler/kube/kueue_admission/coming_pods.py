"""The pods that come when a Workload is admitted again after some have finished: fewer than Kueue has admitted.

Kueue counts the pods of a JobSet that have succeeded until their whole Job has, and assigns places to them too. Of a Job it
counts only the pods that are left, but assigns places only to whole slices: the others wait until a place is free.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from scheduler.kube.gangs import marks, observed_gangs, outlines
from scheduler.kube.gangs.owners import jobs, jobsets
from scheduler.kube.objects import kueue


def of(asked: kueue.Workload, identity: observed_gangs.Identity, objects: outlines.Objects) -> kueue.Workload:
    """Return a Workload with the counts and places of the pods that will ask for devices at once.

    Raises
    ------
    ValueError
        The owner is not there (`NotYet`), or contradicts itself.
    """
    podsets = asked.podsets
    if identity.kind == marks.JOBSET:
        stages = jobsets.read(identity, (), objects)
        podsets = tuple(_unfinished(podset, stages) for podset in podsets)
    elif identity.kind == marks.JOB:
        [job] = jobs.read(identity, (), objects)
        if any(len(part.slots) < part.full for part in job.parts):
            podsets = tuple(map(_with_places, podsets))
    return replace(asked, podsets=tuple(podset for podset in podsets if podset.count) or asked.podsets)


def _with_places(podset: kueue.PodSet) -> kueue.PodSet:
    """Return a pod set without the pods that have no place, unless none has one."""
    places = podset.assignment.count if podset.assignment else 0
    return replace(podset, count=places) if 0 < places < podset.count else podset


def _unfinished(podset: kueue.PodSet, stages: Sequence[outlines.GangOutline]) -> kueue.PodSet:
    """Return the pod set of a replicated job without its finished pods, and with the places that the others will get.

    Kueue gives each pod the place of its index where all indices have one. Otherwise it fills the domains in their order.
    """
    parts = [part for stage in stages for part in stage.parts if part.role == podset.name]
    left, assignment = sorted(slot for part in parts for slot in part.slots), podset.assignment
    if not parts or len(left) >= podset.count or (assignment and assignment.count < podset.count):
        return podset
    if assignment is not None:
        domains = sorted(assignment.domains, key=lambda domain: domain.values)
        places = [domain.values for domain in domains for _ in range(domain.count)]
        ranks = left if parts[0].span == podset.count and _is_indexed(podset, stages[0]) else range(len(left))
        taken = Counter(places[rank] for rank in ranks)
        assignment = replace(assignment, domains=tuple(kueue.Domain(*each) for each in taken.items()))
    unsliced = replace(podset.request, slice_level="", slice_size=0, layers=())  # they need not divide what is left
    return replace(podset, count=len(left), assignment=assignment, request=unsliced)


def _is_indexed(podset: kueue.PodSet, stage: outlines.GangOutline) -> bool:
    job = next(job for job in stage.item["spec"]["replicatedJobs"] if job["name"] == podset.name)
    return ((job.get("template") or {}).get("spec") or {}).get("completionMode") == "Indexed"
