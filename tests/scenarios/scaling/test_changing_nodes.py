"""What gangs do while nodes are requested, start, turn out to have another GPU model, or are deleted."""

import asyncio

import pytest

from scheduler.core.model import names, plugin_resources
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import well_known
from tests.scenarios.device_plugin.plugin_clusters import gang
from tests.scenarios.differential import cases, job_controllers
from tests.scenarios.scaling.pools import add_nodes, requests, submit
from tests.support import scenarios
from tests.support.scenarios import count_running, message

pytestmark = pytest.mark.regression

TYPE, TENANTS = plugin_resources.INSTANCE_TYPE, "tenants.muster.dev"
H100, A100 = "NVIDIA-H100-80GB-HBM3", "NVIDIA-A100-SXM4-80GB"
BOUGHT = {well_known.KARPENTER_POOL: "gpus"}


@pytest.fixture
def run(tmp_path, monkeypatch):
    def run(play, nodes="", node_autoscaler="karpenter", **settings):
        scenarios.run(tmp_path, monkeypatch, play, nodes, node_autoscaler=node_autoscaler, **settings)

    return run


def of_model(product, labels=BOUGHT):
    return {TYPE: product.split("-")[1].lower(), "nvidia.com/gpu.product": product} | labels


def tenant(cluster, *quotas, name="default"):
    cluster.create(TENANTS, {"metadata": {"name": name}, "spec": {"namespaces": ["default"], "quotas": list(quotas)}})


def condition(cluster):
    conditions = cluster.store.get(TENANTS, "", "default")["status"]["conditions"]
    return next(each["reason"] for each in conditions if each["type"] == "Active")


@pytest.mark.parametrize(("left_s", "at_once"), [(None, True), (3600, True), (20, False)])
def test_a_gang_pauses_only_for_gpus_that_may_become_free(run, left_s, at_once):
    async def play(cluster):
        submit(cluster, "first", 1, **({"expected_seconds": str(100 + left_s)} if left_s else {}))
        await asyncio.sleep(3)
        assert requests(cluster, "first"), "there is no node"
        add_nodes(cluster, "a1")
        await asyncio.sleep(100)
        submit(cluster, "second", 1)
        await asyncio.sleep(3)
        assert bool(requests(cluster, "second")) == at_once
        await asyncio.sleep(30)
        assert requests(cluster, "second")

    run(play)


def test_a_quota_for_one_model_gets_nodes_of_that_model_from_zero(run):
    async def play(cluster):
        tenant(cluster, {"gpuModel": "h100", "nominal": 16, "borrowingLimit": 0})
        await asyncio.sleep(10)
        for name in "abc":
            submit(cluster, name, 1, spec={"nodeSelector": BOUGHT})
            await asyncio.sleep(3)
        assert [len(requests(cluster, name)) for name in "abc"] == [1, 1, 0] and condition(cluster) == "Ready"
        add_nodes(cluster, "a1", "a2", labels=of_model(A100))
        await asyncio.sleep(70)
        assert [requests(cluster, name) for name in "abc"] == [[f"{TYPE} not in (a100)"]] * 2 + [[]]
        add_nodes(cluster, "a3", "a4", labels=of_model(H100))
        await asyncio.sleep(10)
        assert sorted(scenarios.nodes_of(cluster, "a") + scenarios.nodes_of(cluster, "b")) == ["a3", "a4"]
        assert not requests(cluster, "c")

    run(play)


def test_requests_from_zero_count_against_the_model_that_they_select(run):
    async def play(cluster):
        tenant(cluster, *({"gpuModel": model, "nominal": 8, "borrowingLimit": 0} for model in ("h100", "a100")))
        await asyncio.sleep(10)
        types = {"h1": "p5.48xlarge", "h2": "p5.48xlarge", "unlisted": "p5e.48xlarge", "a1": "p4de.24xlarge"}
        for name, kind in types.items():
            submit(cluster, name, 1, spec={"nodeSelector": {TYPE: kind}})
            await asyncio.sleep(3)
        assert [name for name in types if requests(cluster, name)] == ["h1", "a1"]

    run(play)


def test_a_used_up_quota_for_the_selected_model_gets_no_nodes_for_that_of_an_absent_one(run):
    async def play(cluster):
        tenant(cluster, *({"gpuModel": model, "nominal": 8, "borrowingLimit": 0} for model in ("h100", "a100")))
        add_nodes(cluster, "a1", labels=of_model(A100))
        await asyncio.sleep(10)
        for name in "runs", "selects":
            submit(cluster, name, 1, spec={"nodeSelector": {TYPE: "a100"}})
            await asyncio.sleep(3)
        submit(cluster, "any", 1)
        await asyncio.sleep(40)
        assert not requests(cluster, "selects") and requests(cluster, "any") == [f"{TYPE} not in (a100)"]

    run(play)


@pytest.mark.parametrize(("autoscaler", "reason"), [("karpenter", "PercentOfPresentNodes"), ("none", "Ready")])
def test_a_limit_in_percent_is_reported(run, autoscaler, reason):
    async def play(cluster):
        tenant(cluster, {"nominal": "50%", "borrowingLimit": 0})
        await asyncio.sleep(20)
        assert condition(cluster) == reason

    run(play, node_autoscaler=autoscaler)


@pytest.mark.parametrize(("labels", "starts"), [(BOUGHT, True), ({}, False)], ids=["bought", "fixed"])
def test_a_gang_takes_the_mix_of_models_that_was_bought_for_it(run, labels, starts):
    async def play(cluster):
        add_nodes(cluster, "a0", gpus=0, labels=BOUGHT)
        add_nodes(cluster, "a1", "a2", "a3", labels=of_model(H100, labels))
        await asyncio.sleep(5)
        for name, size in ("long", 2), ("train", 3):
            workload = cases.Workload(name, (size,), annotations={names.EXPECTED_S: "14400"})
            job_controllers.Submission(cluster, workload, gated=True).step(0, 0)
            await asyncio.sleep(60)
        add_nodes(cluster, "a4", "a5", labels=of_model(A100, labels))
        await asyncio.sleep(20)
        assert count_running(cluster, "train") == 3 * starts

    run(play)


def test_the_limit_of_a_fixed_pool_outlasts_changes_in_a_pool_of_another_model(run):
    async def play(cluster):
        async def owner(name, wait_s):
            submit(cluster, name, 1, spec={"nodeSelector": {TYPE: "a100"}})
            await asyncio.sleep(wait_s)

        tenant(cluster, {"nominal": 16})
        tenant(cluster, {"nominal": 0}, name="other")
        add_nodes(cluster, "a1", "a2", labels=of_model(A100, {}))
        await asyncio.sleep(10)
        for name in "ab":
            cluster.submit(gang(name, "bare", 1, tenant="other"))
        await asyncio.sleep(10)
        await owner("first", 200)
        add_nodes(cluster, "b1", labels=of_model(H100))
        await asyncio.sleep(150)
        assert count_running(cluster, "first")
        add_nodes(cluster, "b2", labels=of_model("NVIDIA-L40S"))
        await owner("second", 20)
        assert count_running(cluster, "second")

    run(play)


def test_a_starting_node_needs_no_repair_and_postpones_the_reclaim(run):
    async def play(cluster):
        tenant(cluster, {"nominal": 8})
        tenant(cluster, {"nominal": 0}, name="other")
        add_nodes(cluster, "a1")
        await asyncio.sleep(700)
        cluster.submit(gang("loan", "job", 1, tenant="other"))
        await asyncio.sleep(60)
        cluster.submit(gang("owner", "job", 1))
        await asyncio.sleep(200)
        add_nodes(cluster, "a2")
        cluster.ready("a2", False)
        await asyncio.sleep(20)
        assert "repair" not in message(cluster, "job-owner") + scenarios.further(cluster, "job-owner")
        await asyncio.sleep(330)
        assert count_running(cluster, "loan")
        cluster.ready("a2", True)
        await asyncio.sleep(10)
        assert scenarios.nodes_of(cluster, "owner") == ["a2"] and scenarios.nodes_of(cluster, "loan") == ["a1"]

    run(play)


@pytest.mark.parametrize("autoscaler", ["karpenter", "none"])
def test_the_pods_of_a_deleted_node_lose_only_the_protection_that_muster_has_added(run, autoscaler):
    async def play(cluster):
        def protected():
            every = map(pods.read, cluster.pods())
            return sorted(
                (pod.labels["gang"], pod.node) for pod in every if well_known.DO_NOT_DISRUPT in pod.annotations
            )

        add_nodes(cluster, "a1", "a2")
        spread = {"spread_level": "node", "spread_max_pods": "1"}
        submit(cluster, "ours", 2, 4, **spread)
        submit(cluster, "own", 2, 4, annotations={well_known.DO_NOT_DISRUPT: "true"}, **spread)
        await asyncio.sleep(60)
        cluster.patch("nodes", "a1", {"metadata": {"finalizers": ["karpenter.sh/termination"]}})
        cluster.patch("nodes", "a1", {"spec": {"taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]}})
        await asyncio.sleep(20)
        assert len(protected()) == 4
        cluster.delete("nodes", "a1")
        await asyncio.sleep(2)
        assert protected() == [("ours", "a2"), ("own", "a1"), ("own", "a2")]
        await cluster.restart()
        await asyncio.sleep(60)
        assert len(protected()) == 3
        assert sum(names.ADDED_DO_NOT_DISRUPT in pod["metadata"]["annotations"] for pod in cluster.pods()) == 1

    run(play, node_autoscaler=autoscaler)
