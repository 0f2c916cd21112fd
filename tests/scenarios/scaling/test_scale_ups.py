"""Which gangs request nodes, where they request them, when they pause, and what protects them once they run."""

import asyncio

import pytest

from scheduler.common.apiserver import errors, paths
from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.writer import pod_writer
from scheduler.core.model import levels, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import well_known
from scheduler.programs.service.replica import node_autoscalers
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.scenarios.scaling.pools import add_nodes, remove_nodes, requests, submit
from tests.support import custom_resources, invariants, live, scenarios
from tests.support.cluster_nodes import ZONE
from tests.support.scenarios import count_running, last_event, message

pytestmark = pytest.mark.regression


@pytest.fixture
def run(tmp_path, monkeypatch):
    def run(play, nodes="", node_autoscaler="karpenter", **settings):
        scenarios.run(tmp_path, monkeypatch, play, nodes, node_autoscaler=node_autoscaler, **settings)

    return run


def state(cluster, name):
    return invariants.records(cluster)[name][:2]


def test_at_zero_every_spelling_of_a_possible_level_requests_nodes(run):
    possible = "zone", ZONE, "network-node-layer-3", "topology.k8s.aws/network-node-layer-3", "nvlink-domain"
    possible += "gpu.clique", "block", "gke-nodepool", "node"

    async def play(cluster):
        for number, level in enumerate(possible):
            submit(cluster, f"g{number}", 2, 4, required_level=level)
        submit(cluster, "typo", 2, required_level="zoen")
        await asyncio.sleep(40)
        for number, level in enumerate(possible):
            assert len(requests(cluster, f"g{number}")) == 2, level
            assert state(cluster, f"gang-g{number}") == ("Waiting", "WaitsForNodes")
        assert not requests(cluster, "typo") and state(cluster, "gang-typo") == ("Rejected", "NoSuchLevel")

    run(play, node_autoscaler="auto")


def test_level_labels_decide_which_levels_may_come(run):
    async def play(cluster):
        submit(cluster, "listed", 2, required_level="row")
        submit(cluster, "replaced", 2, required_level="zone")
        await asyncio.sleep(40)
        assert len(requests(cluster, "listed")) == 2 and not requests(cluster, "replaced")

    run(play, level_labels="example.com/row")


def test_a_gang_requests_one_zone_and_follows_the_nodes_that_come(run):
    async def play(cluster):
        add_nodes(cluster, "a0", "b0", "c0", gpus=0)
        cluster.submit(gang("train", "job", 4, level="zone"))
        await asyncio.sleep(40)
        assert requests(cluster, "train") == [f"{ZONE}=a"] * 4
        assert state(cluster, "job-train") == ("Waiting", "WaitsForNodes")
        add_nodes(cluster, "c1")
        await asyncio.sleep(20)
        add_nodes(cluster, "b1", "b2", "b3")
        await asyncio.sleep(20)
        assert requests(cluster, "train") == [f"{ZONE}=a"] * 4, "more nodes may be starting"
        await asyncio.sleep(60)
        assert requests(cluster, "train") == [f"{ZONE}=b"] * 4
        assert not [event["message"] for event in cluster.of("events") if event["type"] == "Warning"]
        add_nodes(cluster, "c2", "c3", "c4")
        await asyncio.sleep(10)
        assert sorted(scenarios.nodes_of(cluster, "train")) == ["c1", "c2", "c3", "c4"], "a hint does not bind"
        cluster.remove("c4")
        remove_nodes(cluster, "b3")
        await asyncio.sleep(140)
        assert requests(cluster, "train") == [f"{ZONE}=c"]

    run(play)


def test_hints_express_each_kind_of_constraint(run):
    spot = {"weight": 5, "preference": {"matchExpressions": [{"key": "spot", "operator": "Exists"}]}}
    prefers = {"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [spot]}}}
    a, b, host = f"{ZONE}=a", f"{ZONE}=b", levels.HOSTNAME

    async def play(cluster):
        add_nodes(cluster, "a0", gpus=0)
        add_nodes(cluster, "b1", labels={names.RACK: "r1"})
        submit(cluster, "free", 2)
        submit(cluster, "rack", 2, required_level="rack")
        submit(cluster, "layer", 2, required_level="network-node-layer-3")
        submit(cluster, "selects", 2, spec={"nodeSelector": {ZONE: "a"}}, required_level="zone")
        submit(cluster, "prefers", 2, spec=prefers, required_level="zone")
        submit(cluster, "segments", 4, segment_size="2", segment_level="zone")
        submit(cluster, "nodes", 2, 4, spread_level="node", spread_max_pods="1")
        submit(cluster, "zones", 3, 1, spread_level="zone", spread_max_pods="1")
        await asyncio.sleep(40)
        assert requests(cluster, "free") == [""] * 2
        assert requests(cluster, "rack") == [f"{b}, {names.RACK}=r1 or {b}"] * 2
        assert requests(cluster, "layer") == [b] * 2
        assert requests(cluster, "selects") == [a] * 2
        assert requests(cluster, "prefers") == [f"{b}, the label spot or {b}"] * 2
        assert [weight for weight, _ in pods.read(cluster.pods("prefers")[0]).nodes.preferred] == [5]
        assert requests(cluster, "segments") == [b] * 4
        assert requests(cluster, "nodes") == [f"{host} not in (b1)", f"{host}=b1"]
        assert requests(cluster, "zones") == [f"{ZONE} not in (a, b)", a, b]

    run(play)


def test_pods_for_one_node_avoid_partly_used_nodes_and_those_behind_them_request_nodes_too(run):
    async def play(cluster):
        add_nodes(cluster, "a1", "a2")
        for node in ("a1", "a2"):
            cluster.bind_foreign(f"on-{node}", node, 4)
        submit(cluster, "pair", 2, 4, required_level="node")
        await asyncio.sleep(5)
        submit(cluster, "behind", 2)
        await asyncio.sleep(40)
        assert requests(cluster, "pair") == [f"{levels.HOSTNAME} not in (a1, a2)"] * 2
        assert state(cluster, "gang-behind") == ("Waiting", "BehindInQueue") and len(requests(cluster, "behind")) == 2

    run(play, queue="fifo")


def test_pods_request_nodes_although_their_hints_are_denied(run, monkeypatch):
    async def deny(*_):
        raise errors.ApiError(403, "Forbidden", "denied by a policy")

    async def play(cluster):
        add_nodes(cluster, "a0", gpus=0)
        submit(cluster, "train", 2, required_level="zone")
        await asyncio.sleep(40)
        assert requests(cluster, "train") == [""] * 2

    monkeypatch.setattr(pod_writer.PodWriter, "set_hints", deny)
    run(play)


def test_a_stalled_gang_lets_empty_nodes_go_and_then_tries_another_zone(run):
    async def play(cluster):
        add_nodes(cluster, "a0", "b0", gpus=0)
        cluster.submit(gang("train", "job", 4, level="zone"))
        await asyncio.sleep(700)
        assert state(cluster, "job-train") == ("Waiting", "ScaleUpStalled")
        assert len(requests(cluster, "train")) == 4, "the request costs nothing yet"
        add_nodes(cluster, "a1", "a2", "a3")
        await asyncio.sleep(550)
        assert state(cluster, "job-train") == ("Waiting", "WaitsForNodes") and len(requests(cluster, "train")) == 4
        await asyncio.sleep(100)
        assert not requests(cluster, "train")
        assert "remove 3 empty nodes: check the limits" in last_event(cluster, "train", "ScaleUpStalled")
        remove_nodes(cluster, "a1", "a2", "a3")
        await asyncio.sleep(1000)
        assert not requests(cluster, "train") and state(cluster, "job-train") == ("Waiting", "ScaleUpStalled")
        await asyncio.sleep(250)
        assert requests(cluster, "train") == [f"{ZONE}=b"] * 4

    run(play)


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "auto"])
def test_a_pause_ends_when_other_pods_free_the_rest_of_the_limit(run, autoscaler):
    async def play(cluster):
        add_nodes(cluster, "a1")
        cluster.bind_foreign("other", "a1", 8)
        cluster.submit(gang("train", "job", 3))
        await asyncio.sleep(40)
        add_nodes(cluster, "a2", "a3")
        await asyncio.sleep(660)
        assert not requests(cluster, "train") and "2 empty nodes" in message(cluster, "job-train")
        remove_nodes(cluster, "a2", "a3")
        await asyncio.sleep(60)
        assert not requests(cluster, "train")
        cluster.delete("pods", "other", 0)
        await asyncio.sleep(60)
        assert len(requests(cluster, "train")) == 3 and "stalled" not in message(cluster, "job-train")

    run(play, node_autoscaler=autoscaler)


def test_a_gang_requests_no_nodes_that_its_quota_would_leave_idle(run):
    async def play(cluster):
        cluster.submit(gang("first", "job", 1, tenant="a"))
        await asyncio.sleep(5)
        cluster.submit(gang("second", "job", 2, tenant="a"))
        await asyncio.sleep(40)
        assert not requests(cluster, "second") and "its tenant's quota" in message(cluster, "job-second")
        cluster.end("first")
        await asyncio.sleep(40)
        assert len(requests(cluster, "second")) == 2 and "quota" not in message(cluster, "job-second")

    run(play, fleet(1), tenants=True)


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
def test_the_status_warns_at_once_that_cluster_autoscaler_ignores_required_topology(run, autoscaler):
    async def play(cluster):
        add_nodes(cluster, "a1", "a2", "b1")
        cluster.bind_foreign("other", "a1", 8)
        await asyncio.sleep(5)
        submit(cluster, "scattered", 2, required_level="zone")
        submit(cluster, "large", 3, required_level="zone")
        submit(cluster, "anywhere", 4)
        await asyncio.sleep(10)
        warned = ["does not see" in message(cluster, f"gang-{name}") for name in ("scattered", "large", "anywhere")]
        assert warned == [autoscaler == "cluster-autoscaler"] * 2 + [False]

    run(play, node_autoscaler=autoscaler)


def test_a_job_that_is_too_large_for_a_fixed_pool_gets_its_remedy_beside_an_autoscaler(run):
    async def play(cluster):
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(700)
        assert state(cluster, "job-train")[1] == "ScaleUpStalled" and names.MIN_MEMBER in message(cluster, "job-train")

    run(play, fleet(1))


def test_a_gang_is_rejected_until_an_autoscaler_is_detected(run):
    async def play(cluster):
        cluster.submit(gang("train", "job", 2))
        await asyncio.sleep(700)
        assert state(cluster, "job-train") == ("Rejected", "GangLargerThanCluster") and requests(cluster, "train")
        status = {"metadata": {"name": node_autoscalers.STATUS}}
        await cluster.home.api.create(paths.of("v1", "configmaps", "kube-system"), status)
        await cluster.restart()
        await asyncio.sleep(5)
        assert message(cluster, "job-train").startswith("waiting for cluster-autoscaler to add nodes")
        await custom_resources.install(cluster.home, "karpenter.sh/v1", "NodePool", "Cluster")
        await cluster.restart()
        await asyncio.sleep(5)
        assert message(cluster, "job-train").startswith("waiting for karpenter to add nodes")

    run(play, fleet(1), "auto")


@pytest.mark.parametrize(("autoscaler", "driver"), [("karpenter", "true"), ("auto", None)])
def test_gangs_are_protected_from_consolidation_but_not_from_preemption(run, autoscaler, driver):
    async def play(cluster):
        def protection(name):
            assert count_running(cluster, name)
            return [pods.read(pod).annotations.get(well_known.DO_NOT_DISRUPT) for pod in cluster.pods(name)]

        cluster.submit(gang("train", "bare", 2, 1, driver=True))
        cluster.submit(gang("single", "job", 1, 1))
        submit(cluster, "timed", 2, 1, annotations={well_known.DO_NOT_DISRUPT: "30m"})
        submit(cluster, "safe", 2, 1, annotations={well_known.SAFE_TO_EVICT: "true"})
        await asyncio.sleep(20)
        assert protection("train") == ["true", "true", driver]
        assert (protection("single"), protection("timed"), protection("safe")) == ([None], ["30m"] * 2, [None] * 2)
        staying = {pod.labels["gang"] for pod in map(pods.read, cluster.pods()) if disruption_budgets.asks_to_stay(pod)}
        assert staying == {"timed"}

    run(play, fleet(1), autoscaler)


def test_a_replacement_requests_a_node_that_it_can_take_without_a_restart(run):
    async def play(cluster):
        def make(name):
            spread = {"spread_level": "node", "spread_max_pods": "1"}
            pod = live.on_plugin(live.pod(name, "train", 2, **spread), 4)
            pod["metadata"] |= {"labels": {"gang": "train"}, "ownerReferences": [owner]}
            cluster.create("pods", pod)

        add_nodes(cluster, "c0", gpus=0)
        owner = cluster.controller("v1", "ConfigMap", "train")
        add_nodes(cluster, "a1", "a2")
        make("w-0")
        make("w-1")
        await asyncio.sleep(10)
        lost = next(name for name in ("w-0", "w-1") if scenarios.node_of(cluster, name) == "a2")
        remove_nodes(cluster, "a2")
        cluster.delete("pods", lost, 0)
        make("w-2")
        await asyncio.sleep(45)
        assert requests(cluster, "train") == [f"{levels.HOSTNAME} not in (a1)"]
        add_nodes(cluster, "c3")
        await asyncio.sleep(10)
        assert sorted(scenarios.nodes_of(cluster, "train")) == ["a1", "c3"]

    run(play)
