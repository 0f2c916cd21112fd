"""An elastic gang runs with its minimum while its other pods wait, and one of those that run ends."""

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from tests.patience import until
from tests.support import live
from tests.support.fake_kueue import home, job, shell
from tests.support.owner_objects import indexed

__all__ = ["home"]

JOB = paths.of("batch/v1", "jobs", "default", "ring")
PODS = paths.of("v1", "pods", "default")
SEGMENTS = {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}


async def runs(home: live.Cluster, size: int, notes: dict[str, str]) -> dict[str, str]:
    """Have four pods of a Job run, which fill the fleet; return it as an owner."""
    owner = await job(home, "ring", size)
    await home.api.patch(JOB, {"metadata": {"annotations": notes}, "spec": {"suspend": False}}, client.MERGE)
    await home.create(*(indexed(f"ring-{index}", owner, index) for index in range(size)))
    await home.start()
    await home.bound(*(f"ring-{index}" for index in range(4)))
    return owner


async def succeeds(home: live.Cluster) -> None:
    await home.api.patch(f"{PODS}/ring-0/status", {"status": {"phase": "Succeeded"}}, client.MERGE)
    await home.api.patch(f"{JOB}/status", {"status": {"completedIndexes": "0"}}, client.MERGE)


@pytest.mark.parametrize("how", ["succeeds", "is lost", "is lost from a segment"])
async def test_the_next_pod_takes_its_devices_and_the_others_run_on(home: live.Cluster, how: str) -> None:
    owner = await runs(home, 6, {names.MIN_MEMBER: "4"} | (SEGMENTS if "segment" in how else {}))
    if how == "succeeds":
        await succeeds(home)
    else:
        await home.api.delete(f"{PODS}/ring-0", grace_s=0)
        await home.create(indexed("again", owner, 0))
    gang = shell(home).tracked["default/job-ring"]
    successor = "ring-4" if how == "succeeds" else "again"
    await until(lambda: gang.evicted_at or (gang.plan and successor in {pod.name for pod in gang.plan.pods}))
    assert gang.evicted_at is None
