"""Queued jobs whose pod sets are not alike: a launcher with devices may come late, and some sets may name their own gang."""

import asyncio
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.lifecycle import patience
from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets
from tests.support import fake_kueue, live
from tests.support.fake_kueue import admit, shell, state, template, training_job, workload_path

home = fake_kueue.home

WORKERS = ("worker-0", "worker-1", "worker-2")


async def make(home: live.Cluster, owner: dict[str, Any], update: dict[str, Any], *pods: str) -> None:
    """Make pods of a pod set with what Kueue has written into its template."""
    for name in pods:
        pod = live.pod(name)
        pod["metadata"] |= {"labels": update["labels"], "annotations": update["annotations"]}
        pod["metadata"]["ownerReferences"] = [owner]
        await home.create(pod)


async def admitted(home: live.Cluster) -> list[dict[str, Any]]:
    """Return the owner of a job that needs all four nodes, and the updates of its launcher and its workers."""
    await home.start()
    owner = await training_job(home, "m", 3, "launcher", "MPIJob")
    await admit(home, "m", 1)
    return [owner, *(await state(home, "m", "Ready"))["podSetUpdates"]]


@pytest.mark.parametrize(("kind", "late"), [("MPIJob", "launcher"), ("RayJob", "submitter")])
async def test_a_late_pod_with_devices_needs_capacity_too(home: live.Cluster, kind: str, late: str) -> None:
    await home.start()
    await training_job(home, "m", 4, late, kind)
    await admit(home, "m", 1)
    assert "lacks 8 GPUs" in (await state(home, "m", "Retry"))["message"]


@pytest.mark.parametrize("last", ["launcher", "worker"])
async def test_launcher_and_workers_start_together_whoever_comes_last(home: live.Cluster, last: str) -> None:
    owner, launcher, worker = await admitted(home)
    await home.create(live.pod("rival"))
    await make(home, owner, worker, *WORKERS[:2])
    rest = [(worker, WORKERS[2]), (launcher, "launcher")]
    for update, name in rest if last == "launcher" else reversed(rest):
        await asyncio.sleep(1)
        assert await home.claims() == {}
        await make(home, owner, update, name)
    await home.bound("launcher", *WORKERS)
    gang = shell(home).machine.placed_gangs["default/gang-mpijob-m"].gang
    assert (gang.size, gang.min_pods_to_start) == (4, 4), "no pod of it may be given up"


async def test_workers_start_without_a_launcher_that_waits_for_them(home: live.Cluster) -> None:
    owner, launcher, worker = await admitted(home)
    await make(home, owner, worker, *WORKERS)
    await home.bound(*WORKERS)
    await make(home, owner, launcher, "launcher")
    await home.bound("launcher")


async def test_a_launcher_that_has_got_nothing_from_kueue_runs_too(home: live.Cluster) -> None:
    owner, _, worker = await admitted(home)
    await make(home, owner, {"labels": {}, "annotations": {}}, "launcher")
    await make(home, owner, worker, *WORKERS)
    await home.bound("launcher", *WORKERS)


async def test_nothing_is_kept_for_pods_that_have_got_nothing_from_kueue(home: live.Cluster) -> None:
    await home.start()
    owner = await training_job(home, "m", 2, "master", "PyTorchJob")
    await admit(home, "m", 1)
    await state(home, "m", "Ready")
    status = (await home.api.get(workload_path("m")))["status"]
    status["conditions"].append({**status["conditions"][0], "type": "Admitted"})
    await home.api.patch(f"{workload_path('m')}/status", {"status": status}, client.MERGE)
    await make(home, owner, {"labels": {}, "annotations": {}}, "master", *WORKERS[:2])
    await asyncio.sleep(2 * patience.REPORT_S)
    assert "lack the fields that Kueue sets" in (await state(home, "m", "Ready"))["message"]
    await home.create(live.pod("rival"))
    await home.bound("rival", "master", *WORKERS[:2])


async def test_pods_from_before_the_admission_are_named(home: live.Cluster) -> None:
    await home.start()
    owner = await training_job(home, "m", 2, "master", "PyTorchJob")
    await make(home, owner, {"labels": {}, "annotations": {}}, "master", *WORKERS[:2])
    await home.bound("master", *WORKERS[:2])
    await admit(home, "m", 1)
    assert "which were created before the admission" in (await state(home, "m", "Retry"))["message"]


async def test_the_devices_of_a_lost_launcher_are_kept_for_the_next(home: live.Cluster) -> None:
    owner, launcher, worker = await admitted(home)
    await make(home, owner, launcher, "launcher")
    await make(home, owner, worker, *WORKERS)
    node = (await home.bound("launcher", *WORKERS))["launcher"]
    await home.create(live.pod("rival"))
    await home.api.delete(paths.of("v1", "pods", "default", "launcher"), grace_s=0)
    await asyncio.sleep(2 * patience.REPORT_S)
    assert "rival" not in await home.claims()
    await make(home, owner, launcher, "next")
    assert (await home.bound("next"))["next"] == node


@pytest.mark.parametrize(
    ("kind", "first", "has_devices", "kept"),
    [
        ("MPIJob", "launcher", False, "gang-own"),
        ("MPIJob", "launcher", True, "gang-own"),
        ("RayCluster", "head", False, "gang-own"),
        ("PyTorchJob", "master", True, "gang-pytorchjob-m"),
    ],
)
async def test_workers_that_name_their_own_gang_do_not_wait_for_what_is_kept_for_them(
    home: live.Cluster, kind: str, first: str, has_devices: bool, kept: str
) -> None:
    await home.start()
    owner = await training_job(home, "m", 3, first, kind)
    own = {names.GANG_NAME: "own", names.GANG_SIZE: "3"}
    podsets = [
        {"name": first, "count": 1, "template": template({} if has_devices else {"resourceClaims": []})},
        {"name": "worker", "count": 3, "template": template() | {"metadata": {"annotations": own}}},
    ]
    await home.api.patch(workload_path("m"), {"spec": {"podSets": podsets}}, client.MERGE)
    await admit(home, "m", 1)
    _, worker = (await state(home, "m", "Ready"))["podSetUpdates"]
    assert [holding.gang.name for holding in shell(home).machine.placed_gangs] == [f"default/{kept}"]
    await make(home, owner, worker | {"annotations": worker["annotations"] | own}, *WORKERS)
    await asyncio.sleep(patience.REPORT_S)
    assert set(await home.claims()) == set(WORKERS)


async def test_nothing_is_kept_for_a_job_of_a_jobset_that_is_queued_by_itself(home: live.Cluster) -> None:
    await home.start()
    await fake_kueue.job(home, "s-w-0", 2)
    of_set = template() | {"metadata": {"labels": {jobsets.NAME: "s"}}}
    podsets = [{"name": "main", "count": 2, "template": of_set}]
    await home.api.patch(workload_path("s-w-0"), {"spec": {"podSets": podsets}}, client.MERGE)
    await admit(home, "s-w-0", 2)
    assert "are placed when they are created" in (await state(home, "s-w-0", "Ready"))["message"]
    assert not len(shell(home).machine.placed_gangs)
