"""The commands of the guides work on a device plugin, and print what the pages show. `MUSTER_REWRITE=1` updates them.

The nodes are equal and few, so that the output does not depend on scoring weights.
"""

import asyncio
import functools
import re

import pytest
import yaml

from scheduler.core.model import names
from scheduler.programs.service.replica import usage_records
from tests.scenarios.documents import guide_readers
from tests.scenarios.documents.guide_readers import EXAMPLES
from tests.support import mock_clusters, scenarios

pytestmark = [pytest.mark.slow, pytest.mark.regression]

TENANTS = f"kubectl apply -f {EXAMPLES}/tenants.yaml"


@pytest.fixture
def read(tmp_path, monkeypatch):
    return functools.partial(guide_readers.run, tmp_path, monkeypatch)


def nodes_of_pods(reader):
    return [pod["spec"]["nodeName"] for pod in reader.cluster.pods()]


def test_install(read):
    async def play(reader):
        await reader.follow("Gangs on the device plugin", without=("deploy/images.sh", "helm"))
        assert len(nodes_of_pods(reader)) == 2

    read("install", 1, play)


def test_topology(read):
    async def play(reader):
        await reader.run("kubectl label node node-5 node-6 muster.dev/rack=rack-2")
        await reader.follow("Run a Job in one rack", "See how the GPUs are connected", "Tell Muster about your network")
        assert sorted(nodes_of_pods(reader)) == ["node-1", "node-2", "node-3", "node-4"]
        await reader.follow("Clean up")
        await reader.run("kubectl label node node-1 node-2 node-3 node-4 nvidia.com/gpu.clique=a.1")
        await reader.run("kubectl label node node-5 node-6 nvidia.com/gpu.clique=a.2")
        await reader.run(f"kubectl apply -n ml -f {EXAMPLES}/segments.yaml")
        first, second, third, fourth = (node in ("node-5", "node-6") for node in nodes_of_pods(reader))
        assert first == second and third == fourth

    read("topology", 6, play)


def test_kueue(read):
    async def play(reader):
        await reader.install_kueue()
        await reader.follow("Send a Job through a queue")
        assert len(nodes_of_pods(reader)) == 2
        await reader.follow("Let an autoscaler add nodes", "Clean up")

    read("kueue", 2, play)


def test_teams(read):
    async def play(reader):
        await reader.follow("Give each team a quota", "Assign workloads to a tenant")
        await reader.run(f"kubectl apply -n ml -f {EXAMPLES}/experiment.yaml")
        assert [item["spec"]["tenant"] for item in reader.cluster.of(mock_clusters.RECORDS)] == ["biology"]
        [member] = re.findall(r"^    apiVersion:.*?\n$", reader.page.read_text(), re.M | re.S)
        reader.cluster.create("tenants.muster.dev", yaml.safe_load(member))
        await reader.follow("Clean up")
        assert not reader.cluster.of("tenants.muster.dev")

    read("teams", 4, play)


def test_the_example_of_teams_replaces_nothing_in_the_playground():
    example, playground = (
        {item["metadata"]["name"] for item in guide_readers.objects(file)}
        for file in (f"{EXAMPLES}/tenants.yaml", "deploy/scheduler/small-cluster/teams.yaml")
    )
    assert example.isdisjoint(playground)


def test_tuning(read):
    async def play(reader):
        for name in ("scoring-policy", "placement-costs"):
            await reader.run(f"kubectl apply -f {EXAMPLES}/{name}.yaml")
        policies = reader.cluster.of("scoringpolicies.muster.dev")
        assert len(policies) == 2 and all(each["status"]["accepted"] == each["spec"] for each in policies)

    read("tuning", 4, play)


def test_reservations_and_time_limits(read):
    async def play(reader):
        for index, node in enumerate(scenarios.nodes(reader.cluster)):
            labels = {"muster.dev/block": "block-1", "muster.dev/rack": f"rack-{index // 4 + 1}"}
            reader.cluster.patch("nodes", node, {"metadata": {"labels": labels}})
        await reader.run(TENANTS)
        await reader.run(f"kubectl apply -f {EXAMPLES}/reservations.yaml")
        await reader.run(f"kubectl apply -n ml -f {EXAMPLES}/experiment.yaml")  # it tolerates the nodes' taint
        await reader.follow("Schedule a maintenance window", without=("kubectl wait",))
        assert [len(item["status"]["nodes"]) for item in reader.cluster.of("reservations.muster.dev")] == [4, 8]
        await reader.run(f"kubectl delete -n ml -f {EXAMPLES}/experiment.yaml")
        await reader.follow("Limit a Job", "Set limits for the cluster or a team")
        assert len(nodes_of_pods(reader)) == 1
        await reader.follow("What happens at the hard limit")
        assert not scenarios.running_pods(reader.cluster)
        await reader.follow("Clean up")

    read("reservations", 8, play)


def test_inference(read):
    async def play(reader):
        await reader.follow("Run a service")
        assert len(set(nodes_of_pods(reader))) == 2
        await reader.follow("Clean up")

    read("inference", 3, play)


def test_interactive_pod(read):
    async def play(reader):
        await reader.follow("Interactive pod", without=("kubectl wait", "kubectl exec"))
        await asyncio.sleep(7.9 * 3600)
        assert len(scenarios.running_pods(reader.cluster)) == 1
        await asyncio.sleep(0.2 * 3600)
        assert not scenarios.running_pods(reader.cluster)

    read("../training", 1, play)


def test_usage(read):
    async def play(reader):
        account = {"metadata": {"name": usage_records.NAME}}
        await reader.cluster.home.api.create("/api/v1/namespaces/muster-system/configmaps", account)
        await reader.run(f"kubectl apply -n ml -f {EXAMPLES}/experiment.yaml")
        await asyncio.sleep(1800 - guide_readers.SETTLE_S)
        await reader.follow("See where the GPU-hours went")

    read("../reference/usage", 4, play)


def test_gpu_failures(read):
    async def play(reader):
        await reader.follow("Before you begin")
        faulty, healthy = nodes_of_pods(reader)
        reader.cluster.advertise(faulty, 7)
        await asyncio.sleep(60)
        await reader.follow("What happens after an XID", "Replace the pod automatically")
        await asyncio.sleep(60)
        assert nodes_of_pods(reader) == [healthy]
        await reader.run(TENANTS)
        await reader.follow("Find idle and hung gangs", "Clean up")

    read("gpu-failures", 4, play)


def test_researchers(read):
    async def play(reader):
        [other] = guide_readers.objects(f"{EXAMPLES}/time-limits.yaml")
        other["metadata"] = {"name": "other", "annotations": {names.EXPECTED_S: "1800"}}
        await reader.submit(other)
        await reader.follow("Before you begin", "Submit a job", "See why it waits")
        await reader.run("kubectl delete job other")
        assert len(nodes_of_pods(reader)) == 2
        await reader.follow("Clean up")

    read("researchers", 2, play, looks_ahead=True)
