"""MultiKueue copies a Workload to each cluster, and its job only to the first that admits it."""

from typing import Any

import pytest

from scheduler.apiserver import paths
from scheduler.kube.gangs import marks
from scheduler.kube.gangs.owners import leader_worker_sets
from scheduler.model import names
from tests.kube import live
from tests.kube.gangs.test_kept_devices import created, define_sets, member
from tests.kube.kueue_admission.test_kueue_whole import CHECK, VERSION, home, template

__all__ = ["home"]

SET = {
    marks.KUEUE_OWNER_KIND: f"{leader_worker_sets.API}, Kind=LeaderWorkerSet",
    marks.KUEUE_OWNER_NAME: "first",
    marks.KUEUE_COMPONENT: "0",
}


async def answer(home: live.Cluster, name: str, pods: int, notes: dict[str, str] | None = None) -> dict[str, Any]:
    """Create a copy with quota, and return what the check says."""
    metadata = {"name": name, "labels": {marks.KUEUE_ORIGIN: "multikueue"}, "annotations": notes or {}}
    spec = {"podSets": [{"name": "main", "count": pods, "template": template()}]}
    body = {"apiVersion": VERSION, "kind": "Workload", "metadata": metadata, "spec": spec}
    await home.api.create(paths.of(VERSION, "workloads", "default"), body)
    path = paths.of(VERSION, "workloads", "default", name, "status")
    quota = [{"type": "QuotaReserved", "status": "True"}]
    await home.api.patch(
        path, {"status": {"conditions": quota, "admissionChecks": [{"name": CHECK, "state": "Pending"}]}}
    )

    async def ask() -> dict[str, Any] | None:
        [check] = (await home.api.get(path))["status"]["admissionChecks"]
        return None if check["state"] == "Pending" else dict(check)

    return dict(await home.until(ask))


async def test_a_copy_of_any_gang_is_admitted_only_where_it_fits(home: live.Cluster) -> None:
    await home.start()
    for kind in ("pytorchjob", "rayjob", "trainjob"):
        assert (await answer(home, f"{kind}-large-0a1b2", 5))["state"] == "Retry"
    assert (await answer(home, "leaderworkerset-first-0-0a1b2", 5, SET))["state"] == "Retry"
    assert (await answer(home, "statefulset-web-0a1b2", 5))["state"] == "Ready"
    [update] = (await answer(home, "pytorchjob-small-0a1b2", 2))["podSetUpdates"]
    assert [update["annotations"][key] for key in (names.GANG_NAME, names.GANG_SIZE)] == ["pytorchjob-small", "2"]


@pytest.mark.parametrize("policy", ["LeaderCreated", "LeaderReady"])
async def test_a_leader_worker_set_gets_what_was_kept_for_its_copy(home: live.Cluster, policy: str) -> None:
    await define_sets(home)
    await home.start()
    assert "4 pods" in (await answer(home, "leaderworkerset-first-0-0a1b2", 4, SET))["message"]
    await home.create(live.pod("later"))
    spec = {"leaderWorkerTemplate": {"size": 4, "workerTemplate": template()}, "startupPolicy": policy}
    owner = await created(home, leader_worker_sets.API, marks.LWS, spec)
    labels = {marks.LWS_NAME: "first", marks.LWS_GROUP: "0"}
    leader, *workers = (
        member(f"first-0-{index}", owner, labels | {marks.LWS_WORKER: str(index)}) for index in range(4)
    )
    await home.create(leader)
    if policy == "LeaderReady":
        await home.bound("first-0-0")
    await home.create(*workers)
    await home.bound(*(f"first-0-{index}" for index in range(4)))
