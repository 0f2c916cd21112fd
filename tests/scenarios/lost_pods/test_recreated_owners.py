"""The object that describes a gang is deleted, and maybe applied again under its name, while pods of it are still there."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import patience
from scheduler.inputs.workloads import operators
from scheduler.inputs.workloads.operators import coscheduling, volcano
from tests.support import live
from tests.support.custom_resources import SIGS, install

GROUPS, JOBS = paths.of(SIGS, "podgroups", "default"), paths.of("batch/v1", "jobs", "default")
OPERATED, PODS = paths.of("kubeflow.org/v1", "pytorchjobs", "default"), paths.of("v1", "pods", "default")
COLLECTIONS = {"PodGroup": GROUPS, "Job": JOBS, "PyTorchJob": OPERATED}
RECORD = "sigs-podgroup-train"


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        await install(cluster, SIGS, "PodGroup")
        await install(cluster, "kubeflow.org/v1", "PyTorchJob")
        await cluster.start()
        yield cluster


async def owner(home: live.Cluster, kind: str) -> dict[str, Any]:
    """Create the owner of two pods."""
    template = {"spec": {"containers": [{"name": "main", "image": "none"}]}}
    version, spec = {
        "PodGroup": (SIGS, {"minMember": 2}),
        "Job": ("batch/v1", {"parallelism": 2, "completions": 2, "template": template}),
        "PyTorchJob": ("kubeflow.org/v1", {}),
    }[kind]
    body = {"apiVersion": version, "kind": kind, "metadata": {"name": "train"}, "spec": spec}
    made: dict[str, Any] = await home.api.create(COLLECTIONS[kind], body)
    return made


def member(name: str, of: dict[str, Any]) -> dict[str, Any]:
    """Return a pod that ends only when the test lets it."""
    pod = live.pod(name, "train", 2) if of["kind"] == "PyTorchJob" else live.pod(name)
    pod["metadata"]["finalizers"] = ["test/slow"]
    if of["kind"] == "PodGroup":
        pod["metadata"]["labels"] = {coscheduling.GROUP: "train"}
    else:
        reference = {"apiVersion": of["apiVersion"], "kind": of["kind"], "name": "train", "controller": True}
        pod["metadata"]["ownerReferences"] = [reference | {"uid": of["metadata"]["uid"]}]
    return pod


async def running(home: live.Cluster, kind: str) -> None:
    first = await owner(home, kind)
    await home.create(member("old-0", first), member("old-1", first))
    await home.bound("old-0", "old-1")


@pytest.mark.parametrize("kind", COLLECTIONS)
async def test_work_that_is_submitted_again_inherits_no_devices(home: live.Cluster, kind: str) -> None:
    await running(home, kind)
    urgent = live.pod("urgent")
    urgent["spec"]["priority"] = 1000
    await home.create(urgent)
    await asyncio.sleep(1)  # times of creation are whole seconds
    await home.api.delete(f"{COLLECTIONS[kind]}/train")
    for name in ("old-0", "old-1"):
        await home.api.delete(f"{PODS}/{name}")
    second = await owner(home, kind)
    await home.create(member("new-0", second), member("new-1", second))

    await home.api.patch(f"{PODS}/old-0", {"metadata": {"finalizers": None}})
    await home.until(lambda: _has_devices(home, "urgent"), wait_s=min(live.WAIT_S, 60))  # sooner than they are given up
    await home.api.patch(f"{PODS}/old-1", {"metadata": {"finalizers": None}})
    await home.only("urgent", "new-0", "new-1")
    assert set(await home.claims()) == {"urgent"}

    await home.api.delete(f"{PODS}/urgent", grace_s=0)
    await home.bound("new-0", "new-1")


async def _has_devices(home: live.Cluster, name: str) -> bool:
    return name in await home.claims()


async def test_a_gang_that_outlives_its_group_keeps_a_record(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "REPORT_S", 0.5)
    await running(home, "PodGroup")
    await home.api.delete(f"{GROUPS}/train")

    async def said() -> dict[str, Any] | None:
        record = await home.placement(RECORD) or {}
        return record if "is waiting for PodGroup" in record.get("status", {}).get("message", "") else None

    record = await home.until(said)
    assert (record["status"]["phase"], len(record["spec"]["plan"]["pods"])) == ("Running", 2)

    for name in ("old-0", "old-1"):
        await home.api.patch(f"{PODS}/{name}", {"metadata": {"finalizers": None}})
        await home.api.delete(f"{PODS}/{name}", grace_s=0)

    async def gone() -> bool:
        return await home.placement(RECORD) is None

    await home.until(gone)


async def test_a_gang_that_outlives_its_group_of_volcano_has_its_record_again_within_seconds(
    home: live.Cluster,
) -> None:
    """KubeRay deletes the PodGroup of a RayJob that has ended, and may leave its cluster."""
    version = operators.registry().kinds[volcano.KIND].api_version
    await install(home, version, "PodGroup")
    await home.stop()
    await home.start()
    groups = paths.of(version, "podgroups", "default")
    group = {"apiVersion": version, "kind": "PodGroup", "metadata": {"name": "ray"}, "spec": {"minMember": 2}}
    await home.api.create(groups, group)
    for name in ("a", "b"):
        pod = live.pod(name)
        pod["metadata"]["annotations"] = {volcano.GROUPS[0]: "ray"}
        await home.create(pod)
    await home.bound("a", "b")
    await asyncio.sleep(1)
    await home.api.delete(f"{groups}/ray")
    await asyncio.sleep(patience.BEHIND_S)
    record = await home.placement("group-ray")
    assert record and (record["status"]["phase"], len(record["spec"]["plan"]["pods"])) == ("Running", 2)


async def test_pods_that_run_on_in_a_new_group_keep_their_devices_and_a_record(home: live.Cluster) -> None:
    """Operators make a group anew where they can't change it."""
    await running(home, "PodGroup")
    await home.until(lambda: home.placement(RECORD))
    before = await home.claims()
    await home.api.delete(f"{GROUPS}/train")
    uid = (await owner(home, "PodGroup"))["metadata"]["uid"]

    async def recorded() -> bool:
        record = await home.placement(RECORD) or {}
        owners = [each["uid"] for each in record.get("metadata", {}).get("ownerReferences", ())]
        return owners == [uid] and record.get("status", {}).get("phase") == "Running"

    await home.until(recorded)
    assert await home.claims() == before
