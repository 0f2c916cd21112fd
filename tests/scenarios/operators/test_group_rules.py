"""What kube-scheduler asks of the pods of a PodGroup holds for their gang, whoever owns them."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.model import names
from tests.support import groups, live, towns, truths
from tests.support.groups import Group, job, running

NEVER = {"preemptionPolicy": "Never"}


@pytest.mark.parametrize(
    ("kind", "specs", "field"),
    [
        ("native", ({"priority": 9}, {}, {}), "spec.priority"),
        ("native", ({}, {"priority": 9}, {"priority": 9}), "spec.priority"),
        ("composite", ({"priority": 9}, {"priority": 9}, {"priority": 10}), "spec.priority"),
        ("composite", (NEVER, {}, {}), "spec.preemptionPolicy"),
        ("native", ({}, {}, NEVER), "spec.preemptionPolicy"),
        ("native", ({}, {}, {"schedulerName": "second"}), "spec.schedulerName"),
    ],
)
def test_a_group_that_kube_scheduler_refuses_gets_no_devices_and_evicts_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, specs: tuple[dict[str, Any], ...], field: str
) -> None:
    async def play(town: towns.Town) -> None:
        await job(town, "low", priority=-1)
        own, *of_pods = specs
        group = Group(town, kind, (2,), own)
        for spec in of_pods:
            group.make(0, more=spec)
        await asyncio.sleep(10)
        assert (running(town), running(town, "low")) == (0, 1)
        assert field in group.status()["message"]

    groups.run(tmp_path, monkeypatch, play, 2)


def _job_in(town: towns.Town, name: str, size: int, group: str) -> None:
    """Make a Job whose template names a PodGroup, and its pods."""
    template = {"spec": {"containers": [], "schedulingGroup": {"podGroupName": group}}}
    spec = {"parallelism": size, "completions": size, "template": template}
    uid = town.create("jobs.batch", {"metadata": {"name": name}, "spec": spec})["metadata"]["uid"]
    for index in range(size):
        pod = live.pod(f"{name}-{index}")
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}
        pod["metadata"] |= {"labels": {"gang": "g"}, "ownerReferences": [owner]}
        pod["spec"]["schedulingGroup"] = {"podGroupName": group}
        town.create("pods", pod)


@pytest.mark.parametrize(("kind", "named"), [("native", ("g", "g")), ("composite", ("g0", "g1"))])
def test_jobs_of_one_group_start_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, named: tuple[str, str]
) -> None:
    async def play(town: towns.Town) -> None:
        await job(town, "first")
        Group(town, kind, (1, 2))
        _job_in(town, "learner", 1, named[0])
        _job_in(town, "actors", 2, named[1])
        await asyncio.sleep(10)
        assert running(town) == 0
        town.delete("jobs.batch", "first")
        del town.gangs["first"]
        for pod in town.pods("first"):
            town.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(60)
        assert running(town) == 3
        await town.restart()
        await asyncio.sleep(10)
        assert running(town) == 3 and len(list(town.of(truths.RECORDS))) == 1
        for name in ("learner", "actors"):
            town.delete("jobs.batch", name)
        for pod in town.pods("g"):
            town.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(150)
        await job(town, "last", 3)
        assert running(town, "last") == 3

    groups.run(tmp_path, monkeypatch, play, 3)


def test_a_small_job_starts_beside_one_that_has_the_minimum_of_their_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(town: towns.Town) -> None:
        Group(town, "native", (2,))
        _job_in(town, "learner", 1, "g")
        await asyncio.sleep(10)
        assert running(town) == 0
        _job_in(town, "actors", 2, "g")
        await asyncio.sleep(10)
        assert running(town) == 3
        town.delete("jobs.batch", "actors")
        for index in range(2):
            town.delete("pods", f"actors-{index}")
        await asyncio.sleep(200)
        assert running(town) == 1
        assert [item["status"]["phase"] for item in town.of(truths.RECORDS)] == ["Running"]

    groups.run(tmp_path, monkeypatch, play, 3)


def test_gangs_that_share_a_group_reach_its_minimum_together(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(town: towns.Town) -> None:
        group = Group(town, "native", (4,))
        for name, expected in (("one", 0), ("two", 4)):
            group.make(0, 0, above={"annotations": {names.GANG_NAME: name, names.GANG_SIZE: "2"}})
            await asyncio.sleep(10)
            assert running(town) == expected

    groups.run(tmp_path, monkeypatch, play, 4)
