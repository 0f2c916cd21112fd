"""Writes what release 0.4.0 stores; see README.md."""

import asyncio
import tempfile
from pathlib import Path

import pytest
import writers

from scheduler.common.apiserver import timestamps
from tests.support import clocks, episodes, invariants, mock_clusters

latest = writers.of_release("0.3.0", "write_stored")
previous = latest.previous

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
        plurals = ("configmaps", *previous.WORKLOADS)
        objects = {plural: list(cluster.store.of(storages[plural]).values()) for plural in plurals}
        previous.put_json(out / "debts.json", objects | {"settings": SETTINGS, "stopped": timestamps.timestamp()})


def write_debts(out: Path) -> None:
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(clocks, "START", previous.NOW)
        mock_clusters.quiet_scheduler(patched)
        clocks.run(starve(out, Path(folder)), patched)


if __name__ == "__main__":
    writers.main(previous.PARTS | {"records": (latest.write_records, "cluster"), "debts": (write_debts, "cluster")})
