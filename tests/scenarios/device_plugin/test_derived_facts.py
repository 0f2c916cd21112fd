"""Muster reads shares of GPUs and network layers from names, and follows a plugin whose configuration changes."""

import asyncio

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads import well_known
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang, used
from tests.support import episodes, live, scenarios
from tests.support.scenarios import count_running, nodes, nodes_of

pytestmark = pytest.mark.regression


def label(cluster, node, labels):
    cluster.patch("nodes", node, {"metadata": {"labels": labels}})


def test_a_quota_of_one_gpu_runs_seven_slices_of_an_h100_nvl(tmp_path, monkeypatch):
    monkeypatch.setattr(episodes, "QUOTAS", {"a": 1})

    async def play(cluster):
        [node], resource = nodes(cluster), "nvidia.com/mig-1g.12gb"
        label(cluster, node, {"nvidia.com/gpu.product": "NVIDIA-H100-NVL", "nvidia.com/gpu.count": "2"})
        cluster.advertise(node, 0, 0)
        cluster.advertise(node, 14, 14, resource)
        for number in range(8):
            cluster.submit(gang(f"notebook{number}", "owned", 1, 1, resource, tenant="a"))
        await asyncio.sleep(30)
        assert used(cluster, resource) == {node: 7}

    scenarios.run(tmp_path, monkeypatch, play, fleet(1), tenants=True)


@pytest.mark.parametrize(("order", "replicas", "count"), [(1, 4, 1), (-1, 4, 2), (-1, 2, 1)])
def test_time_slicing_is_switched_on_and_off_under_running_pods(tmp_path, monkeypatch, order, replicas, count):
    async def play(cluster):
        node, slices = nodes(cluster)[0], 8 * replicas
        cluster.bind_foreign("theirs", node, 1)
        cluster.submit(gang("runs", "job", 2, 1, node=node))
        steps = (
            lambda: label(cluster, node, {"nvidia.com/gpu.replicas": str(replicas)}),
            lambda: cluster.advertise(node, slices, slices),
        )
        for step in (*steps[::order], lambda: cluster.submit(gang("rest", "job", 1, slices - 3, node=node))):
            await asyncio.sleep(10)
            step()
        await asyncio.sleep(10)
        cluster.submit(gang("more", "job", 1, 1, node=node))
        await asyncio.sleep(10)
        assert used(cluster) == {node: slices} and cluster.made == {"runs": 2, "rest": 1, "more": 1}
        label(cluster, node, {"nvidia.com/gpu.replicas": "1"})
        cluster.advertise(node, 8)
        cluster.end("rest")
        cluster.submit(gang("whole", "job", 1, 4, node=node))
        await asyncio.sleep(30)
        assert used(cluster) == {node: 8} and cluster.made["runs"] == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(count))


@pytest.mark.parametrize("leaf", [4, 10])
def test_a_pair_shares_the_last_network_layer(tmp_path, monkeypatch, leaf):
    async def play(cluster):
        every, layer = nodes(cluster), "topology.k8s.aws/network-node-layer-"
        for node, switch in zip(every, "abca", strict=True):
            label(cluster, node, {f"{layer}3": "spine", f"{layer}{leaf}": switch})
        await asyncio.sleep(5)
        cluster.submit(gang("pair", "job", 2))
        await asyncio.sleep(10)
        assert sorted(nodes_of(cluster, "pair")) == [every[0], every[3]]

    scenarios.run(tmp_path, monkeypatch, play, fleet(4))


@pytest.mark.parametrize("key", [names.PREFERRED_LEVEL, well_known.KUEUE_PREFERRED])
def test_an_unknown_preferred_level_only_gives_an_event(tmp_path, monkeypatch, key):
    async def play(cluster):
        host = "cloud.google.com/gce-topology-host"
        for number, node in enumerate(nodes(cluster)):
            label(cluster, node, {host: f"host-{number}"})
            pod = live.on_plugin(live.pod(f"train-{number}", "train", 2), 8)
            pod["metadata"]["annotations"][key], pod["metadata"]["labels"] = host, {"gang": "train"}
            cluster.create("pods", pod)
        await asyncio.sleep(10)
        assert count_running(cluster, "train") == 2
        assert f"preferred level {host} is not" in scenarios.last_event(cluster, "train-0", "LevelMissing")

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))
