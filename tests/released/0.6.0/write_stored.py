"""Writes what release 0.6.0 stores; see README.md."""

import functools
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import writers

from scheduler.common.apiserver import timestamps
from scheduler.gang.parts import node_supplies
from scheduler.kubectl import record_files, reports
from scheduler.lifecycle import node_limits
from scheduler.model import names, node_constraints
from tests.driver.commands.diagnosis import test_verify
from tests.observer import test_beside_the_scheduler
from tests.scenarios.differential import cases, sites, test_resumable
from tests.scenarios.preemption import test_suspended_jobs
from tests.support import clocks

reports.save = record_files.save  # its former place

latest = writers.of_release("0.5.0", "write_stored")
previous = latest.previous

PLURALS = (*latest.PLURALS, "tenants", "nodes")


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
    await previous.create_config_maps(site.cluster.home, "muster-run-times")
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


def write_site(story: Callable[[sites.Site], Awaitable[None]], settings: dict, file: Path) -> None:
    """Write the objects of two nodes with a device plugin, as a leader leaves them after a story."""

    async def play(site: sites.Site) -> None:
        await story(site)
        storages = {kind.plural: kind.storage for kind in site.cluster.server.objects.served.values()}
        objects = {plural: site.cluster.of(storages[plural]) for plural in PLURALS}
        previous.put_json(file, objects | {"settings": settings, "stopped": timestamps.timestamp()})

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(clocks, "START", previous.NOW)
        sites.run(play, "aa", **settings)


def write_saved_record(out: Path) -> None:
    """Write the observer's volume while Muster schedules, and what ``kubectl muster report --save`` makes of it."""
    with tempfile.TemporaryDirectory() as folder:
        test_beside_the_scheduler.saved.__wrapped__(Path(folder))
        shutil.copytree(folder, out)


def write_recording(out: Path) -> None:
    """Write the recording of ``muster-dra-driver verify`` on a mock of a machine."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        rented = test_verify.Rented(Path(folder), patched)
        assert rented.verify()[0]["proved"]
        out.mkdir(exist_ok=True)
        shutil.copy(rented.output, out / "recording.json")


PARTS = latest.PARTS | {
    "suspended": (functools.partial(write_site, suspend, test_suspended_jobs.SETTINGS), "cluster/suspended.json"),
    "moved": (functools.partial(write_site, move, {"preempt": "offer", **cases.SOON}), "cluster/moved.json"),
    "node-limits": (functools.partial(write_site, learn_limits, {}), "cluster/node_limits.json"),
    "saved-record": (write_saved_record, "record"),
    "recording": (write_recording, "driver"),
}

if __name__ == "__main__":
    writers.main(PARTS)
