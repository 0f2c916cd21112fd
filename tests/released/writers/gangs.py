"""Writes the objects of running, waiting and evicted gangs, as a stopped leader leaves them."""

import asyncio
import dataclasses
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths, timestamps
from scheduler.controller.lifecycle import node_limits
from scheduler.controller.writer import gang_placement
from scheduler.core.gang.parts import node_supplies
from scheduler.core.gang.queries import longer_jobs
from scheduler.core.model import (
    gangs,
    names,
    node_constraints,
    requests,
)
from scheduler.core.model.claims import Allocation
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans
from scheduler.kubectl import controls
from tests.endpoints.explain import test_links
from tests.released.writers.config_maps import WORKLOADS, create_config_maps
from tests.released.writers.files import NOW, put_json
from tests.scenarios.differential import cases, node_pools, sites, test_longer_jobs, test_resumable
from tests.scenarios.preemption import test_suspended_jobs
from tests.support import clocks, episodes, live, mock_clusters, scenarios


async def write_cluster(out: Path) -> None:
    """Let a whole scheduler start a gang and two lone pods and refuse two gangs; keep what the API server has then."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=3") as home:
            await home.start()
            await home.create(*(live.pod(f"run-{i}", "run", 2, rank=str(i), expected_seconds="600") for i in range(2)))
            await home.create(live.pod("lone", claim="two"))
            await home.bound("run-0", "run-1", "lone")
            await home.create(*(live.pod(f"wait-{i}", "wait", 2, required_level="rack") for i in range(2)))
            await home.create(*(live.pod(f"never-{i}", "never", 9) for i in range(9)))
            for name, phase in (("run", "Running"), ("wait", "Waiting"), ("never", "Rejected")):
                await home.until(lambda name=name, phase=phase: has_phase(home, name, phase))
            kinds = ("pods", "resourceclaims", "gangplacements")
            store = {
                kind: [
                    item
                    for storage, some in home.server.store.objects.items()
                    if kind in storage
                    for item in some.values()
                ]
                for kind in kinds
            }
            put_json(out / "cluster.json", store)


async def has_phase(home: live.Cluster, name: str, phase: str) -> bool:
    """Return whether a gang's record says so."""
    found = await home.placement(f"gang-{name}")
    return found is not None and found.get("status", {}).get("phase") == phase


def write_placement(out: Path) -> None:
    """Write the record of a plan with a whole GPU, a share, a partition, and a device of another pool."""
    rows = {
        "whole": (Allocation("gpu.muster.dev", "n0", "gpu-0", "gpus"),),
        "share": (Allocation("gpu.muster.dev", "n0", "gpu-1", "gpus", "share-1", (("milli", 250),)),),
        "mig": (Allocation("gpu.muster.dev", "n0", "gpu-7-mig-1g10gb-19-0", "gpus"),),
        "other": (Allocation("net.example.com", "fabric", "port-1", "nics"),),
    }
    planned = tuple(
        plans.PlannedPod(
            i, "worker", f"w-{i}", f"pod-uid-{i}", "n0", (plans.PlannedClaim(f"c-{kind}", f"uid-{i}", some),)
        )
        for i, (kind, some) in enumerate(rows.items())
    )
    identity = observed_gangs.Identity("ml", "jobset-train", "JobSet")
    owner = pods.Owner("jobset.x-k8s.io/v1alpha2", "JobSet", "train", "owner-uid")
    role = gangs.Role("worker", 4, requests.PodRequest(gpus=1))
    gang = observed_gangs.ObservedGang(identity, owner, gangs.Gang(identity.key, (role,), tenant="red", priority=7))
    made = plans.Plan(
        identity,
        planned,
        12,
        "decision-12",
        "r0",
        "rack",
        400_000,
        (("waste", 3), ("span", 1)),
        ("r1: 4 more",),
        "asked",
    )
    item = gang_placement.body(gang, made, 5, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", 1.7e9, 600.0)
    item["status"] = gang_placement.status(item, gang_placement.Phase.RUNNING, "", "runs in rack r0")
    read = gang_placement.read_plan(item)
    put_json(out / "placement.json", {"object": item, "plan": dataclasses.asdict(read)})


SETTINGS = {"queue": "quick", "preempt": "offer", "patience_s": 60.0}


PLURALS = ("configmaps", *WORKLOADS, "priorityoverrides", "queuestops")


async def steer(cluster: mock_clusters.MockCluster) -> None:
    """Reverse the order of four waiting jobs by a hold, a stop and a priority."""
    for name in ("runs", "held", "stopped", "plain", "raised"):
        cluster.submit(mock_clusters.Gang(name, "job", 2, 8, tenant="blue" if name == "stopped" else ""))
        await asyncio.sleep(5)
    await controls.hold(cluster.home.api, "default", "job/held")
    await controls.stop(cluster.home.api, "blue", "audit")
    await controls.set_priority(cluster.home.api, "default", "job/raised", 100)


async def backfill(cluster: mock_clusters.MockCluster) -> None:
    """Start a resumable job on a node that is reserved for a starving gang."""
    jobs = ("runs", 1, {names.EXPECTED_S: "15m"}), ("wide", 2, {}), ("early", 1, {names.RESUMABLE: "true"})
    for name, size, annotations in jobs:
        cluster.submit(mock_clusters.Gang(name, "job", size, 8))
        cluster.patch("jobs.batch", name, {"metadata": {"annotations": annotations}})
        await asyncio.sleep(90)
    assert scenarios.count_running(cluster, "early")
    assert cluster.pods("early")[0]["metadata"]["annotations"][names.BACKFILLS_FOR] == "default/job-wide"


def write_story(story: Callable[[mock_clusters.MockCluster], Awaitable[None]], file: Path) -> None:
    """Write two nodes' objects as a leader leaves them after a story."""

    async def play(folder: Path) -> None:
        async with episodes.running_cluster(folder, "hgx-h100=2", SETTINGS) as cluster:
            await story(cluster)
            await asyncio.sleep(15)
            await cluster.home.stop()
            storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
            objects = {plural: cluster.of(storages[plural]) for plural in PLURALS}
            put_json(file, objects | {"settings": cluster.settings, "stopped": timestamps.timestamp()})

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(play(Path(folder)), patched)


async def suspend(site: sites.Site) -> None:
    """Kill the leader right after it has suspended the Job `train`, whose GPUs the Job `smoke` reclaims."""
    await test_suspended_jobs.left_suspended(site)


async def move(site: sites.Site) -> None:
    """Move the Job `small`, which the quota covers because it had started before the Job `fixed`."""
    tenant = {"metadata": {"name": "default"}, "spec": {"quotas": [{"nominal": 2}]}}
    await test_resumable.move(site, lambda _: site.cluster.create("tenants.muster.dev", tenant))
    assert names.FIRST_START in site.cluster.pods("small")[0]["metadata"]["annotations"]
    await site.cluster.home.stop()


async def learn_limits(site: sites.Site) -> None:
    """Let the leader save the size at which a group of nodes stopped growing."""
    await create_config_maps(site.cluster.home, "muster-run-times")
    await site.cluster.restart()
    await site.wait(10)
    nodes = node_constraints.NodeConstraints(
        selector=(node_constraints.Requirement("pool", "In", ("train",)),),
        tolerations=(node_constraints.Toleration("nvidia.com/gpu", "Exists"),),
    )
    group = node_supplies.NodeGroup(nodes, ("H100",))
    supply = site.cluster.home.scheduler.loop.supply
    supply.record = node_limits.Record(("H100",), ((group, (node_limits.Limit(16, 8),)),))
    supply.has_learned.set()
    await site.wait(10)
    await site.cluster.home.stop()


async def yield_to_shorter(site: sites.Site) -> None:
    """Let the Job `long` yield to the Job `short`, while `medium` is waiting."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(longer_jobs, "UNDISTURBED_S", 60.0)
        await site.train("long", 1, 8, annotations=test_longer_jobs.LONG)
        await site.train("medium", 1, 4, annotations={names.EXPECTED_S: "36000"})
        short = site.add_job(cases.Workload("short", (1,), run_s=60, annotations=test_longer_jobs.SHORT))
        await site.wait(100)
        assert short.running()
        await site.cluster.home.stop()


async def delay_replacement(site: sites.Site) -> None:
    """Stop the leader while an evicted pod of the Job `train` is terminating, and its replacement has to wait."""
    await test_suspended_jobs.borrower(site, annotations={names.MIN_MEMBER: "1"})
    test_suspended_jobs.owner(site, pods=1)
    await site.wait(4)
    await site.cluster.home.stop()
    assert names.REPLACEMENT_DELAYED in site.cluster.get("jobs.batch", "train")["metadata"]["annotations"]


async def lose_node_and_label(site: sites.Site) -> None:
    """Stop the leader while the Job `train` is waiting for a lost node, and its other node lacks the label of its zone."""
    job = await site.train("train", 2, 8)
    await site.wait(30)
    stays, lost = (pod["spec"]["nodeName"] for pod in job.running())
    site.cluster.patch("nodes", stays, {"metadata": {"labels": {node_pools.ZONE: None}}})
    site.cluster.ready(lost, False)
    await site.wait(1200)
    await site.cluster.home.stop()
    assert site.cluster.get(mock_clusters.RECORDS, "job-train")["spec"]["lostNodes"] == [lost]


async def write_links(out: Path) -> None:
    """Write a pod whose GPUs are on two sockets because of another pod, which has ended since."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=1") as home:
            asker = await test_links.start(home)
            await test_links.claim(home, "middle", 4, only="0, 1, 4, 5")
            for name, claim in (("middle", "middle"), ("split", "four")):
                await test_links.run(home, live.pod(name, claim=claim))
            links = (await asker.ask("/explain/gangs/default/pod/split"))["links"]
            await home.stop()
            pod = (await home.pods())["split"]
            [status] = pod["status"]["resourceClaimStatuses"]
            claim = await home.api.get(
                paths.of(paths.RESOURCE, "resourceclaims", "default", status["resourceClaimName"])
            )
    put_json(out / "links.json", {"pods": [pod], "resourceclaims": [claim], "shortfalls": links["shortfalls"]})


def write_site(story: Callable[[sites.Site], Awaitable[None]], nodes: str, settings: dict, file: Path) -> None:
    """Write the objects of nodes with a device plugin, as a leader leaves them after a story."""

    async def play(site: sites.Site) -> None:
        await story(site)
        storages = {kind.plural: kind.storage for kind in site.cluster.server.objects.served.values()}
        objects = {plural: site.cluster.of(storages[plural]) for plural in (*PLURALS, "tenants", "nodes")}
        objects["namespaces"] = [site.cluster.store.get("namespaces", "", "default")]
        put_json(file, objects | {"settings": settings, "stopped": timestamps.timestamp()})

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(clocks, "START", NOW)
        sites.run(play, nodes, **settings)
