"""Carries out a week's demand and mishaps on a site, each at its time."""

import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any

from benchmarks.week import clusters, demand
from benchmarks.week.lived import sites, workloads
from scheduler.core.model import names
from tests.scenarios.differential import node_pools
from tests.support import mock_clusters, operator_manifests

ELECTION_S = 15
UNREADY_S, TOLERATION_S = 50, 300
"""Kubernetes notices a silent node after the first time, and deletes its pods after the second."""

OVERRIDES, STOPS = "priorityoverrides.muster.dev", "queuestops.muster.dev"


async def submit(site: sites.Site, job: demand.Job) -> None:
    """Submit a job, and return when it is complete."""
    await _until(site, job.submit_s)
    training = workloads.Training(site, job)
    if job.held_s:
        release = {"metadata": {"annotations": {names.PREFIX + "hold": None}}}
        site.later(job.held_s, site.cluster.within(job.tenant).patch, workloads.JOBS, job.name, release)
    if job.raised_after_s:
        site.later(job.held_s + job.raised_after_s, _raise, site, job)
    await training.completed.wait()
    site.cluster.delete(OVERRIDES, job.name)


def beside_jobs(site: sites.Site) -> Iterator[Coroutine[Any, Any, None]]:
    week = site.week
    yield from (_serve(site, each) for each in week.services)
    yield from (_open(site, each) for each in week.notebooks)
    for node, span, drained in (*week.node_outages, *week.deaths):
        yield (_drain if drained else _fail)(site, node, span)
    yield from (_stop_queue(site, each) for each in week.stops)
    if site.admission is None:
        yield _fail_writes(site)
        yield _change_leaders(site)


async def _until(site: sites.Site, at_s: float) -> None:
    await asyncio.sleep(at_s - site.now)


def _raise(site: sites.Site, job: demand.Job) -> None:
    if site.observer.histories[job.key].started_s is None:
        meta = site.cluster.within(job.tenant).get(workloads.JOBS, job.name)["metadata"]
        workload = {"apiVersion": "batch/v1", "kind": "Job"} | {key: meta[key] for key in ("namespace", "name", "uid")}
        spec = {"workload": workload, "priority": max(demand.priorities())}
        site.cluster.create(OVERRIDES, {"metadata": {"name": job.name}, "spec": spec})


async def _serve(site: sites.Site, service: demand.Service) -> None:
    serving = workloads.Serving(site, service)
    for at_s in service.rollouts_s:
        site.later(at_s - site.now, serving.roll_out)
    for start_s, duration_s in service.peaks:
        await _until(site, start_s)
        serving.scale(service.peak)
        await asyncio.sleep(duration_s)
        serving.scale(service.base)


async def _open(site: sites.Site, notebook: demand.Notebook) -> None:
    cluster, name = site.cluster.within(clusters.NOTEBOOKS), notebook.name
    metadata = {"name": name, "labels": {"gang": name}, "annotations": {names.PREFIX + "preemptible": "false"}}
    spec = {"restartPolicy": "Always", "terminationGracePeriodSeconds": workloads.GRACE_S} | workloads.gates()
    spec |= workloads.containers(notebook.gpus, site.week.cluster.gpu_memory_gib)
    await _until(site, notebook.open.start_s)
    cluster.create("pods", {"metadata": metadata} | operator_manifests.template(notebook.gpus, **spec))
    await asyncio.sleep(notebook.open.duration_s)
    cluster.delete("pods", name)


async def _drain(site: sites.Site, node: str, span: demand.Span) -> None:
    await _until(site, span.start_s)
    site.cluster.taint(node, mock_clusters.CORDONED, True)
    while site.now < sum(span) and (pods := node_pools.pods_on(site.cluster, node)):
        for pod in pods:
            if "deletionTimestamp" not in pod["metadata"] and not site.workload_of(pod).is_protected(pod):
                node_pools.evict(site.beside(pod), pod, "EvictionByEvictionAPI")
        await asyncio.sleep(20)
    await _until(site, sum(span))
    site.cluster.taint(node, mock_clusters.CORDONED, False)


async def _fail(site: sites.Site, node: str, span: demand.Span) -> None:
    """Let a node fall silent. No administrator helps, so its pods stay until a scheduler removes them or it returns."""
    await _until(site, span.start_s)
    site.silent_nodes.add(node)
    for pod in node_pools.pods_on(site.cluster, node):
        site.wake(site.workload_of(pod))
    await asyncio.sleep(UNREADY_S)
    site.cluster.ready(node, False)
    for pod in node_pools.pods_on(site.cluster, node):
        site.mark_unready(pod)
    await asyncio.sleep(TOLERATION_S)
    for pod in node_pools.pods_on(site.cluster, node):
        node_pools.evict(site.beside(pod), pod, "DeletionByTaintManager")
    await _until(site, sum(span))
    site.silent_nodes.discard(node)
    site.cluster.ready(node, True)
    for pod in node_pools.pods_on(site.cluster, node):
        site.exit(pod, 137)


async def _stop_queue(site: sites.Site, span: demand.Span) -> None:
    tenant = clusters.TEAMS[0]
    await _until(site, span.start_s)
    site.cluster.create(STOPS, {"metadata": {"name": tenant}, "spec": {"tenant": tenant, "reason": "storage"}})
    await asyncio.sleep(span.duration_s)
    site.cluster.delete(STOPS, tenant)


async def _fail_writes(site: sites.Site) -> None:
    site.failed_write_share = site.week.failed_write_share
    for start_s, duration_s in site.week.api_outages:
        await _until(site, start_s)
        site.failed_write_share = 1
        await asyncio.sleep(duration_s)
        site.failed_write_share = site.week.failed_write_share


async def _change_leaders(site: sites.Site) -> None:
    for at_s in site.week.new_leaders_s:
        await _until(site, at_s)
        await site.cluster.home.stop()
        await asyncio.sleep(ELECTION_S)
        await site.cluster.home.start(**site.cluster.settings)
