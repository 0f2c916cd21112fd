"""A week on the decision machine alone, or on the model of Kueue alone.

There are no pods: a gang starts and ends in an instant, and restarts whole if it loses a node. Rollouts, stops, raised
priorities, failed writes and new leaders are left out, and a held job arrives when it is released.
"""

import heapq
import itertools
import math
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import yaml

from benchmarks.week import clusters, demand, kueue, long_waits, measures
from scheduler.core.gang import effects, events, tenant_specs
from scheduler.core.model import fabrics, gangs
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.inputs import policies
from scheduler.programs.service import config, queue_settings
from simulator import faults, outcomes, scenario, settings
from simulator.fleet import build
from simulator.trace import job_names, jobs, pods

COSTS = faults.Faults(checkpoint_s=demand.CHECKPOINT_S, restart_s=demand.RESTORE_S, save_s=demand.SAVE_S)
LEVEL = "nvlink-domain"

LEAST_STAY_S = 1
"""Kueue's rules let borrowers preempt and be reclaimed in a cycle. Time must pass meanwhile, or the replay never ends."""


class Replayed(NamedTuple):
    """`counts` has the number of jobs for each of `measures.COUNTS`."""

    fates: list[measures.Fate]
    counts: dict[str, float]


def under_muster(week: demand.Week) -> Replayed:
    cluster, trace, waits = week.cluster, _trace(week), _long_waits(week)
    installed = queue_settings.of(config.Config(**clusters.scheduler_settings()))
    truth = scoring_policies.RunTime(crossingPercent={LEVEL: cluster.split_percent})
    made = scenario.Scenario(
        trace,
        _fleet(cluster),
        policies.load(policies.DEFAULT),
        targets.TargetWorkload(()),
        replace(installed, awaits_pods=False, reservation_s=0.0, offers=(), tenants=tenants_of(cluster)),
        replace(COSTS, maintenance=tuple(faults.Maintenance(each.node, *each.span) for each in week.node_outages)),
        learns=True,
        crossing_costs=truth.crossing_costs_by_level if cluster.split_percent else (),
    ).replay()

    def observe(_: events.Event, decided: Sequence[effects.Effect], now: float) -> None:
        machine, nodes = made.machine, made.scored.topology.nodes
        evictions = (each for each in decided if isinstance(each, effects.Evict))
        waits.count_evictions(each.gang.name for each in evictions if each.reason is not effects.Eviction.NODE_FAILED)
        placed_gangs = machine.placed_gangs if machine.queue.waiting else ()
        running = {each.gang.name: [nodes[grant.node].name for grant in each.placement.grants] for each in placed_gangs}
        unusable = {node.name for node, is_up in zip(nodes, machine.snapshot.up, strict=True) if not is_up}
        waits.observe(now, machine.queue.waiting, running, unusable)

    made.until_s, made.answered = week.duration_s + demand.AFTERMATH_S, observe
    ran, rows = made.run().jobs, {name: row for row, name in enumerate(trace.names.tolist())}

    def fate(job: demand.Job, row: int) -> measures.Fate:
        wait_s, run_s, lost_s = (float(column[row]) for column in (ran.wait_s, ran.run_s, ran.lost_s))
        return measures.Fate(job, wait_s, wait_s + run_s, lost_s, bool(ran.state[row] == outcomes.State.FINISHED))

    return Replayed([fate(job, rows[job.key]) for job in week.jobs], waits.counts())


def under_kueue(week: demand.Week, model: str) -> Replayed:
    return _KueueReplay(week, model).run()


def _long_waits(week: demand.Week) -> long_waits.LongWaits:
    return long_waits.LongWaits(week.cluster, _submissions(week), (job.key for job in week.jobs))


def tenants_of(cluster: clusters.Cluster) -> tuple[tenant_specs.Tenant, ...]:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "tenants.yaml"
        path.write_text(yaml.safe_dump_all(cluster.tenants()), encoding="utf-8")
        return settings.tenants(path)[1]


def notebook_limit_s(cluster: clusters.Cluster) -> float:
    return next(each.times.limit_s for each in tenants_of(cluster) if each.name == clusters.NOTEBOOKS) or math.inf


def _submissions(week: demand.Week) -> list[demand.Job]:
    """Return the jobs, and each replica and notebook as a job that lasts as long as it is wanted."""
    every, limit_s = [], notebook_limit_s(week.cluster)
    for each in week.services:
        always = demand.Span(0, week.duration_s + demand.AFTERMATH_S)
        spans = (always,) * each.base + each.peaks * (each.peak - each.base)
        every += (demand.Job(f"{each.name}-{n}", clusters.SERVING, *span, 1, each.gpus) for n, span in enumerate(spans))
    for name, gpus, (start_s, duration_s) in week.notebooks:
        every.append(demand.Job(name, clusters.NOTEBOOKS, start_s, min(duration_s, limit_s), 1, gpus))
    return every + [replace(job, submit_s=job.submit_s + job.held_s) for job in week.jobs]


def _fleet(cluster: clusters.Cluster) -> fabrics.Fabric:
    nodes = {name: catalog.build_node_of_model(cluster.machine, name) for name in cluster.rack_of}
    if cluster.racks == 1:
        return fabrics.build_from_domain_paths(nodes, dict.fromkeys(nodes, ()), ())
    nodes = {name: build.in_nvlink_domain(node, cluster.rack_of[name]) for name, node in nodes.items()}
    return fabrics.build_from_domain_paths(nodes, {name: (rack,) for name, rack in cluster.rack_of.items()}, (LEVEL,))


def _trace(week: demand.Week) -> jobs.Trace:
    every, shapes = _submissions(week), {}
    tenants = sorted({job.tenant for job in every})
    numbers = [shapes.setdefault(_shape(job, week.cluster), len(shapes)) for job in every]
    return jobs.build(
        "week",
        list(shapes),
        names=[job.key for job in every],
        submit_s=[job.submit_s for job in every],
        duration_s=[job.run_s for job in every],
        expected_s=[job.expected_s for job in every],
        priority=[job.priority for job in every],
        templates=job_names.templates_of([job.name for job in every]),
        shape=numbers,
        tenant=[tenants.index(job.tenant) for job in every],
        tenants=tenants,
    )


def _shape(job: demand.Job, cluster: clusters.Cluster) -> jobs.JobShape:
    memory_mib = 1024 * cluster.gpu_memory_gib * job.memory_factor or pods.DEFAULT.memory_mib
    shape = pods.equal(job.pods, job.pod_gpus, pods.PodSize(memory_mib=memory_mib))
    if job.tenant == clusters.SERVING:
        service = gangs.ServiceName(job.tenant, "Deployment", job.name.rpartition("-")[0])
        gang = replace(shape.gang, serves=True, replica=gangs.Replica("", service=service))
    elif job.tenant == clusters.NOTEBOOKS:
        gang = replace(shape.gang, preemptible=False, movable=False)
    else:
        gang = replace(shape.gang, resumable=job.resumable, notice_s=demand.NOTICE_S * job.saves_on_notice)
    return replace(shape, gang=gang)


@dataclass
class _Progress:
    job: demand.Job
    left_s: float
    ran_s: float = 0
    lost_s: float = 0
    stops: int = 0
    end_s: float = math.inf

    @property
    def restart_s(self) -> float:
        return COSTS.restart_s if self.stops else 0


class _KueueReplay:
    """Gives the model's jobs the `COSTS` that the simulator gives Muster's."""

    def __init__(self, week: demand.Week, model: str) -> None:
        self._week, self._kueue, self._now = week, kueue.Kueue(week.cluster, model), 0.0
        self._progress = {job.key: _Progress(job, job.run_s) for job in _submissions(week)}
        self._agenda: list[tuple[float, int, Callable[..., None], tuple[object, ...]]] = []
        self._order = itertools.count()

    def run(self) -> Replayed:
        waits = _long_waits(self._week)
        for each in self._progress.values():
            self._later(each.job.submit_s, self._submit, each.job)
        for node, span, _ in self._week.node_outages:
            self._later(span.start_s, self._lose, node)
            self._later(sum(span), self._kueue.unusable.discard, node)
        while self._agenda:
            self._now, _, action, arguments = heapq.heappop(self._agenda)
            action(*arguments)
            admitted, evicted = self._kueue.schedule(self._now)
            for each in admitted:
                progress = self._progress[each.key]
                run_s = progress.restart_s + progress.left_s * self._week.cluster.slowdown(each.nodes)
                self._later(run_s, self._finish, each, progress.stops)
            for each in evicted:
                progress = self._progress[each.key]
                saves = progress.job.saves_on_notice
                stops_s = max(COSTS.save_s * saves, each.admitted_s + LEAST_STAY_S - self._now)
                self._later(stops_s, self._stop, each, progress.stops, saves)
            running = {key: each.nodes for key, each in self._kueue.workloads.items() if each.nodes}
            waits.count_evictions(each.key for each in evicted)
            waits.observe(self._now, self._kueue.workloads.keys() - running.keys(), running, self._kueue.unusable)
        return Replayed([self._fate(job) for job in self._week.jobs], waits.counts())

    def _later(self, seconds: float, action: Callable[..., None], *arguments: object) -> None:
        heapq.heappush(self._agenda, (self._now + seconds, next(self._order), action, arguments))

    def _submit(self, job: demand.Job) -> None:
        self._kueue.workloads[job.key] = kueue.Workload(
            job.key, job.tenant, job.pods, job.pod_blocks, self._now, job.priority, job.expected_s
        )

    def _lose(self, node: str) -> None:
        self._kueue.unusable.add(node)
        for each in self._kueue.workloads.values():
            if node in each.nodes:
                self._stop(each, self._progress[each.key].stops, saved=False)

    def _finish(self, workload: kueue.Workload, stops: int) -> None:
        progress = self._progress[workload.key]
        if progress.stops == stops:
            progress.lost_s += progress.restart_s
            progress.ran_s += self._now - workload.admitted_s
            progress.end_s, progress.stops = self._now, stops + 1
            del self._kueue.workloads[workload.key]

    def _stop(self, workload: kueue.Workload, stops: int, saved: bool) -> None:
        progress, ran_s = self._progress[workload.key], self._now - workload.admitted_s
        if progress.stops == stops:
            worked_s = max(0, ran_s - progress.restart_s)
            kept_s = max(COSTS.kept_s(worked_s), (worked_s - COSTS.save_s) * saved)
            progress.left_s -= kept_s / self._week.cluster.slowdown(workload.nodes)
            progress.ran_s += ran_s
            progress.lost_s += ran_s - kept_s
            progress.stops += 1
            self._kueue.requeue(workload)

    def _fate(self, job: demand.Job) -> measures.Fate:
        progress = self._progress[job.key]
        completion_s = min(progress.end_s, self._now) - progress.job.submit_s
        finished = progress.end_s < math.inf
        return measures.Fate(job, completion_s - progress.ran_s, completion_s, progress.lost_s, finished)
