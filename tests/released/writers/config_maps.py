"""Writes the configuration and the records that a leader keeps in custom resources and ConfigMaps."""

import asyncio
import contextlib
import tempfile
from pathlib import Path

import pytest
import yaml

from dra_driver.claim_lifecycle import imex_channels
from scheduler.common.apiserver import errors, timestamps
from scheduler.controller.writer import fenced_client
from scheduler.core.gang import events
from scheduler.core.model import (
    gangs,
    names,
    requests,
)
from scheduler.inputs import policies
from scheduler.inputs.objects import pod_health
from scheduler.programs.service.replica import saved_state, usage_records
from scheduler.programs.service.replica.activity import pauses
from tests.released.writers.files import NOW, put_json
from tests.support import clocks, episodes, invariants, live, mock_clusters, scenarios

SPACE = "muster-system"


CONFIG_MAPS = f"/api/v1/namespaces/{SPACE}/configmaps"


OBJECTS = {
    "tenants": {
        "lab": {"quotas": [{"nominal": "75%"}], "halfLife": "1h", "gpuWeights": {"H100-SXM5-80GB": 2}},
        "red": {
            "parent": "lab",
            "weight": 3,
            "namespaces": ["default"],
            "quotas": [{"nominal": 4, "borrowingLimit": 16, "lendingLimit": 2}],
            "minRuntime": "10m",
            "softTimeLimit": "12h",
            "timeLimit": "7d",
            "idleTimeLimit": "2h",
        },
        "blue": {"parent": "lab", "quotas": [{"gpuModel": "H100-SXM5-80GB", "nominal": 8}], "resumable": True},
        "orphan": {"parent": "missing"},
    },
    "scoringpolicies": {
        "everybody": {
            "appliesTo": {"cluster": True},
            "preset": "training",
            "expectedPods": [{"count": 3, "gpus": 2}],
            "runTime": {"crossingPercent": {"rack": 25}, "gpuSpeeds": {"H100": 2}},
        },
        "spread": {"appliesTo": {"tenants": ["red"]}, "pods": {"rule": "least-allocated"}},
    },
    "reservations": {
        "repair": {
            "start": timestamps.timestamp(NOW + 30),
            "duration": "2h",
            "maintenance": True,
            "domains": ["sim-b00-r00-n03"],
        },
        "demo": {
            "start": "2027-01-16T09:00:00",
            "end": "2027-01-16T17:00:00",
            "timeZone": "Europe/Berlin",
            "tenant": "blue",
            "gpus": 8,
            "gpuModel": "H100-SXM5-80GB",
            "requiredLevel": "rack",
            "drainBefore": "1h",
        },
    },
}


FILES = {
    "quotas": {"kind": "Quotas", "spec": {"tenants": [{"name": "default", "nominal": 8}]}},
    "fabric": {
        "kind": "FabricPaths",
        "levels": ["block", "rack"],
        "nodes": {f"sim-b00-r00-n0{number}": ["b0", f"r{number // 2}"] for number in range(4)},
    },
    "policy": yaml.safe_load(policies.text("best-fit")),
}


WORKLOADS = ("resourceclaimtemplates", "jobs", "pods", "resourceclaims", "gangplacements")


async def create_config_maps(home: live.Cluster, *wanted: str) -> None:
    """Create empty ConfigMaps, as the chart does."""
    for collection, name in (("/api/v1/namespaces", SPACE), *((CONFIG_MAPS, name) for name in wanted)):
        with contextlib.suppress(errors.AlreadyExists):
            await home.api.create(collection, {"metadata": {"name": name}})


async def configure_and_run(out: Path) -> None:
    """Run gangs under every kind of configuration, then break a file and an object, whose last versions stay in force."""
    async with episodes.running_cluster(Path.cwd(), "hgx-h100=4", {}) as cluster:
        await create_config_maps(cluster.home, "muster-run-times", "muster-accepted-documents")
        for option, document in FILES.items():
            Path(f"{option}.yaml").write_text(yaml.safe_dump({"apiVersion": "muster.dev/v1alpha1", **document}))
            cluster.settings[option] = f"./{option}.yaml"
        await cluster.restart()
        for plural, specs in OBJECTS.items():
            for name, spec in specs.items():
                cluster.create(f"{plural}.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await asyncio.sleep(5)
        for name, size, gpus, tenant in (("borrows", 2, 8, "red"), ("done", 1, 2, ""), ("overruns", 1, 2, "")):
            cluster.submit(mock_clusters.Gang(name, "job", size, gpus, tenant=tenant))
        cluster.patch("jobs.batch", "overruns", {"metadata": {"annotations": {names.TIME_LIMIT: "1m"}}})
        await asyncio.sleep(100)
        await episodes._take(cluster, ("succeed", "done"))
        cluster.patch("scoringpolicies.muster.dev", "spread", {"spec": {"pods": {"weights": {"bandwith": 800}}}})
        Path("quotas.yaml").write_text("kind: Quota\n")
        await asyncio.sleep(90)
        assert len(scenarios.running_pods(cluster)) == scenarios.count_running(cluster, "borrows") == 2
        await cluster.home.stop()
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        objects = {
            plural: list(cluster.store.of(storages[plural]).values()) for plural in ("configmaps", *OBJECTS, *WORKLOADS)
        }
        put_json(out / "configured.json", objects | {"settings": cluster.settings, "stopped": timestamps.timestamp()})


def write_configured(out: Path) -> None:
    """Write a configured cluster as a stopped leader leaves it."""
    out = out.resolve()
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        patched.setattr(clocks, "START", NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(configure_and_run(out), patched)


async def write_run_times(out: Path) -> None:
    """Keep what a leader writes into its ConfigMap after some gangs have ended."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(saved_state, "REST_S", 0.05)
        async with live.cluster(Path(folder), "hgx-h100=1") as home:
            await create_config_maps(home, "muster-run-times")
            await home.start()
            await asyncio.sleep(0.5)
            workers = gangs.Role("worker", 2, requests.PodRequest(gpus=8))
            gang = gangs.Gang("g", (workers,), tenant="red", template="Job/nightly")
            for seconds in (600, 900, 7200):
                home.scheduler.loop.machine.run_time_history.record_run_time(gang, seconds)
            path = f"{CONFIG_MAPS}/muster-run-times"
            put_json(out / "run_times.json", {"path": path, "data": (await filled(home, path, "runs.json"))["data"]})


async def filled(home: live.Cluster, path: str, key: str) -> dict:
    """Return a ConfigMap once it has a key."""
    async with asyncio.timeout(30):
        while key not in (item := await home.api.get(path)).get("data", {}):
            await asyncio.sleep(0.05)
    return item


async def run_and_fail(out: Path, folder: Path) -> None:
    """Run gangs past a full hour, with a preemption, a failed node, a failed start and a workload that may not preempt."""
    async with episodes.running_cluster(folder, "hgx-h100=4", {"preempt": "execute"}) as cluster:
        await create_config_maps(cluster.home, "muster-run-times", "muster-usage")
        await cluster.restart()
        loop = cluster.home.scheduler.loop
        for name, size, gpus, tenant in (("train", 2, 8, "red"), ("tune", 2, 4, "blue"), ("small", 1, 1, "blue")):
            cluster.submit(mock_clusters.Gang(name, "job", size, gpus, tenant=tenant))
        await asyncio.sleep(1200)
        cluster.submit(mock_clusters.Gang("urgent", "job", 1, 8, 1000, "red"))
        await asyncio.sleep(600)
        node = cluster.pods("train")[0]["spec"]["nodeName"]
        for ready in (False, True):
            cluster.ready(node, ready)
            await asyncio.sleep(1000)
        cluster.end("small")
        await asyncio.sleep(30)
        state = {"waiting": {"reason": pod_health.NOT_STARTED[0]}}
        failed = {"status": {"phase": "Failed", "containerStatuses": [{"name": "main", "state": state}]}}
        cluster.patch("pods", cluster.pods("tune")[0]["metadata"]["name"], failed, "status")
        cluster.end("tune")
        loop.send(events.PreemptionPaused("default/job-small", "default/job-urgent"))
        saved = await saved_state.SavedState.read(fenced_client.FencedClient(cluster.home.api, 1), SPACE)
        keeper = asyncio.create_task(pauses.keep(saved, loop))
        await asyncio.sleep(120)
        keeper.cancel()
        await cluster.home.stop()
        maps = [cluster.store.get("configmaps", SPACE, name) for name in ("muster-run-times", "muster-usage")]
        account = usage_records.decode(maps[1]["data"][usage_records.KEY])
        record = {
            "configmaps": maps,
            "node_uids": {item["metadata"]["name"]: item["metadata"]["uid"] for item in cluster.of("nodes")},
            "began": account.began,
            "gpu_s": [
                [*span, *key, gpu_s] for span, each in account.periods.items() for key, gpu_s in each.gpu_s.items()
            ],
            "stopped": timestamps.timestamp(),
        }
        put_json(out / "records.json", record)


def write_records(out: Path) -> None:
    """Write the GPU-hours, the pod mix, the faults of nodes and the evictions of idle gangs, as a leader leaves them."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(run_and_fail(out, Path(folder)), patched)


SETTINGS = {"queue": "quick", "patience_s": 60.0, "reservation_idle_percent": 25.0}


async def starve(out: Path, folder: Path) -> None:
    """Stop the leader while eight of 16 GPUs are idle for a starving gang."""
    async with episodes.running_cluster(folder, "hgx-h100=2", dict(SETTINGS)) as cluster:
        for name, size, wait_s in (("runs", 1, 10), ("wide", 2, 660)):
            cluster.submit(mock_clusters.Gang(name, "job", size, 8))
            await asyncio.sleep(wait_s)
        assert invariants.keeper(cluster) == "job-wide"
        await cluster.home.stop()
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        plurals = ("configmaps", *WORKLOADS)
        objects = {plural: list(cluster.store.of(storages[plural]).values()) for plural in plurals}
        put_json(out / "debts.json", objects | {"settings": SETTINGS, "stopped": timestamps.timestamp()})


def write_debts(out: Path) -> None:
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(starve(out, Path(folder)), patched)


async def write_imex_channels(out: Path) -> None:
    """Write the ConfigMap in which the drivers give two namespaces their channels."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "") as home:
            await create_config_maps(home, imex_channels.CONFIG_MAP)
            table = imex_channels.ImexChannels(home.api, SPACE)
            channels = {name: await table.of(name, 2048) for name in ("red", "blue")}
            item = await home.api.get(f"{CONFIG_MAPS}/{imex_channels.CONFIG_MAP}")
    put_json(out / "imex_channels.json", {"object": item, "channels": channels})
