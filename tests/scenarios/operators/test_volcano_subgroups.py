"""Subgroups of a PodGroup of Volcano start whole, and the numbers of its tiers mean what its HyperNodes say."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.groups import unread_keys
from scheduler.inputs.workloads.operators import volcano
from tests.scenarios.operators.batch_groups import (
    PARTITION,
    STORAGE,
    VOLCANO,
    group,
    make,
    marked,
    needed,
    of_subgroup,
    said,
    serve,
    started,
    tier,
)
from tests.support import bodies, custom_resources, mock_clusters, scenarios


def sized(size: int, least: int, members: int = 1, **more: JsonDict) -> JsonDict:
    policy = {"name": "t", "matchLabelKeys": [PARTITION], "subGroupSize": size, "minSubGroups": least}
    return {"minMember": members, "subGroupPolicy": [policy], **more}


def seen(spec: JsonDict, subgroups: str) -> observed_gangs.ObservedGang:
    """Return the gang with a pod for each letter, which is its subgroup; ``m`` is a task of none."""
    cluster = bodies.Cluster(group(VOLCANO, spec))
    notes = (marked(VOLCANO, "m") if name == "m" else of_subgroup(VOLCANO, name) for name in subgroups)
    whole = cluster.gang(*(bodies.pod(f"{subgroups[index]}-{index}", **each) for index, each in enumerate(notes)))
    assert not any(unread_keys.of(whole, cluster.objects))
    return whole


@pytest.mark.parametrize(
    ("spec", "subgroups", "wanted"),
    [
        (sized(2, 2), "001122", "0011"),
        (sized(2, 2), "01122", "1122"),
        (sized(2, 0), "0011", "00"),
        (sized(2, 1, 3), "001122", "0011"),
        (sized(2, 1, 5), "000111", "00011"),
        (sized(1, 2), "0011", "01"),
        (sized(2, 0, 5, minTaskMember={"t": 4, "m": 1}), "001122mm", "0011m"),
        (sized(2, 0, 6, minTaskMember={"t": 6}), "000111", "000111"),
    ],
)
def test_a_group_needs_whole_subgroups(spec: JsonDict, subgroups: str, wanted: str) -> None:
    assert needed(seen(spec, subgroups)) == wanted


@pytest.mark.parametrize(
    ("spec", "subgroups", "awaited"),
    [
        (sized(2, 2), "0001", "1 of 2 pods of subgroup t-1"),
        (sized(2, 3), "0000", "2 more subgroups of policy t"),
        (sized(2, 2, 4, minTaskMember={"t": 4}), "00", "1 more subgroup of policy t"),
        (sized(2, 1, 3, minTaskMember={"t": 2, "m": 1}), "0011", "1 pod of task m"),
    ],
)
def test_a_group_waits_for_the_pods_of_its_subgroups(spec: JsonDict, subgroups: str, awaited: str) -> None:
    whole = seen(spec, subgroups)
    assert not whole.complete and whole.waiting_for.partition(";")[0] == awaited


@pytest.mark.parametrize("level", [{}, tier("rack")])
def test_further_subgroups_join_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, level: JsonDict) -> None:
    def create(cluster: mock_clusters.MockCluster, *names: str) -> None:
        for name in names:
            make(cluster, name, of_subgroup(VOLCANO, name[0]))

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        cluster.submit(mock_clusters.Gang("other", "bare", 1, 8))
        spec = sized(2, 1, 2)
        spec["subGroupPolicy"][0] |= level
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": spec})
        create(cluster, "0-a", "1-a")
        await asyncio.sleep(40)
        assert not started(cluster), "minMember is reached, but no subgroup is whole"
        create(cluster, "1-b")
        await asyncio.sleep(40)
        assert started(cluster) == "11"
        create(cluster, "0-b")
        await asyncio.sleep(40)
        await cluster.restart()
        await asyncio.sleep(40)
        assert started(cluster) == "11", "one node is free, and subgroup 0 needs two"
        for pod in cluster.pods("other"):
            cluster.delete("pods", pod["metadata"]["name"])
        await asyncio.sleep(60)
        assert started(cluster) == "0011" and "does not read" not in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(
    ("tiers", "highest", "level"),
    [
        ([(1, "rack"), (2, "block")], 1, "rack"),
        ([(1, "rack"), (2, "block")], 2, "block"),
        ([(1, "rack"), (3, "block")], 2, "rack"),
        ([(1, "rack"), (2, "block")], 3, "cluster"),
        ([(1, "rack"), (2, "block")], 0, ""),
        ([(1, "rack"), (1, "block")], 1, ""),
        ([(1, "rack"), (1, "tor"), (2, "block")], 2, ""),
        ([(1, "rack"), (1, ""), (2, "block")], 2, "block"),
        ([(1, "rack"), (2, "block"), (2, "spine")], 1, "rack"),
        ([(1, "")], 1, ""),
        ([], 1, ""),
    ],
)
def test_the_number_of_a_tier_is_the_level_of_its_name(tiers: list[tuple[int, str]], highest: int, level: str) -> None:
    cluster = bodies.Cluster(group(VOLCANO, {"networkTopology": {"highestTierAllowed": highest}}))
    cluster.objects.hyper_nodes = tiers
    whole = cluster.gang(bodies.pod("a", **marked(VOLCANO)))
    assert whole.gang and whole.gang.constraint.required == level
    assert (volcano.TIER_REMEDY in "".join(unread_keys.of(whole, cluster.objects))) == (not level)


def hyper_node(cluster: mock_clusters.MockCluster, number: int, name: str) -> None:
    item = {"metadata": {"name": f"tier-{number}"}, "spec": {"tier": number, "tierName": name}}
    cluster.create("hypernodes.topology.volcano.sh", item)


def test_a_gang_keeps_to_the_tier_that_hyper_nodes_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await custom_resources.install(cluster.home, "topology.volcano.sh/v1alpha1", "HyperNode", "Cluster")
        await serve(cluster, VOLCANO)
        hyper_node(cluster, 1, "kubernetes.io/hostname")
        hyper_node(cluster, 3, "muster.dev/block")
        spec = {"minMember": 2, "networkTopology": {"mode": "hard", "highestTierAllowed": 2}}
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": spec})
        for name in "ab":
            make(cluster, name, marked(VOLCANO))
        await asyncio.sleep(40)
        assert not started(cluster), "each pod fills a node"
        hyper_node(cluster, 2, "muster.dev/rack")
        await asyncio.sleep(40)
        assert started(cluster) == "ab" and "does not read" not in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


TIER_1: JsonDict = {"networkTopology": {"mode": "hard", "highestTierAllowed": 1}}


async def submit(cluster: mock_clusters.MockCluster, spec: JsonDict, tier_name: str) -> None:
    """Make a group of two pods, which each fill a node, in a cluster with one tier."""
    await custom_resources.install(cluster.home, "topology.volcano.sh/v1alpha1", "HyperNode", "Cluster")
    await serve(cluster, VOLCANO)
    hyper_node(cluster, 1, tier_name)
    cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2, **spec}})
    for name in "ab":
        make(cluster, name, of_subgroup(VOLCANO, "0"))
    await asyncio.sleep(40)


@pytest.mark.parametrize("spec", [TIER_1, {"subGroupPolicy": [{"matchLabelKeys": [PARTITION], **TIER_1}]}])
def test_a_number_whose_tier_is_no_level_refuses_no_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spec: JsonDict
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, spec, "volcano.sh/tor")
        assert started(cluster) == "ab" and volcano.TIER_REMEDY in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def test_a_number_holds_once_its_tier_is_a_level(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    label = "network.topology.nvidia.com/accelerator"

    async def play(cluster: mock_clusters.MockCluster) -> None:
        nodes = [node["metadata"]["name"] for node in cluster.of("nodes")]
        make(cluster, "first", {}, "first")
        await asyncio.sleep(20)
        await submit(cluster, TIER_1, label)
        for node in nodes:
            cluster.patch("nodes", node, {"metadata": {"labels": {label: f"of-{node}"}}})
        await asyncio.sleep(20)
        cluster.delete("pods", "first", 0)
        await asyncio.sleep(60)
        assert not started(cluster) and "default/g cannot start: every accelerator has too few" in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
