"""Gangs whose pods are tied to zones, by a spread, by their volumes or by a label that goes."""

import asyncio

import pytest

from scheduler.core.model import levels
from tests.support import live, mock_clusters, scenarios
from tests.support.scenarios import last_event, message, nodes
from tests.support.volumes import claim, disk_class
from tests.testbed.embedded import controllers

ZONE = levels.COARSE_LABELS[1]
SPREAD = {"labelSelector": {"matchLabels": {"gang": "s"}}, "topologyKey": ZONE, "maxSkew": 1}
EVEN = {"topologySpreadConstraints": [SPREAD | {"whenUnsatisfiable": "DoNotSchedule", "nodeAffinityPolicy": "Ignore"}]}


@pytest.fixture
def lived(tmp_path, monkeypatch):
    def in_zones(play, each=2):
        async def labelled(cluster):
            zones = {node: "abc"[number // each] for number, node in enumerate(nodes(cluster))}
            for node, zone in zones.items():
                cluster.patch("nodes", node, {"metadata": {"labels": {ZONE: zone, "pool": "a"}}})
            await cluster.restart()
            await play(cluster, zones)

        scenarios.run(tmp_path, monkeypatch, labelled, f"hgx-h100={3 * each}")

    return in_zones


def member(cluster, rank, size, zone="", least=3, **spec):
    pod = live.pod(f"s-{rank}", "s", size, min_member=str(least))
    owner = cluster.controller("apps/v1", "StatefulSet", "s")
    pod["metadata"] |= {"labels": {"gang": "s"}, "ownerReferences": [owner]}
    pod["spec"] |= spec | ({"nodeSelector": {ZONE: zone}} if zone else {})
    cluster.create("pods", pod)


@pytest.mark.parametrize("stateful", [False, True])
def test_the_first_pods_of_an_elastic_gang_are_even_by_themselves_if_they_keep_volumes(lived, stateful):
    async def play(cluster, zones):
        disk_class(cluster, "disks.example.com")
        for rank in range(5):
            member(cluster, rank, 5, volumes=claim(cluster, f"data-{rank}") if stateful else [], **EVEN)
        await asyncio.sleep(20)
        chosen = [zones[controllers.pinned(cluster.store.get("pods", "default", f"s-{rank}"))] for rank in range(5)]
        assert (set(chosen[:3]) == set("abc")) == stateful

    lived(play)


def test_the_zone_that_a_spread_finds_empty_is_named_beside_pods_that_run(lived):
    async def play(cluster, zones):
        for rank, zone in enumerate("abc"):
            member(cluster, rank, 3, zone, **EVEN)
        await asyncio.sleep(20)
        [free] = set(nodes(cluster)[:2]) - set(map(controllers.pinned, cluster.pods("s")))
        cluster.submit(mock_clusters.Gang("other", "job", 1, 8, node=free))
        await asyncio.sleep(5)
        cluster.delete("pods", "s-2", 0)
        member(cluster, 2, 3, "b", **EVEN)
        await asyncio.sleep(20)
        assert "also counts c," in message(cluster, "gang-s")

    lived(play)


def test_new_pods_that_need_different_zones_are_told_both(lived):
    async def play(cluster, zones):
        for rank, zone in enumerate("abc"):
            member(cluster, rank, 3, zone)
        await asyncio.sleep(20)
        for rank, zone in ((3, "a"), (4, "b")):
            member(cluster, rank, 3, zone)
        await asyncio.sleep(60)
        text = message(cluster, "gang-s")
        assert "lacks 16 GPUs" in text and "zone=a" in text and "zone=b" in text, text

    lived(play, 1)


@pytest.mark.parametrize("after_s", [3, 30])
def test_a_node_that_loses_a_selected_label_before_the_pod_is_bound_is_given_up_soon(lived, after_s):
    async def play(cluster, zones):
        member(cluster, 0, 1, least=1, nodeSelector={"pool": "a", ZONE: "a"}, schedulerName="nobody")
        await asyncio.sleep(after_s)
        node = controllers.pinned(cluster.pods("s")[0])
        cluster.patch("nodes", node, {"metadata": {"labels": {"pool": None}}})
        await asyncio.sleep(15)
        assert not cluster.pods("s") and f"{node} does not have pool=a any more" in last_event(
            cluster, "s-0", "GangNotBound"
        )

    lived(play, 1)


@pytest.mark.parametrize("tied", ["a--", "-b-", "--c", "ab-", "-ca", "aa--", "--bb", "c-c--"])
def test_a_spread_gang_starts_of_which_some_pods_are_tied_to_zones(lived, tied):
    async def play(cluster, zones):
        for rank, zone in enumerate(tied):
            member(cluster, rank, len(tied), zone.strip("-"), least=len(tied), **EVEN)
        await asyncio.sleep(20)
        chosen = [zones.get(controllers.pinned(pod)) for pod in cluster.pods("s")]
        assert set(chosen) == set("abc") and max(map(chosen.count, "abc")) <= 2

    lived(play)


@pytest.mark.parametrize("tied", ["---aaa", "aaa---", "-abbb"])
def test_an_elastic_gang_starts_without_the_tied_pods_that_would_make_it_uneven(lived, tied):
    async def play(cluster, zones):
        for rank, zone in enumerate(tied):
            member(cluster, rank, len(tied), zone.strip("-"), **EVEN)
        await asyncio.sleep(60)
        chosen = [zones.get(controllers.pinned(pod)) for pod in cluster.pods("s")]
        assert chosen.count(None) == 1 and {chosen.count(zone) for zone in "abc"} == {1, 2}

    lived(play, 4)


def test_a_pod_that_joins_is_told_that_the_running_ones_keep_it_in_their_domain(lived):
    async def play(cluster, zones):
        for rank in range(2):
            pod = live.pod(f"s-{rank}", "s", 1, required_level=ZONE)
            pod["metadata"]["labels"] = {"gang": "s"}
            cluster.create("pods", pod)
            await asyncio.sleep(20)
            if not rank:
                own = controllers.pinned(cluster.pods("s")[0])
                [other] = (node for node in zones if node != own and zones[node] == zones[own])
                cluster.submit(mock_clusters.Gang("other", "job", 1, 8, node=other))
                await asyncio.sleep(20)
        assert "must use the same zone as its running pods" in message(cluster, "gang-s")

    lived(play)


@pytest.mark.parametrize("left", ["bcc", "aac", "abb"])
def test_a_spread_by_revision_does_not_count_the_pods_of_the_last_one(lived, left):
    def replica(cluster, name, revision):
        pod = live.pod(name, "s", 3, "gpus-1")
        owner = cluster.controller("apps/v1", "ReplicaSet", f"s-{revision}")
        pod["metadata"] |= {"labels": {"gang": "s", "revision": revision}, "ownerReferences": [owner]}
        rule = SPREAD | {"whenUnsatisfiable": "DoNotSchedule", "matchLabelKeys": ["revision"]}
        pod["spec"]["topologySpreadConstraints"] = [rule]
        cluster.create("pods", pod)

    async def play(cluster, zones):
        for index in range(6):
            replica(cluster, f"old-{index}", "1")
        await asyncio.sleep(20)
        stay = list(left)
        for pod in cluster.pods("s"):
            if (zone := zones[controllers.pinned(pod)]) in stay:
                stay.remove(zone)
            else:
                cluster.delete("pods", pod["metadata"]["name"], 0)
        await asyncio.sleep(5)
        for index in range(3):
            replica(cluster, f"new-{index}", "2")
        await asyncio.sleep(20)
        new = (cluster.store.get("pods", "default", f"new-{index}") for index in range(3))
        assert sorted(zones[controllers.pinned(pod)] for pod in new) == list("abc")

    lived(play, 1)


@pytest.mark.parametrize("has_gpus", [False, True])
def test_a_gang_that_a_tainted_node_keeps_from_being_even_is_told_of_that_node(lived, has_gpus):
    async def play(cluster, zones):
        tainted = nodes(cluster)[0]
        cluster.patch("nodes", tainted, {"spec": {"taints": [{"key": "kept", "effect": "NoSchedule"}]}})
        for each in cluster.of("resourceslices"):
            if each["spec"]["nodeName"] == tainted and not has_gpus:
                cluster.delete("resourceslices", each["metadata"]["name"], 0)
        await cluster.restart()
        rule = SPREAD | {"topologyKey": levels.HOSTNAME, "whenUnsatisfiable": "DoNotSchedule"}
        for rank in range(5):
            pod = live.pod(f"s-{rank}", "s", 5, "gpus-1")
            pod["metadata"]["labels"], pod["spec"]["topologySpreadConstraints"] = {"gang": "s"}, [rule]
            cluster.create("pods", pod)
        await asyncio.sleep(20)
        said = message(cluster, "gang-s")
        assert f"also counts {tainted} (" in said and "1 pod" not in said, said

    lived(play, 1)


def test_a_successor_that_is_tied_to_a_full_zone_is_told_why_it_can_not_use_the_empty_one(lived):
    async def play(cluster, zones):
        late = [node for node in zones if zones[node] == "c"]
        for node in late:
            cluster.patch("nodes", node, {"metadata": {"labels": {ZONE: "b"}}})
        await cluster.restart()
        for rank, zone in enumerate("abb"):
            member(cluster, rank, 3, zone, **EVEN)
        await asyncio.sleep(20)
        free = next(node for node in reversed(zones) if node not in map(controllers.pinned, cluster.pods("s")))
        cluster.patch("nodes", free, {"metadata": {"labels": {ZONE: "c"}}})
        await cluster.restart()
        cluster.delete("pods", "s-2", 0)
        member(cluster, 2, 3, "b", **EVEN)
        await asyncio.sleep(20)
        assert f"also counts c, where none of its pods fits now (it needs {ZONE}=b)" in message(cluster, "gang-s")

    lived(play)


def test_a_gang_is_told_that_it_has_fewer_domains_than_its_spread_wants(lived):
    async def play(cluster, _):
        rule = EVEN["topologySpreadConstraints"][0] | {"minDomains": 4}
        for rank in range(4):
            member(cluster, rank, 4, least=4, topologySpreadConstraints=[rule])
        await asyncio.sleep(20)
        assert "minDomains 4, and it may use 3 zones" in message(cluster, "gang-s")

    lived(play)


def test_a_gang_with_too_few_nodes_for_its_spread_is_not_told_that_its_pin_is_the_cause(lived):
    async def play(cluster, _):
        rule = SPREAD | {"topologyKey": levels.HOSTNAME, "whenUnsatisfiable": "DoNotSchedule", "minDomains": 2}
        for rank in range(2):
            pod = live.pod(f"s-{rank}", "s", 2, "gpus-1")
            pod["metadata"]["labels"] = {"gang": "s"}
            pod["spec"] |= {"topologySpreadConstraints": [rule], "nodeSelector": {ZONE: "a"}}
            cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert "minDomains 2, and it may use 1 node" in message(cluster, "gang-s")

    lived(play, 1)


def test_nobody_is_advised_to_leave_a_zone_out_whose_node_starts(lived):
    async def play(cluster, _):
        starts = {"key": "node.cloudprovider.kubernetes.io/uninitialized", "effect": "NoSchedule"}
        for node in nodes(cluster)[:2]:
            cluster.patch("nodes", node, {"spec": {"taints": [starts]}})
        for rank in range(3):
            member(cluster, rank, 3, **EVEN)
        await asyncio.sleep(20)
        assert "wait until these nodes are ready" in message(cluster, "gang-s")

    lived(play)


def test_a_pod_is_told_that_the_anti_affinity_of_another_one_reaches_over_the_zone(lived):
    async def play(cluster, _):
        term = {"labelSelector": {"matchLabels": {"gang": "s"}}, "topologyKey": ZONE}
        other = live.pod("other")
        other["spec"]["nodeSelector"] = {ZONE: "a"}
        other["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        cluster.create("pods", other)
        await asyncio.sleep(10)
        member(cluster, 0, 1, "a", least=1)
        await asyncio.sleep(20)
        assert f"podAntiAffinity of running pods on any node with the same {ZONE}" in message(cluster, "gang-s")

    lived(play)


def test_a_spread_over_a_label_names_the_full_value_and_not_a_node_that_it_does_not_select(lived):
    async def play(cluster, _):
        first, second, other = nodes(cluster)
        for node, labels in ((first, {"kind": "1"}), (second, {"kind": "2"}), (other, {"pool": "b"})):
            cluster.patch("nodes", node, {"metadata": {"labels": labels}})
        cluster.submit(mock_clusters.Gang("other", "job", 1, 8, node=second))
        await asyncio.sleep(5)
        rule = SPREAD | {"topologyKey": "kind", "whenUnsatisfiable": "DoNotSchedule"}
        for rank in range(2):
            pod = live.pod(f"s-{rank}", "s", 2, "gpus-2")
            pod["metadata"]["labels"] = {"gang": "s"}
            pod["spec"] |= {"topologySpreadConstraints": [rule], "nodeSelector": {"pool": "a"}}
            cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert message(cluster, "gang-s").endswith("; none of its pods fits now where kind is 2; free capacity there")

    lived(play, 1)


def test_a_pod_goes_on_asking_for_a_node_when_another_one_of_its_gang_gets_capacity(lived):
    def reason(cluster, rank):
        conditions = cluster.store.get("pods", "default", f"s-{rank}")["status"]["conditions"]
        return next(each.get("reason") for each in conditions if each["type"] == "PodScheduled")

    async def play(cluster, _):
        cluster.create("pods", live.pod("other"))
        await asyncio.sleep(5)
        for rank in range(4):
            member(cluster, rank, 4, least=2)
        await asyncio.sleep(60)
        assert reason(cluster, 3) == "Unschedulable"
        cluster.delete("pods", "other", 0)
        for _ in range(60):
            await asyncio.sleep(1)
            assert reason(cluster, 3) == "Unschedulable"
        assert controllers.pinned(cluster.store.get("pods", "default", "s-2"))

    lived(play, 1)
