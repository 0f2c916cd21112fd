"""A node that loses the labels of its GPU model or its topology stays what it was, also for a new leader."""

import asyncio

import pytest

from scheduler.core.model import plugin_resources
from scheduler.programs.service.replica import label_records, saved_state
from tests.scenarios.device_plugin.plugin_clusters import all_gated, fleet, gang
from tests.support import live, scenarios

pytestmark = pytest.mark.regression

PRODUCT, RACK = plugin_resources.NVIDIA_PRODUCT, "muster.dev/rack"
H100 = "nvidia.com/gpu:H100-SXM5-80GB"


def label(cluster, some, labels):
    for node in some:
        cluster.patch("nodes", node, {"metadata": {"labels": labels}})


async def await_record():
    await asyncio.sleep(2 * label_records.REST_S)


def seen(cluster, node):
    """Return the GPU model and the labels with which the scheduler decides."""
    topology = cluster.home.scheduler.loop.compiled.topology
    machine = topology.nodes[topology.row[node]]
    return machine.gpus[0].model.name if machine.gpus else "", dict(machine.labels)


def reasons(cluster):
    return {event["reason"] for event in cluster.of("events")}


@pytest.mark.parametrize("leader", ["stays", "starts in the gap", "is down when the gap begins"])
@pytest.mark.parametrize("lacking", [1, 4])
def test_an_absent_product_label_evicts_and_rejects_nothing(tmp_path, monkeypatch, leader, lacking):
    async def play(cluster):
        await await_record()
        for name, quota in (("a", {"gpuModel": "H100-SXM5-80GB", "nominal": 16}), ("b", {"nominal": 16})):
            spec = {"namespaces": ["*"], "quotas": [quota]}
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await asyncio.sleep(5)
        for name, size in (("a1", 2), ("b1", 2), ("b2", 1), ("a2", 1)):
            cluster.submit(gang(name, "job", size, tenant=name[0]))
            await asyncio.sleep(10)
        await asyncio.sleep(3600)
        before = scenarios.running_pods(cluster)
        some = [*scenarios.nodes_of(cluster, "a1"), *scenarios.nodes_of(cluster, "b1")][:lacking]
        if leader == "is down when the gap begins":
            await cluster.home.stop()
        label(cluster, some, {PRODUCT: None, "nvidia.com/gpu.count": None})
        if leader == "is down when the gap begins":
            await cluster.home.start(**cluster.settings)
        elif leader == "starts in the gap":
            await cluster.restart()
        await asyncio.sleep(1300)
        assert scenarios.running_pods(cluster) == before and len(before) == 4
        assert {seen(cluster, node)[0] for node in some} == {H100}
        assert reasons(cluster) & {"GangEvicted", "GangRejected", "NodeLabelsAbsent"} == {"NodeLabelsAbsent"}

    scenarios.run(tmp_path, monkeypatch, play, fleet(4), charge="blocked")


@pytest.mark.parametrize("nodes", [fleet(4), "hgx-h100=4"])
@pytest.mark.parametrize("key", [RACK, "example.com/row"])
def test_a_gang_starts_in_one_domain_while_no_node_has_its_label(tmp_path, monkeypatch, nodes, key):
    async def play(cluster):
        every = scenarios.nodes(cluster)
        label(cluster, every[::2], {key: "even"})
        label(cluster, every[1::2], {key: "odd"})
        await await_record()
        label(cluster, every, {key: None})
        await cluster.restart()
        cluster.submit(gang("ring", "bare", 2, level=key, resource=plugin_resources.NVIDIA_GPU * ("@" in nodes)))
        await asyncio.sleep(30)
        assert sorted(scenarios.nodes_of(cluster, "ring")) in (every[::2], every[1::2])

    scenarios.run(tmp_path, monkeypatch, play, nodes, level_labels=key)


def test_a_new_value_takes_effect_and_an_empty_one_is_forgotten(tmp_path, monkeypatch):
    async def play(cluster):
        [node] = scenarios.nodes(cluster)
        label(cluster, [node], {RACK: "r1", "nvidia.com/gpu.replicas": "4"})
        await await_record()
        for change, model, rack in (
            ({RACK: None, PRODUCT: None, "nvidia.com/gpu.replicas": None}, "", "r1"),  # still time-sliced
            ({RACK: "r2", PRODUCT: "NVIDIA-H200"}, "nvidia.com/gpu:H200-SXM-141GB", "r2"),
            ({RACK: "", PRODUCT: ""}, "nvidia.com/gpu:unknown", ""),
            ({RACK: None, PRODUCT: None}, "nvidia.com/gpu:unknown", None),
        ):
            label(cluster, [node], change)
            for _ in ("this leader", "the next one"):
                await asyncio.sleep(2 * label_records.REST_S)
                actual, labels = seen(cluster, node)
                assert (actual, labels.get(RACK)) == (model, rack)
                await cluster.restart()

    scenarios.run(tmp_path, monkeypatch, play, fleet(1))


def test_another_machine_with_the_same_name_inherits_nothing(tmp_path, monkeypatch):
    async def play(cluster):
        [node] = scenarios.nodes(cluster)
        label(cluster, [node], {RACK: "r1"})
        await await_record()
        await cluster.home.stop()
        item = cluster.node(node)
        cluster.delete("nodes", node)
        labels = {key: value for key, value in item["metadata"]["labels"].items() if key != RACK}
        cluster.create("nodes", {**item, "metadata": {"name": node, "labels": labels}})
        await cluster.home.start(**cluster.settings)
        assert not cluster.home.scheduler.loop.cache.labels.lacking

    scenarios.run(tmp_path, monkeypatch, play, fleet(1))


@pytest.mark.parametrize("is_waiting_first", [False, True])
def test_a_pod_that_selects_an_absent_label_waits_for_it(tmp_path, monkeypatch, is_waiting_first):
    """kube-scheduler would not bind it, so it must not be ungated."""

    async def play(cluster):
        [node] = scenarios.nodes(cluster)
        product = {PRODUCT: cluster.node(node)["metadata"]["labels"][PRODUCT]}
        cluster.submit(gang("first", "job", 1))
        await asyncio.sleep(10)
        pod = live.pod("choosy", "", 1, "gpus-8")
        live.on_plugin(pod, 8, plugin_resources.NVIDIA_GPU)
        pod["metadata"]["labels"], pod["spec"]["nodeSelector"] = {"gang": "choosy"}, product
        steps = [lambda: label(cluster, [node], {PRODUCT: None}), lambda: cluster.create("pods", pod)]
        for step in (*(steps[::-1] if is_waiting_first else steps), lambda: cluster.end("first")):
            step()
            await asyncio.sleep(30)
        assert all_gated(cluster, "choosy", 1) and "GangRejected" not in reasons(cluster)
        assert f"lost the label {PRODUCT}" in scenarios.last_event(cluster, "choosy")
        label(cluster, [node], product)
        await asyncio.sleep(30)
        assert scenarios.nodes_of(cluster, "choosy") == [node]

    scenarios.run(tmp_path, monkeypatch, play, fleet(1))


@pytest.mark.parametrize("text", ["not base64", "bm90IHpsaWI=", "eJyrrgUAAXUA+Q=="])
def test_a_damaged_record_is_written_anew(tmp_path, monkeypatch, text):
    async def play(cluster):
        records = cluster.within("muster-system")
        await await_record()
        records.patch("configmaps", saved_state.NAME, {"data": {label_records.ENTRY.key: text}})
        await cluster.restart()
        await asyncio.sleep(5)
        [labels] = label_records.decode(
            records.get("configmaps", saved_state.NAME)["data"][label_records.ENTRY.key]
        ).values()
        assert PRODUCT in dict(labels)

    scenarios.run(tmp_path, monkeypatch, play, fleet(1))


def test_the_record_of_5000_nodes_fits():
    by_node = {
        f"{number * 0x9E3779B97F4B % (1 << 48):012x}": ((RACK, f"{number // 4 * 0x9E3779B97F4B:x}"), (PRODUCT, "H100"))
        for number in range(5000)
    }
    text = label_records.encode(by_node)
    assert label_records.decode(text) == by_node and len(text) < label_records.MAX_BYTES / 2
