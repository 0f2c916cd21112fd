"""Finds the jobs that would fare worse once their namespace is labelled."""

import math
from collections.abc import Iterator, Mapping

from scheduler.controller.messages import differences
from scheduler.core.model import gangs, names, reasons
from scheduler.core.placement import placements
from scheduler.inputs.claims import needs
from scheduler.inputs.cluster import ownership
from scheduler.kubectl.assess import starts
from scheduler.programs.service.offline import clusters, jobs


def find(
    cluster: clusters.Cluster, answers: Mapping[str, placements.Placement | reasons.Rejection], preempts: bool
) -> Iterator[tuple[jobs.Job, differences.Difference]]:
    """Yield each such job with its gravest difference. `answers` has the outcome for pending jobs.

    A job that Muster already manages is left out, because its status says more.
    """
    bound = (pod for pod in cluster.cache.store["pods"].values() if pod.node and not pod.is_finished_or_abandoned)
    lowest = min((pod.priority for pod in bound if jobs.asks_for_devices(pod)), default=math.inf)
    for job in cluster.jobs:
        own = (*job.bound, *job.pending)
        if any(pod.scheduler in ownership.OTHER_SCHEDULERS or pod.ungated or names.GATE in pod.gates for pod in own):
            continue
        if difference := _difference(cluster, job, answers.get(job.key), math.inf if preempts else lowest):
            yield job, difference


def _difference(
    cluster: clusters.Cluster, job: jobs.Job, answer: placements.Placement | reasons.Rejection | None, lowest: float
) -> differences.Difference | None:
    gang, machine = job.seen.gang, cluster.usage.machine
    lacks_devices = isinstance(error := job.seen.error, needs.RequestError) and error.passing
    if job.seen.problem and not lacks_devices:
        return differences.invalid(job.seen.problem)
    refusal = answer if isinstance(answer, reasons.Rejection) else None
    if gang is not None and (never := refusal if refusal and refusal.permanent else machine.permanent_rejection(gang)):
        alone = (gangs.build_single_pod_gang(gang.name, role.request) for role in gang.roles)
        if not any(map(machine.permanent_rejection, alone)):  # otherwise kube-scheduler could not run it either
            return differences.never_starts(never)
    if starts.is_partly_started(job):
        return differences.PARTLY_STARTED
    waits = refusal is not None and not refusal.permanent and not job.in_kueue
    if waits and gang is not None and gang.preempts and gang.kube_scheduler_priority > lowest:
        return differences.DOES_NOT_PREEMPT
    return None
