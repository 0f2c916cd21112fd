"""Pods whose owner Muster does not read, and pods to which an operator has given a scheduler that does not exist."""

import asyncio

import pytest

from tests.support import invariants, live, mock_clusters, scenarios
from tests.support.groups import job

TOGETHER = {"topologyKey": "muster.dev/rack", "labelSelector": {"matchLabels": {"gang": "g"}}}


def make(cluster, name, gang="", gpus=True, **spec):
    pod = live.pod(name, gang, 2)
    owner = cluster.controller("example.com/v1", "Ring", "g")
    pod["metadata"] |= {"labels": {"gang": gang or "g"}, "ownerReferences": [owner]}
    pod["spec"] |= spec | ({} if gpus else {"resourceClaims": []})
    cluster.create("pods", pod)


def events(cluster, name):
    return [each["reason"] for each in cluster.of("events") if each["involvedObject"]["name"] == name]


@pytest.mark.parametrize("busy", [0, 2])
def test_the_first_pod_of_an_affinity_takes_the_emptiest_rack(tmp_path, monkeypatch, busy):
    async def play(cluster):
        await scenarios.in_racks_of_two(cluster)
        cluster.submit(mock_clusters.Gang("other", "bare", 1, 8, node=scenarios.nodes(cluster)[busy]))
        for name in ("g-0", "g-1"):
            await asyncio.sleep(5)
            make(
                cluster, name, affinity={"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TOGETHER]}}
            )
        await asyncio.sleep(5)
        assert scenarios.count_running(cluster, "g") == 2
        assert events(cluster, "g-0")[0] == "NoGang"
        assert "muster.dev/gang-name and muster.dev/gang-size" in scenarios.last_event(cluster, "g-0", "NoGang")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_pods_of_a_custom_resource_are_told_that_they_are_no_gang(tmp_path, monkeypatch):
    async def play(cluster):
        for name in ("g-0", "g-1"):
            make(cluster, name)
            await asyncio.sleep(5)
        assert "NoGang" not in events(cluster, "g-0"), "nothing suggests yet that it has peers"
        assert events(cluster, "g-1")[:2] == ["NoGang", "GangWaiting"]
        assert "the other pods of Ring g are not a gang" in scenarios.last_event(cluster, "g-1", "NoGang")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_workers_get_no_gpus_while_their_scheduler_ignores_the_head(tmp_path, monkeypatch):
    async def play(cluster):
        make(cluster, "head", "g", gpus=False, schedulerName="absent")
        make(cluster, "worker", "g", schedulerName="absent")
        await asyncio.sleep(30)
        assert not invariants.given(cluster)
        assert "the pods name the scheduler absent, which may not be installed" in scenarios.message(cluster, "gang-g")
        await job(cluster, "next")
        assert scenarios.running(cluster) == {"next"}

        cluster.end("next")
        binding = {"target": {"kind": "Node", "name": scenarios.nodes(cluster)[0]}}
        cluster.server.objects.bind(cluster.target("pods", "head", "binding"), binding, "absent")
        await asyncio.sleep(10)
        assert set(invariants.given(cluster)) == {"worker"}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


def test_only_the_first_gang_tries_an_unknown_scheduler_with_gpus(tmp_path, monkeypatch):
    async def play(cluster):
        for gang in "ab":
            for index in range(2):
                make(cluster, f"{gang}-{index}", gang, schedulerName="absent")
            await asyncio.sleep(30)
        assert set(invariants.given(cluster)) == {"a-0", "a-1"}
        assert "they hold their devices, but the pods name the scheduler absent" in scenarios.message(cluster, "gang-a")
        assert "schedulerName: default-scheduler" in scenarios.message(cluster, "gang-b")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")
