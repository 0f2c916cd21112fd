"""Submits the pending jobs of a cluster to a copy of its decision machine."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver import timestamps
from scheduler.core.gang import decision_machine, effects, events, queue_config
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.model import gangs, reasons, serving_units
from scheduler.core.placement import placements
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.workloads import operators
from scheduler.programs.service.offline import clusters, jobs


@dataclass(frozen=True, slots=True)
class Submission:
    """A job to schedule in a simulation. `gang` has all its pods if `whole`, else the pending ones.

    `gang` is None if the job is incomplete or has no pods to schedule.
    """

    job: jobs.Job
    gang: gangs.Gang | None
    whole: bool


@dataclass(slots=True)
class Outcome:
    """The result of simulating the pending jobs: the scheduler's final state, and each gang's placement or rejection.

    A waiting gang has an entry only if explanations were requested.
    """

    machine: decision_machine.Machine
    answers: dict[str, placements.Placement | reasons.Rejection] = field(default_factory=dict)


def is_partly_started(job: jobs.Job) -> bool:
    """Return whether a job has some pods bound, but fewer than it needs.

    A group with neither templates nor pending pods does not count: its other pods may have finished and been deleted.
    """
    expects_more = bool(job.pending) or operators.of(job.seen.identity).has_templates
    return 0 < len(job.bound) < job.needed and expects_more and not job.lacks_owner


def submissions(cluster: clusters.Cluster, restart: bool) -> list[Submission]:
    """List the waiting jobs for a scheduling simulation, in Muster's queue order.

    With `restart`, a partly started job is scheduled again with all its pods, not only the pending ones.
    """
    waiting = (job for job in cluster.jobs if job.pending or not job.bound or is_partly_started(job))
    asked = (_submission(job, not job.bound or (restart and is_partly_started(job))) for job in waiting)
    queue = decision_machine.Machine(cluster.compiled.scoring, queue_config.QueueConfig("quick"))

    def position(each: Submission) -> tuple[bool, int, bool, float, str]:
        job, gang = each.job, each.gang
        time_s, is_large = _created_s(job), False
        if gang is not None and not job.in_kueue:
            time_s, is_large = (
                queue.starvation_deadline_and_run_time(gang, time_s)[0],
                queue.is_large_enough_to_go_first(gang),
            )
        return job.in_kueue, -priority(job), not is_large, time_s, job.key

    return sorted(asked, key=position)


def _created_s(job: jobs.Job) -> float:
    try:
        return timestamps.seconds(str(job.created))
    except ValueError:  # A dump may lack the time.
        return 0.0


def priority(job: jobs.Job) -> int:
    """Return the priority of a job's gang or, if it has none, the lowest priority of its pending pods."""
    return job.seen.gang.priority if job.seen.gang else min((pod.priority for pod in job.pending), default=0)


def _submission(job: jobs.Job, whole: bool) -> Submission:
    gang = job.seen.gang if job.seen.complete else None
    if gang is not None and not whole:
        pending = {pod.uid for pod in job.pending}
        ranks = {member.rank for member in job.seen.members if member.pod.uid in pending}
        gang = (
            replace(gangs.subset_without_topology_rules(gang, ranks), min_member=max(1, job.needed - len(job.bound)))
            if ranks
            else None
        )
    return Submission(job, gang and replace(gang, preempts=False), whole)


def serve(cluster: clusters.Cluster, asked: Sequence[Submission], explain: bool) -> Outcome:
    """Simulate scheduling the jobs on a copy of the cluster state: free their pods' resources, then submit each gang.

    Jobs that Kueue has not admitted go last, after the others were explained, so that they cannot affect them.
    """
    outcome = Outcome(cluster.usage.machine.copy())
    own = ((*each.job.pending, *(each.job.bound if each.whole else ())) for each in asked)
    if holders := [holder for members in own for holder in cluster.usage.holders(members)]:
        outcome.machine.handle(events.Vacated(holders[0], tuple(holders[1:])), 0.0)
    # Free capacity only shrinks from here on, so once a gang waits, all later gangs with an equal request wait too.
    first: dict[gangs.Gang, str] = {}
    for in_kueue in (False, True):
        waiting: dict[str, str] = {}
        pending = [each.gang for each in asked if each.gang is not None and each.job.in_kueue == in_kueue]
        for gang in _with_awaited_stages(cluster.cache, pending):
            request = replace(gang, name="", tenant="", template="", decision_id="")
            if serving_units.unit_of(gang):  # A waiting replica may still start, together with those of other roles.
                request = gang
            if request not in first:
                _submit(gang, outcome)
                if gang.name not in outcome.answers:
                    first[request] = gang.name
            if request in first:
                waiting[gang.name] = first[request]
        outcome.answers.update(_refusals(outcome.machine, waiting) if explain else ())
    return outcome


def _with_awaited_stages(cache: caches.ClusterCache, pending: Sequence[gangs.Gang]) -> Iterator[gangs.Gang]:
    """Yield the pending gangs. The stages of a unit of serving that have no running pod await each other."""
    lacking, namespaces = defaultdict[tuple[str, str], set[str]](set), set[str]()
    for gang in pending:
        if gang.replica and gang.replica.service and serving_units.unit_of(gang):
            lacking[gang.replica.unit_name, gang.replica.unit_revision].add(gang.replica.stage)
            namespaces.add(gang.replica.service.namespace)
    for service in (each for namespace in namespaces for each in cache.services.in_namespace(namespace)):
        for members in (each.members for each in service.replicas if all(pod.node for pod in each.members)):
            runs = served_pools.place_in_unit(members, service.spec, cache)
            lacking[runs.unit_name, runs.unit_revision].discard(runs.stage)
    for gang in pending:
        if (own := gang.replica) and serving_units.unit_of(gang):
            stages = tuple(sorted(lacking[own.unit_name, own.unit_revision]))
            yield replace(gang, replica=replace(own, awaits=stages, starts_alone=own.stage not in stages))
        else:
            yield gang


def _submit(gang: gangs.Gang, outcome: Outcome) -> None:
    for effect in outcome.machine.handle(events.GangSubmitted(gang), 0.0):
        if isinstance(effect, effects.Start):
            outcome.answers[effect.gang.name] = effect.placement
        elif isinstance(effect, effects.Reject):
            diagnosed = diagnoses.refine_rejection_in_effect(outcome.machine, effect)
            assert isinstance(diagnosed, effects.Reject)
            outcome.answers[effect.gang.name] = diagnosed.rejection


def _refusals(machine: decision_machine.Machine, waiting: Mapping[str, str]) -> Iterator[tuple[str, reasons.Rejection]]:
    """Yield (gang name, rejection) for waiting gangs. `waiting` maps each to the equivalent gang that was queued."""
    diagnosed = {name: diagnoses.diagnose_why_gang_waits(machine, name) for name in dict.fromkeys(waiting.values())}
    for name, first in waiting.items():
        if (refusal := diagnosed[first]) is not None:
            yield name, replace(refusal, gang=name)
