"""KAI's times: for how long a gang evicts nobody, and whether one that has lost pods stays."""

import asyncio
from pathlib import Path

import pytest

from scheduler.apiserver.json_objects import JsonDict
from scheduler.kube.gangs import marks
from scheduler.kube.gangs.owners import batch_pod_groups
from tests.kube import live
from tests.kube.days import test_later_runs, towns
from tests.kube.tracking.groups import job
from tests.kube.views.test_batch_pod_groups import KAI, STORAGE, VOLCANO, marked, said, serve, started


@pytest.mark.parametrize("written", ["field", "annotation"])
@pytest.mark.parametrize("restart", [False, True])
def test_nobody_is_evicted_before_the_delay_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, written: str, restart: bool
) -> None:
    async def play(town: towns.Town) -> None:
        await serve(town, KAI)
        await job(town, "low", priority=0)
        pod = live.pod("a-0")
        pod["spec"]["priority"] = 100
        pod["metadata"]["labels"] = {"gang": "g"}
        if written == "field":
            town.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": {"preemptionDelay": "4m60s"}})
        pod["metadata"]["annotations"] |= (
            marked(KAI)["annotations"] if written == "field" else {marks.KAI_DELAY[1]: "5m"}
        )
        town.create("pods", pod)
        await asyncio.sleep(200)
        if restart:
            await town.restart()
        await asyncio.sleep(60)
        assert started(town, "low") and not started(town)
        assert "its preemption delay lasts until" in said(town) and "does not read" not in said(town)
        await asyncio.sleep(120)
        assert started(town) == "a"

    test_later_runs.live(tmp_path, monkeypatch, play, "hgx-h100=1", preempt="execute")


@pytest.mark.parametrize(("period", "wanted"), [("-1s", "a"), ("1s", "")])
def test_a_gang_that_opts_out_stays_when_it_loses_a_pod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, period: str, wanted: str
) -> None:
    def create(town: towns.Town, name: str, claim: str) -> None:
        pod = live.pod(name, claim=claim)
        pod["metadata"] |= marked(KAI) | {"labels": {"gang": "g"}}
        town.create("pods", pod)

    async def play(town: towns.Town) -> None:
        await serve(town, KAI)
        level = {"topology": "t", "requiredTopologyLevel": "kubernetes.io/hostname"}
        spec = {"minMember": 2, "stalenessGracePeriod": period, "topologyConstraint": level}
        town.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": spec})
        create(town, "a", "four")
        create(town, "b", "four")
        await asyncio.sleep(30)
        assert started(town) == "ab"
        await town.restart()
        node = town.pods("g")[0]["spec"]["nodeName"]
        town.taint(node, towns.CORDONED, True)
        town.delete("pods", "b")
        await asyncio.sleep(10)
        create(town, "c", "four")
        await asyncio.sleep(60)
        assert started(town) == wanted
        assert ("does not read spec.stalenessGracePeriod" in said(town)) == (not wanted)

    test_later_runs.live(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize("text", ["300", "5 m", "m", "-5m", "1d", "9999999999h", 5])
def test_a_delay_that_is_no_time_is_named(text: object) -> None:
    group = batch_pod_groups.Group(KAI, "ml", "g", {"spec": {"preemptionDelay": text}})
    assert list(group.unread(planned=True)) == ["spec.preemptionDelay"]


def test_the_policy_whose_minimum_is_not_read_is_named() -> None:
    policies: list[JsonDict] = [
        {"name": "head", "minSubGroups": 1},
        {"name": "gpu", "minSubGroups": 2, "matchLabelKeys": ["replica"]},
    ]
    group = batch_pod_groups.Group(VOLCANO, "ml", "g", {"spec": {"subGroupPolicy": policies}})
    assert list(group.unread(planned=True)) == [
        "spec.subGroupPolicy[].minSubGroups (of head, which has no matchLabelKeys)"
    ]
