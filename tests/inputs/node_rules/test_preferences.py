"""What kube-scheduler's scores would make of a wish, a plan makes of it too."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from tests.scenarios.agreement.cases import HOST, POOL, RACK, term
from tests.support import live
from tests.support.affinities import PREFERRED
from tests.support.cluster_nodes import label, nodes

type Item = dict[str, Any]

APART = {"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": term(HOST, "web")}]}}}


def spread(key: str = HOST) -> Item:
    return {"topologySpreadConstraints": [term(key, "web", maxSkew=1, whenUnsatisfiable="ScheduleAnyway")]}


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=3") as cluster:
        yield cluster


def pod(name: str, spec: Item, app: str = "web", size: int = 0) -> Item:
    item = live.pod(name, "g", size, "one") if size else live.pod(name, claim="one")
    item["metadata"]["labels"] = {"app": app}
    return item | {"spec": item["spec"] | spec}


async def places(home: live.Cluster, *several: Item) -> list[int]:
    await home.create(*several)
    made = [each["metadata"]["name"] for each in several]
    bound, hosts = await home.bound(*made), await nodes(home)
    return [hosts.index(bound[name]) for name in made]


async def taint(home: live.Cluster, *counts: int) -> None:
    for node, count in zip(await nodes(home), counts, strict=True):
        taints = [{"key": f"k{number}", "effect": "PreferNoSchedule"} for number in range(count)]
        await home.api.patch(paths.of("v1", "nodes", "", node), {"spec": {"taints": taints}}, client.MERGE)


@pytest.mark.parametrize(("wish", "app"), [(APART, "web"), (spread(), "web"), (spread(), "other")])
async def test_selected_pods_count_that_do_not_have_the_wish(home: live.Cluster, wish: Item, app: str) -> None:
    first, second, _ = await nodes(home)
    await home.start()
    plain = {"nodeName": second, "containers": [{"name": "c", "image": "c"}]}
    await places(home, pod("cpu", {}) | {"spec": plain}, pod("old", {"nodeSelector": {HOST: first}}))
    assert await places(home, pod("new", wish, app)) == [2]


@pytest.mark.parametrize("wish", [spread(), {}])
async def test_a_replica_takes_the_place_of_one_that_ends(home: live.Cluster, wish: Item) -> None:
    await home.start()
    replicas = [pod(f"w-{i}", wish | {"nodeSelector": {HOST: node}}) for i, node in enumerate(await nodes(home))]
    last = (await places(home, *replicas)).index(2)
    await home.api.delete(paths.of("v1", "pods", "default", f"w-{last}"), grace_s=live.LONG_S)
    await asyncio.sleep(1)
    assert await places(home, pod("new", spread())) == [2]


async def test_a_spread_over_a_level_likes_nodes_outside_its_domains_least(home: live.Cluster) -> None:
    await label(home, RACK, n0=None, n1="a", n2="b")
    await home.start()
    assert sorted(await places(home, *(pod(f"w-{i}", spread(RACK)) for i in range(4)))) == [1, 1, 2, 2]


@pytest.mark.parametrize("role", ["worker", ""])
@pytest.mark.parametrize("wish", [APART, spread()])
async def test_the_wish_of_some_pods_of_a_gang_parts_them(home: live.Cluster, wish: Item, role: str) -> None:
    await home.start()
    several = [pod("w-0", {}, "master", 3), *(pod(f"w-{i}", wish, size=3) for i in (1, 2))]
    for each in several if role else ():
        each["metadata"]["annotations"][names.ROLE] = "master" if each is several[0] else role
    assert len(set((await places(home, *several))[1:])) == 2


async def test_wishes_decide_between_nodes_that_all_ask_pods_to_go_elsewhere(home: live.Cluster) -> None:
    await taint(home, 1, 1, 1)
    await label(home, POOL, n2="a")
    await home.start()
    liked = {"weight": 1, "preference": {"matchExpressions": [{"key": POOL, "operator": "Exists"}]}}
    assert await places(home, pod("a", {"affinity": {"nodeAffinity": {PREFERRED: [liked]}}}, "other")) == [2]
    assert sorted(await places(home, *(pod(f"w-{i}", APART) for i in range(3)))) == [0, 1, 2]


async def test_the_node_with_the_fewest_such_taints_is_taken(home: live.Cluster) -> None:
    await taint(home, 2, 1, 2)
    await home.start()
    assert await places(home, pod("w", {})) == [1]


async def test_a_wish_for_all_namespaces_parts_a_gang(home: live.Cluster) -> None:
    wish = {"weight": 1, "podAffinityTerm": term(HOST, "web", namespaceSelector={})}
    await home.start()
    several = (pod(f"w-{i}", {"affinity": {"podAntiAffinity": {PREFERRED: [wish]}}}, size=3) for i in range(3))
    assert sorted(await places(home, *several)) == [0, 1, 2]


@pytest.mark.parametrize("size", [0, 3])
async def test_the_wish_for_nodes_counts_once_each_rack_has_a_pod(home: live.Cluster, size: int) -> None:
    await label(home, RACK, n0="a", n1="b", n2="b")
    await home.start()
    assert sorted(await places(home, *(pod(f"w-{i}", APART | spread(RACK), size=size) for i in range(3)))) == [0, 1, 2]


async def test_a_replacement_keeps_off_the_other_pods_of_its_role(home: live.Cluster) -> None:
    await home.start()
    several = [pod("w-0", {}, "master", 4), *(pod(f"w-{i}", APART, size=4) for i in range(1, 4))]
    for each in several:
        each["metadata"]["annotations"][names.ROLE] = each["metadata"]["labels"]["app"]
    before = await places(home, *several)
    await home.api.delete(paths.of("v1", "pods", "default", "w-3"), grace_s=0)
    await asyncio.sleep(1)
    assert await places(home, several[3]) == before[3:]
