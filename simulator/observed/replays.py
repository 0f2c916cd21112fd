"""Replays a record's arrivals under the scheduler's default settings, on the nodes that were in service at each time.

It runs the decision machine itself, not the compiled replay: nothing is compiled first, and nodes can come and go.
"""

import statistics
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler import policies
from scheduler.gang import effects, events, queue_config
from scheduler.model import fabrics, gangs, node_admission, requests
from scheduler.placement import scorings
from scheduler.snapshot import topologies
from simulator import faults, replay
from simulator.observed import arrivals, histories
from simulator.trace import jobs
from simulator.trace.formats import muster_columns

QUEUE = queue_config.QueueConfig(mode="quick", least_bandwidth=60)
"""As a scheduler without settings. A test compares them."""

LEAD_S = 2
"""The replay begins so long before the record: first the running pods are placed, then nodes are cordoned."""

UNKNOWN_RUN_S = 3600.0
"""The run time of a job that never started, if no job has ended either."""

Progress = Callable[[int, int], None]
"""Takes the jobs that are done, and all jobs."""


@dataclass(frozen=True, slots=True)
class Start:
    """When a job starts in the replay, its latency included, and on which nodes."""

    time_s: float
    nodes: tuple[str, ...]


def scoring_of(fleet: fabrics.Fabric) -> scorings.Scoring:
    """Return the default policy for a fleet. As on a live cluster, it is not told which requests will come."""
    return scorings.compile_scoring(policies.load(policies.DEFAULT), topologies.compile_topology(fleet))


def assumed_run_s(compared: Sequence[histories.Job]) -> float:
    """Return the run time of jobs that never started: the median of those that have ended."""
    ended = [job.end_s - job.start_s for job in compared if job.start_s and job.state == "ended"]
    return statistics.median(ended or [UNKNOWN_RUN_S])


def run(
    history: histories.History,
    arrived: Sequence[arrivals.Arrival],
    scoring: scorings.Scoring,
    progress: Progress = lambda *_: None,
) -> dict[str, Start]:
    """Return the start of each job that Muster would start before the record ends, by name."""
    origin_s, fleet = history.began_s - LEAD_S, scoring.topology
    by_name = {arrival.gang.name: arrival for arrival in arrived}
    starts: dict[str, Start] = {}

    def note(effect: effects.Effect, now: float) -> None:
        if isinstance(effect, effects.Start) and (arrival := by_name.get(effect.gang.name)):
            nodes = tuple(fleet.nodes[row].name for row in effect.placement.nodes)
            starts.setdefault(effect.gang.name, Start(origin_s + now + arrival.latency_s, nodes))

    given_up = (arrival.job for arrival in arrived if not arrival.job.start_s)
    replay.Replay(
        trace_of(history, arrived),
        scoring,
        QUEUE,
        until_s=history.ended_s - origin_s,
        decided=note,
        incidents=list(_cordons(history, fleet)),
        withdrawn_s={job.gang.name: max(job.end_s, history.began_s) - origin_s for job in given_up},
    ).run(lambda done, total, _: progress(done, total))
    return starts


def run_s(job: histories.Job, history: histories.History, assumed_s: float) -> float:
    """Return for how long a job runs in the replay; one that was running at the end never ends."""
    if not job.start_s:
        return assumed_s
    return job.end_s - job.start_s if job.state == "ended" else history.ended_s - history.began_s + LEAD_S


def trace_of(history: histories.History, arrived: Sequence[arrivals.Arrival]) -> jobs.Trace:
    """Return what the replay gets: the arrivals, and the pods of all other jobs."""
    origin_s, assumed_s = history.began_s - LEAD_S, assumed_run_s([arrival.job for arrival in arrived])
    rows = [*_pinned(history, {arrival.gang.name for arrival in arrived})]
    rows += [
        (each.gang, each.time_s - origin_s, each.latency_s + run_s(each.job, history, assumed_s)) for each in arrived
    ]
    shapes: dict[tuple[gangs.Gang, bool], int] = {}
    tenants: dict[str, int] = {}
    bare = (replace(gang, name="shape", tenant="", priority=0, expected_s=0.0) for gang, _, _ in rows)
    shape = [shapes.setdefault((gang, gang.serves), len(shapes)) for gang in bare]
    tenant = [tenants.setdefault(gang.tenant, len(tenants)) for gang, _, _ in rows]
    return jobs.build(
        "record",
        [jobs.JobShape(gang) for gang, _ in shapes],
        names=[gang.name for gang, _, _ in rows],
        submit_s=[submit_s for _, submit_s, _ in rows],
        duration_s=[duration_s for _, _, duration_s in rows],
        expected_s=[gang.expected_s for gang, _, _ in rows],
        priority=[gang.priority for gang, _, _ in rows],
        shape=shape,
        tenant=tenant,
        tenants=list(tenants),
    )


def _pinned(history: histories.History, compared: set[str]) -> Iterator[tuple[gangs.Gang, float, float]]:
    """Yield a gang, its arrival and its run time for each pod of the jobs that are not compared."""
    origin_s = history.began_s - LEAD_S
    for job in (job for job in history.jobs if job.gang.name not in compared):
        for index, pod in enumerate(job.runs):
            if pod.gpus and pod.node in history.in_service and pod.end_s > history.began_s:
                role = gangs.Role("pod", 1, requests.PodRequest(gpus=pod.gpus, nodes=node_admission.EVERYWHERE))
                name, start_s = f"{job.gang.name}/{index}", pod.start_s if pod.start_s >= history.began_s else origin_s
                # `serves`: the machine learns no run times from them.
                gang = gangs.Gang(name, (role,), priority=muster_columns.MAX_PRIORITY, within=pod.node, serves=True)
                yield gang, start_s - origin_s, pod.end_s - start_s


def _cordons(history: histories.History, fleet: topologies.Topology) -> Iterator[faults.Timed]:
    """Yield when nodes stop and start taking jobs. Those that run there finish: an autoscaler would have kept the node."""
    origin_s = history.began_s - LEAD_S
    for node in fleet.nodes:
        closed_s = history.began_s
        for start_s, end_s in (*history.in_service.get(node.name, ()), (history.ended_s + 1, 0)):
            if closed_s < start_s and closed_s < history.ended_s:
                early_s = 1 if closed_s == history.began_s else 0
                yield closed_s - origin_s - early_s, faults.Incident((events.NodeCordoned(node.name),))
                yield start_s - origin_s, faults.Incident((events.NodeUncordoned(node.name),), repair=True)
            closed_s = max(closed_s, end_s)
