"""Pods that restart for ever are a service, whatever their owner is."""

import pytest

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import services
from tests.scenarios.differential import sites
from tests.scenarios.preemption import pod_owners
from tests.support import scenarios
from tests.support.operator_manifests import template, worker_group


@pytest.mark.parametrize(
    ("kind", "policy", "notes", "serves"),
    [
        ("NodeSet", "Always", {}, True),
        ("NodeSet", "OnFailure", {}, False),
        ("NodeSet", "Never", {names.WORKLOAD_TYPE: "service"}, True),
        ("NodeSet", "Always", {names.EXPECTED_S: "60"}, False),
        ("StatefulSet", "Always", {names.EXPECTED_S: "60"}, True),
        ("StatefulSet", "Always", {names.WORKLOAD_TYPE: "job"}, False),
        ("PyTorchJob", "Always", {}, False),
        ("Job", "Never", {names.WORKLOAD_TYPE: "service"}, True),
        ("DaemonSet", "Always", {}, False),
        ("", "Always", {}, False),
    ],
)
def test_what_counts_as_a_service(kind, policy, notes, serves):
    owners = [{"apiVersion": "x/v1", "kind": kind, "name": "o", "uid": "u", "controller": True}] if kind else []
    metadata = {"name": "p", "annotations": notes, "ownerReferences": owners}
    assert services.is_serving_pod(pods.read({"metadata": metadata, "spec": {"restartPolicy": policy}})) is serves


async def create(site, kind, replicas):
    if kind != "NodeSet":
        return await pod_owners.ray_cluster(site, worker_group("w", replicas, 1, minReplicas=1), of=kind)
    owner = pod_owners.Owner(site)
    made = await pod_owners.custom(site, "example.com/v1", kind, {"metadata": {"name": "slurm"}})
    for index in range(replicas):
        owner.add(f"w{index}", template(1, restartPolicy="Always"), {}, made)
    return owner


@pytest.mark.parametrize(("kind", "nodes"), [("RayService", 2), ("NodeSet", 2), ("RayJob", 1)])
def test_one_node_does_not_get_all_pods_of_a_service(kind, nodes):
    async def play(site):
        owner = await create(site, kind, 3)
        await site.wait(10)
        assert len({owner.nodes()[f"w{index}"] for index in range(3)}) == nodes

    sites.run(play, "aaa")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("kind", ["RayService", "NodeSet", "RayJob"])
def test_nodes_are_reserved_only_behind_a_job(kind, restarts):
    async def play(site):
        await create(site, kind, 1)
        await site.wait(5)
        if restarts:
            await site.cluster.restart()
        await site.train("large", 2, 8)
        await site.wait(60)
        notebook = pod_owners.Owner(site)
        notebook.add("notebook", template(1), {})
        await site.wait(5)
        assert bool(notebook.nodes()) == (kind != "RayJob"), scenarios.message(site.cluster, "job-large")

    sites.run(play, "aa", patience_s=10)
