"""A gang that waits beside free GPUs is told which pods hold the CPUs or the memory there."""

import asyncio

import pytest

from tests.scenarios.differential import node_pools
from tests.support import scenarios
from tests.support.mixed_cases import Case, Node, Pod

pytestmark = pytest.mark.regression

FINETUNE = Case("finetune", (Node("a", cpus=128),) * 4, (Pod("worker", 96, 8),) * 3)


def occupy(cluster, name, node, kind="ReplicaSet", **requests):
    owner = cluster.create("configmaps", {"metadata": {"name": name}})["metadata"]
    reference = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": owner["uid"], "controller": True}
    container = {"name": "c", "image": "pause", "resources": {"requests": requests}}
    metadata = {"name": name, "labels": {"gang": name}, "ownerReferences": [reference]}
    cluster.create("pods", {"metadata": metadata, "spec": {"nodeName": f"finetune-{node}", "containers": [container]}})


@pytest.mark.parametrize(
    ("kind", "requests", "held"),
    [
        ("ReplicaSet", {"cpu": "48"}, "CPUs"),
        ("ReplicaSet", {"memory": "40Gi"}, "memory"),
        ("DaemonSet", {"cpu": "48"}, ""),
    ],
)
def test_pods_are_named_only_if_moving_them_starts_the_gang(tmp_path, monkeypatch, kind, requests, held):
    async def play(cluster):
        for node in FINETUNE.node_items():
            node_pools.join(cluster, node)
        occupy(cluster, "etl-0", 0, kind, **requests)
        occupy(cluster, "etl-1", 1, kind, **requests)
        occupy(cluster, "beside", 1, cpu="1", memory="1Gi")
        occupy(cluster, "harmless", 2, cpu="1", memory="1Gi")
        for index in range(3):
            pod = FINETUNE.pod_item(index, schedulerName="muster")
            pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = "32Gi"
            cluster.create("pods", pod)
        await asyncio.sleep(90)
        message = scenarios.message(cluster, "gang-finetune")
        if not held:
            assert " CPUs" in message and "without GPUs" not in message
            return
        assert (
            f"are using the {held} of the nodes that have free GPUs: default/etl-0, default/etl-1, default/beside; move"
        ) in message
        cluster.delete("pods", "etl-0")
        await asyncio.sleep(60)
        assert scenarios.count_running(cluster, "finetune") == 3

    scenarios.run(tmp_path, monkeypatch, play, "", bind_pods=True)
