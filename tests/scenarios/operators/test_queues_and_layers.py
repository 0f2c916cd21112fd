"""Objects of the cluster that PodGroups refer to: Volcano's Queues and Koordinator's network layers."""

import asyncio
import json
from pathlib import Path

import pytest

from scheduler.inputs.workloads.operators import koordinator
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, make, marked, said, serve, started
from tests.support import custom_resources, mock_clusters, scenarios
from tests.support.groups import job, running

QUEUES = "queues.scheduling.volcano.sh"
NETWORKS = "clusternetworktopologies.scheduling.koordinator.sh"


@pytest.mark.parametrize("queue", ["q", ""])
def test_no_gang_of_a_closed_queue_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queue: str) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        async def become(state: str) -> None:
            path = f"/apis/scheduling.volcano.sh/v1beta1/queues/{queue or 'default'}"
            await cluster.home.api.patch(path, {"status": {"state": state}})
            await asyncio.sleep(30)

        await custom_resources.install(cluster.home, "scheduling.volcano.sh/v1beta1", "Queue", "Cluster")
        await serve(cluster, VOLCANO)
        cluster.create(QUEUES, {"metadata": {"name": queue or "default"}})
        for name in ("first", "second"):
            make(cluster, name, {}, "others")
        await asyncio.sleep(10)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"queue": queue}})
        make(cluster, "a", marked(VOLCANO))
        await job(cluster, "later")
        await become("Closing")
        for name in ("first", "second"):
            cluster.delete("pods", name)
            await asyncio.sleep(60)
            assert not started(cluster) and running(cluster, "later") and "which is Closing" in said(cluster)
        for state in ("Open", "Closing"):
            await become(state)
            assert started(cluster) == "a"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def gather(*layers: str, **more: object) -> str:
    return json.dumps({"gatherStrategy": [{"layer": layer, "strategy": "MustGather", **more} for layer in layers]})


@pytest.mark.parametrize(
    ("text", "on_pods", "starts", "unread"),
    [
        (gather("Rack"), False, True, False),
        (gather("Rack", "Host"), False, False, False),
        (gather("NodeTopologyLayer", "Rack"), True, False, False),
        (gather("Host", strategy="PreferGather"), False, True, True),
        (gather("Rack", podCountMultiple=2), False, True, True),
        (gather("Other"), False, True, True),
        ('{"gatherStrategy": [1]}', True, True, True),
    ],
)
def test_a_layer_that_must_be_gathered_is_a_required_level(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, on_pods: bool, starts: bool, unread: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        plural, _, group = NETWORKS.partition(".")
        await custom_resources.install(cluster.home, f"{group}/v1alpha1", "ClusterNetworkTopology", "Cluster", plural)
        layers = [
            {"topologyLayer": "Host", "labelKey": ["kubernetes.io/hostname"], "parentTopologyLayer": "Rack"},
            {"topologyLayer": "NodeTopologyLayer", "parentTopologyLayer": "Host"},
            {"topologyLayer": "Rack", "labelKey": ["muster.dev/rack"], "parentTopologyLayer": "Other"},
            {"topologyLayer": "Other", "labelKey": ["no-level"]},
        ]
        cluster.create(NETWORKS, {"metadata": {"name": "default"}, "spec": {"networkTopologySpec": layers}})
        await serve(cluster, koordinator.KIND)
        prefix = "gang.scheduling.koordinator.sh/"
        notes = {f"{prefix}network-topology-spec": text}
        metadata = {"annotations": notes | {f"{prefix}name": "g", f"{prefix}min-available": "2"}}
        if not on_pods:
            item = {"metadata": {"name": "g", "annotations": notes}, "spec": {"minMember": 2}}
            cluster.create(STORAGE[koordinator.KIND], item)
            metadata = {"labels": {"pod-group.scheduling.sigs.k8s.io": "g"}}
        for name in "ab":
            make(cluster, name, metadata)
        await asyncio.sleep(40)
        assert (bool(started(cluster)), "network-topology-spec" in said(cluster)) == (starts, unread), said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
