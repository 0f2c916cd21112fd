"""A PodGroup of KAI with ``minSubGroup`` starts with some of its subgroups, and the others join whole."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.workloads.groups import unread_keys
from tests.scenarios.operators.batch_groups import (
    KAI,
    STORAGE,
    group,
    make,
    marked,
    needed,
    of_tasks,
    pairs,
    said,
    serve,
    started,
)
from tests.support import bodies, live, mock_clusters, scenarios
from tests.support.groups import job

ONE_OF_THREE: JsonDict = {"minSubGroup": 1, "subGroups": pairs("abc")}
ONE_OF_EACH: JsonDict = {
    "subGroups": [
        {"name": "prefill", "minSubGroup": 1},
        {"name": "decode", "minSubGroup": 1},
        *pairs("ab", parent="prefill"),
        *pairs("cd", parent="decode"),
    ]
}
NESTED: JsonDict = {
    "minSubGroup": 1,
    "subGroups": [{"name": "x"}, {"name": "y"}, *pairs("ab", parent="x"), *pairs("cd", parent="y")],
}


@pytest.mark.parametrize(
    ("spec", "tasks", "wanted", "size"),
    [
        (ONE_OF_THREE, "aabbcc", "aa", 6),
        (ONE_OF_THREE, "aaabbb", "aa", 6),
        (ONE_OF_THREE, "abb", "bb", 2),
        (ONE_OF_THREE | {"minSubGroup": 2}, "aabcc", "aacc", 4),
        (ONE_OF_THREE | {"minSubGroup": 3}, "aabbcc", "aabbcc", 6),
        (ONE_OF_THREE | {"minSubGroup": 0}, "bbcc", "bb", 4),
        (ONE_OF_EACH, "aabbdd", "aadd", 6),
        (NESTED, "aaccdd", "ccdd", 4),
        (NESTED, "aabbccdd", "aabbccdd", 8),
    ],
)
def test_only_so_many_subgroups_are_needed(spec: JsonDict, tasks: str, wanted: str, size: int) -> None:
    cluster = bodies.Cluster(group(KAI, spec))
    seen = cluster.gang(*of_tasks(KAI, tasks))
    assert (needed(seen), len(seen.members)) == (wanted, size)
    assert ("minSubGroup" in "".join(unread_keys.of(seen, cluster.objects))) == (spec is NESTED)


@pytest.mark.parametrize(
    ("spec", "tasks", "words"),
    [
        (ONE_OF_THREE, "b", "1 of 2 pods of subgroup b"),
        (ONE_OF_THREE | {"minSubGroup": 0}, "b", "1 of 2 pods of subgroup b"),
        (ONE_OF_EACH, "aabb", "2 pods of subgroup c"),
    ],
)
def test_a_group_with_too_few_whole_subgroups_waits(spec: JsonDict, tasks: str, words: str) -> None:
    assert bodies.Cluster(group(KAI, spec)).gang(*of_tasks(KAI, tasks)).waiting_for == words


def test_a_subgroup_that_is_its_own_parent_makes_no_circle() -> None:
    spec = {"minSubGroup": 1, "subGroups": [*pairs("ab"), *pairs("b", parent="b")]}
    assert needed(bodies.Cluster(group(KAI, spec)).gang(*of_tasks(KAI, "aa"))) == "aa"


@pytest.mark.parametrize(("nodes", "wanted"), [(3, "aa"), (4, "aabb"), (5, "aabbb")])
def test_pods_above_a_minimum_do_not_start_before_their_subgroup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes: int, wanted: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": ONE_OF_THREE})
        for name in ("a-0", "a-1"):
            make(cluster, name, marked(KAI, "a"))
        await asyncio.sleep(20)
        for index in range(4):
            make(cluster, f"b-{index}", marked(KAI, "b"))
        await asyncio.sleep(60)
        assert started(cluster) == wanted

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={nodes}")


def test_an_important_gang_takes_no_subgroup_below_its_minimum(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": ONE_OF_THREE})
        for name in ("a-0", "a-1", "b-0", "b-1"):
            make(cluster, name, marked(KAI, name[0]))
        await asyncio.sleep(20)
        assert started(cluster) == "aabb"
        urgent = live.pod("urgent")
        urgent["metadata"]["labels"], urgent["spec"]["priority"] = {"gang": "urgent"}, 9
        cluster.create("pods", urgent)
        await asyncio.sleep(90)
        assert started(cluster, "urgent") == "u" and started(cluster) in ("", "aa", "bb")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_subgroups_join_whole_and_leave_without_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        await job(cluster, "first")
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": ONE_OF_THREE})
        for name in ("a-0", "a-1", "b-0", "b-1", "c-0"):
            make(cluster, name, marked(KAI, name[0]))
        await asyncio.sleep(40)
        assert started(cluster) == "aa" and "subgroup c or one above it lacks pods" in said(cluster)
        uids = {pod["metadata"]["uid"] for pod in cluster.pods("g")}
        await cluster.restart()
        await asyncio.sleep(40)
        assert started(cluster) == "aa"
        cluster.delete("jobs.batch", "first")
        del cluster.gangs["first"]
        cluster.delete("pods", cluster.pods("first")[0]["metadata"]["name"])
        await asyncio.sleep(60)
        assert started(cluster) == "aabb"
        make(cluster, "c-1", marked(KAI, "c"))
        await asyncio.sleep(40)
        assert started(cluster) == "aabb" and uids < {pod["metadata"]["uid"] for pod in cluster.pods("g")}
        cluster.delete("pods", "a-0")
        cluster.delete("pods", "a-1")
        await asyncio.sleep(60)
        assert started(cluster) == "bbcc"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_pod_without_devices_does_not_make_its_subgroup_needed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each subgroup has a router and a server, and there is room for one server."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": ONE_OF_THREE})
        for subgroup in "ab":
            router, metadata = live.pod(f"router-{subgroup}", gated=False), marked(KAI, subgroup)
            del router["spec"]["resourceClaims"]
            router["spec"]["nodeName"] = cluster.of("nodes")[0]["metadata"]["name"]
            router["metadata"] |= metadata | {"labels": {"gang": "routers", **metadata["labels"]}}
            cluster.create("pods", router)
        await asyncio.sleep(10)
        for subgroup in "ab":
            make(cluster, f"{subgroup}-0", marked(KAI, subgroup))
        await asyncio.sleep(60)
        assert started(cluster) == "a"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(
    "spec",
    [
        {"minSubGroup": 3, "subGroups": pairs("ab")},
        {"subGroups": [{"name": "x", "minSubGroup": 3}, *pairs("ab", parent="x")]},
        {"minSubGroup": 2},
    ],
)
def test_a_minimum_above_the_number_of_subgroups_is_named(spec: JsonDict) -> None:
    cluster = bodies.Cluster(group(KAI, spec))
    seen = cluster.gang(*of_tasks(KAI, "aabb"))
    assert "minSubGroup (above the number of subgroups)" in "".join(unread_keys.of(seen, cluster.objects))
