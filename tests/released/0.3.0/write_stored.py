"""Writes what release 0.3.0 stores; see README.md."""

import asyncio
import tempfile
from pathlib import Path

import pytest
import writers

from scheduler.common.apiserver import timestamps
from scheduler.gang import events
from scheduler.objects import pod_health
from scheduler.service.replica import usage_records
from scheduler.service.replica.activity import pauses
from tests.support import clocks, episodes, mock_clusters

previous = writers.previous("write_stored")
previous.OBJECTS["tenants"]["red"]["idleTimeLimit"] = "2h"


async def run_and_fail(out: Path, folder: Path) -> None:
    """Run gangs past a full hour, with a preemption, a failed node, a failed start and a workload that may not preempt."""
    async with episodes.running_cluster(folder, "hgx-h100=4", {"preempt": "execute"}) as cluster:
        await previous.create_config_maps(cluster.home, "muster-run-times", "muster-usage")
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
        keeper = asyncio.create_task(pauses.keep(cluster.home.api, previous.SPACE, loop, {}))
        await asyncio.sleep(120)
        keeper.cancel()
        await cluster.home.stop()
        maps = [cluster.store.get("configmaps", previous.SPACE, name) for name in ("muster-run-times", "muster-usage")]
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
        previous.put_json(out / "records.json", record)


def write_records(out: Path) -> None:
    """Write the GPU-hours, the pod mix, the faults of nodes and the evictions of idle gangs, as a leader leaves them."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", previous.NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(run_and_fail(out, Path(folder)), patched)


if __name__ == "__main__":
    writers.main(previous.PARTS | {"records": (write_records, "cluster")})
