"""Replicas are spread over a label that is no level: kube-scheduler compares only the node to which a pod is pinned."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.support import clocks, live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes

LABEL = "karpenter.sh/capacity-type"


def replica(name: str, **more: str) -> dict[str, Any]:
    pod = live.pod(name, claim="one")
    pod["metadata"]["labels"] = {"app": "web"}
    rule = {"maxSkew": 1, "topologyKey": LABEL, "whenUnsatisfiable": "DoNotSchedule", **more}
    pod["spec"]["topologySpreadConstraints"] = [rule | {"labelSelector": {"matchLabels": {"app": "web"}}}]
    return pod


async def labelled(home: live.Cluster) -> dict[str, str]:
    kinds = dict(zip(await nodes(home), ("spot", "spot", "on-demand"), strict=True))
    for name, kind in kinds.items():
        await home.api.patch(paths.of("v1", "nodes", "", name), {"metadata": {"labels": {LABEL: kind}}})
    return kinds


async def test_replicas_that_come_at_once_are_even(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        kinds = await labelled(home)
        await home.create(*map(replica, "abcdef"))
        await home.start()
        places = await home.bound(*"abcdef")
        assert sorted(kinds[node] for node in places.values()) == ["on-demand"] * 3 + ["spot"] * 3


async def test_a_replica_waits_for_the_emptiest_value_unless_it_honours_taints(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        *_, last = await labelled(home)
        taints = [{"key": "example.com/kept", "effect": "NoSchedule"}]
        await home.api.patch(paths.of("v1", "nodes", "", last), {"spec": {"taints": taints}})
        await home.start()
        await home.create(replica("a"))
        await home.bound("a")
        await home.create(replica("b"))
        assert f"spread over {LABEL}" in " ".join(await home.until(lambda: notes(home, "b")))
        await home.create(replica("c", nodeTaintsPolicy="Honor"))
        await home.bound("c")
        await home.api.patch(paths.of("v1", "nodes", "", last), {"spec": {"taints": None}})
        assert (await home.bound("b"))["b"] == last


@pytest.mark.parametrize("levels", ["", LABEL], ids=["no level", "a level"])
async def test_a_gang_hears_that_its_wish_needs_a_level(tmp_path: Path, levels: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await labelled(home)
        await home.start(level_labels=levels)
        pods = [replica(name, whenUnsatisfiable="ScheduleAnyway") for name in "ab"]
        for pod in pods:
            pod["metadata"]["annotations"] = live.pod("any", "g", 2)["metadata"]["annotations"]
        await home.create(*pods)

        async def said() -> str:
            text = " ".join(await notes(home, "a"))
            return text if "GangPlanned" in text else ""

        assert (f"list {LABEL} with all other levels" in await home.until(said)) is not bool(levels)


@pytest.mark.parametrize("levels", ["", LABEL], ids=["no level", "a level"])
async def test_a_node_that_was_deleted_is_no_empty_domain(tmp_path: Path, levels: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        *_, last = await labelled(home)
        await home.start(level_labels=levels)
        assert home.scheduler and home.scheduler.loop
        store = home.scheduler.loop.cache.store
        store.missing_s = 3600.0

        async def missed() -> bool:
            return bool(store["nodes"]["", last].deleting)

        await home.api.delete(paths.of("v1", "nodes", "", last))
        await home.until(missed)
        await home.create(*map(replica, "ab"))
        await home.bound(*"ab")


@pytest.mark.parametrize("levels", ["", LABEL], ids=["no level", "a level"])
@pytest.mark.parametrize("ruled", ["a", "b", "ab"])
@clocks.virtual
async def test_a_pod_of_a_deleted_node_keeps_no_other_off(tmp_path: Path, levels: str, ruled: str) -> None:
    pods = {name: live.pod(name, claim="one") for name in "ab"}
    for name, pod in pods.items():
        pod["metadata"]["labels"], pod["spec"]["nodeSelector"] = {"app": "web"}, {LABEL: "spot"}
        term = {"topologyKey": LABEL, "labelSelector": {"matchLabels": {"app": "web"}}}
        if name in ruled:
            pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await labelled(home)
        await home.start(level_labels=levels)
        home.scheduler.loop.cache.store.missing_s = 3600.0
        await home.create(pods["a"])
        [node] = (await home.bound("a")).values()
        await home.create(pods["b"])
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "b")))
        await home.api.delete(paths.of("v1", "nodes", "", node))
        assert (await home.bound("b"))["b"] != node


@pytest.mark.parametrize("wish", ["spread", "apart"])
@pytest.mark.parametrize(
    ("size", "full", "level", "counts"),
    [(3, False, "", [1, 1, 1]), (6, False, "", [2, 2, 2]), (6, True, "", [3, 3]), (4, False, "node", [4])],
)
@clocks.virtual
async def test_a_wish_parts_the_pods_of_one_gang(
    wish: str, size: int, full: bool, level: str, counts: list[int], tmp_path: Path
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await home.start()
        if full:
            await home.create(live.pod("other"))
            await home.bound("other")
        for name in "abcdef"[:size]:
            pod = replica(name, whenUnsatisfiable="ScheduleAnyway", topologyKey="kubernetes.io/hostname")
            pod["metadata"]["annotations"] = live.pod("any", "g", size)["metadata"]["annotations"]
            pod["metadata"]["annotations"] |= {"muster.dev/required-level": level} if level else {}
            if wish == "apart":
                [rule] = pod["spec"].pop("topologySpreadConstraints")
                term = {"weight": 1, "podAffinityTerm": {key: rule[key] for key in ("topologyKey", "labelSelector")}}
                preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [term]}
                pod["spec"]["affinity"] = {"podAntiAffinity": preferred}
            await home.create(pod)
        places = list((await home.bound(*"abcdef"[:size])).values())
        assert sorted(map(places.count, set(places))) == counts
        assert home.scheduler and home.scheduler.loop
        held = home.scheduler.loop.machine.placed_gangs["default/gang-g"]
        assert all(rule.soft for rule in (*held.gang.balances, *held.placement.gang.balances))
