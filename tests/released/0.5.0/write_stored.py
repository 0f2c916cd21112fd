"""Writes what release 0.5.0 stores; see README.md."""

import asyncio
import base64
import functools
import json
import math
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import writers

from muster_gateway.audit import archives, checkpoints, integrations, journals, trees
from scheduler.common.apiserver import timestamps
from scheduler.kubectl import controls
from scheduler.model import names
from tests.support import clocks, episodes, mock_clusters, scenarios

latest = writers.of_release("0.4.0", "write_stored")
previous = latest.previous
previous.OBJECTS["tenants"]["blue"]["resumable"] = True
previous.OBJECTS["scoringpolicies"]["everybody"]["runTime"] = {
    "crossingPercent": {"rack": 25},
    "gpuSpeeds": {"H100": 2},
}

SETTINGS = {"queue": "quick", "preempt": "offer", "patience_s": 60.0}
PLURALS = ("configmaps", *previous.WORKLOADS, "priorityoverrides", "queuestops")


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


def write_cluster(story: Callable[[mock_clusters.MockCluster], Awaitable[None]], file: Path) -> None:
    """Write two nodes' objects as a leader leaves them after a story."""

    async def play(folder: Path) -> None:
        async with episodes.running_cluster(folder, "hgx-h100=2", SETTINGS) as cluster:
            await story(cluster)
            await asyncio.sleep(15)
            await cluster.home.stop()
            storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
            objects = {plural: cluster.of(storages[plural]) for plural in PLURALS}
            previous.put_json(file, objects | {"settings": cluster.settings, "stopped": timestamps.timestamp()})

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", previous.NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(play(Path(folder)), patched)


async def write_archive(out: Path) -> None:
    """Write an audit log of three tiles: an expired one with the policy, a compressed one, and a partial one."""
    written = json.loads((out / "audit.json").read_text())["records"]
    policy, request = (next(each for each in written if each["hook"] == hook) for hook in ("policy", "authorisation"))
    size = 2 * trees.TILE + 3
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary, "log")
        integrator = integrations.Integrator(folder, checkpoints.signing_key(Path(temporary, "key.pem")))
        journal = journals.Journal.open(folder, "worker", durable=False)
        await journal.append_all([policy, *(request | {"decision": f"d{number}"} for number in range(1, size))])
        journal.close()
        integrator.step(previous.NOW)
        integrator.close()
        archives.compress(folder)
        archives.expire(folder, math.inf, trees.TILE)
        paths = (path for path in folder.rglob("*") if path.is_file())
        files = {str(path.relative_to(folder)): base64.b64encode(path.read_bytes()).decode() for path in paths}
    previous.put_json(out / "archive.json", {"files": files, "request": request, "first": trees.TILE, "size": size})


PARTS = previous.PARTS | {
    "records": (latest.latest.write_records, "cluster"),
    "debts": (latest.write_debts, "cluster"),
    "controls": (functools.partial(write_cluster, steer), "cluster/controls.json"),
    "backfill": (functools.partial(write_cluster, backfill), "cluster/backfill.json"),
    "archive": (write_archive, "gateway"),
}

if __name__ == "__main__":
    writers.main(PARTS)
