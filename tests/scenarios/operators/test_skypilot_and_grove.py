"""The pods of SkyPilot 0.14 and of Grove, shaped as their sources create them. `test_every_operator` has Grove too."""

import asyncio

import pytest

from scheduler.core.model import gangs
from scheduler.inputs.workloads import identities
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import bodies, live, scenarios
from tests.support.scenarios import count_running


@pytest.mark.regression
def test_a_skypilot_cluster_starts_whole_or_not_at_all(tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(gang("other", "job", 1))
        for name, pause_s in (("worker1", 10), ("head", 1), ("worker2", 10)):
            pod = live.on_plugin(live.pod(f"sky-2ea4-{name}"), 8)
            pod["metadata"]["labels"] = {"gang": "sky", "skypilot-cluster-name": "sky-2ea4"}
            cluster.create("pods", pod)
            await asyncio.sleep(pause_s)
        assert not count_running(cluster, "sky") and "lacks 8 GPUs" in scenarios.message(cluster, "skypilot-sky-2ea4")
        await cluster.restart()
        cluster.end("other")
        await asyncio.sleep(10)
        assert count_running(cluster, "sky") == 3

    scenarios.run(tmp_path, monkeypatch, play, fleet(3))


@pytest.mark.parametrize(
    ("labels", "name"),
    [
        ({"skypilot-cluster": "g"}, "skypilot-g"),
        ({"skypilot-cluster-name": "g", "kueue.x-k8s.io/pod-group-name": "g"}, "kueue-podgroup-g"),
        ({"grove.io/podgang": "not-watched"}, "pod-p"),
    ],
)
def test_the_gang_of_a_pod(labels, name):
    assert identities.gang_of(bodies.pod("p", labels=labels), bodies.Objects()).name == name


def test_a_pod_gang_has_the_minimums_and_the_required_levels_of_its_groups():
    def packed(level):
        return {"topologyConstraint": {"packConstraint": {"required": level}}}

    groups = [
        {"name": "leader", "minReplicas": 1},
        {"name": "worker", "minReplicas": 2, **packed("node")},
        {"name": "decode", "minReplicas": 1},
    ]
    configs = [{"name": "prefill", "podGroupNames": ["leader", "worker"], **packed("rack")}]
    spec = {"podgroups": groups, "topologyConstraintGroupConfigs": configs, **packed("block")}
    cluster = bodies.Cluster({"kind": "PodGang", "metadata": {"namespace": "ml", "name": "g"}, "spec": spec})
    cluster.objects.watched = True
    members = [
        bodies.pod(f"p{number}", labels={"grove.io/podgang": "g", "grove.io/podclique": clique})
        for number, clique in enumerate(("worker", "worker", "leader", "decode", "decode"))
    ]
    assert cluster.gang(*members[1:]).missing == 1
    whole = cluster.gang(*members).gang
    assert (whole.min_pods_to_start, whole.size, whole.constraint.required) == (4, 5, "block")
    [(leader, worker)] = whole.colocated_role_groups
    assert (leader.constraint.required, worker.segment) == ("rack", gangs.Segment(2, "node"))
