"""Pods whose index is not what their owner gave them, or not one that it has to run."""

import asyncio
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.inputs.workloads import well_known
from tests.support import live
from tests.support.owner_objects import indexed
from tests.support.statuses import home

__all__ = ["home"]


async def job(home: live.Cluster, completions: int) -> dict[str, Any]:
    """Create a Job that runs one pod at a time, and return the reference to it."""
    spec = {"parallelism": 1, "completions": completions, "completionMode": "Indexed", "template": {}}
    body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "ring"}, "spec": spec}
    uid = (await home.api.create(paths.of("batch/v1", "jobs", "default"), body))["metadata"]["uid"]
    return {"apiVersion": "batch/v1", "kind": "Job", "name": "ring", "uid": uid, "controller": True}


async def test_the_annotation_says_which_index_has_succeeded_as_for_the_job_controller(home: live.Cluster) -> None:
    owner = await job(home, 2)
    await home.start()
    await home.create(indexed("first", owner, 0))
    await home.bound("first")
    pod = paths.of("v1", "pods", "default", "first")
    await home.api.patch(pod, {"metadata": {"annotations": {well_known.COMPLETION_INDEX: "1"}}})
    await home.api.patch(f"{pod}/status", {"status": {"phase": "Succeeded"}})
    await home.api.patch(
        paths.of("batch/v1", "jobs", "default", "ring", "status"), {"status": {"completedIndexes": "1"}}
    )
    await home.create(indexed("second", owner, 0))
    await home.bound("second")


async def test_a_pod_beyond_the_size_of_its_owner_is_told_why_it_keeps_its_gate(home: live.Cluster) -> None:
    owner = await job(home, 1)
    await home.start()
    await home.create(indexed("first", owner, 0))
    await home.bound("first")
    await home.create(indexed("extra", owner, 1))

    async def warnings() -> list[tuple[str, str]]:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return [(event["regarding"]["name"], event["note"]) for event in events if event["reason"] == "GangInvalid"]

    [(pod, note)] = await home.until(warnings)
    assert pod == "extra" and "has no rank" in note and "Job default/ring" in note


@pytest.mark.parametrize("deleted", ["twin", "first"])
async def test_a_second_pod_of_an_index_takes_nothing_from_the_one_that_runs(home: live.Cluster, deleted: str) -> None:
    """The Job controller makes such a pod when its cache is behind, and then deletes the one without a node."""
    owner = await job(home, 1)
    await home.start()
    await home.create(indexed("first", owner, 0))
    await home.bound("first")
    await asyncio.sleep(2)
    await home.create(indexed("twin", owner, 0))
    await asyncio.sleep(2)
    assert set(await home.claims()) == {"first"}
    await home.api.delete(paths.of("v1", "pods", "default", deleted), grace_s=0)
    await asyncio.sleep(30)
    record = await home.placement("job-ring")
    assert record is not None and (record["status"]["reason"], record["status"].get("message", "")) == ("Running", "")
    assert set(await home.claims()) == {"first", "twin"} - {deleted}
