"""Who serves which node, as the API server shows it."""

import pytest

from dra_driver import ownership_observer
from scheduler.core.model import other_owners
from scheduler.programs.installation import node_owners
from tests.programs.installation import clusters_in_use

GPU = "nvidia.com/gpu"


async def others(api, **options):
    nodes = await node_owners.survey(api, **options)
    return {name: [(each.kind, each.name, each.holder) for each in node.others] for name, node in nodes.items()}


async def agrees_with_the_driver(api):
    for name, node in (await node_owners.survey(api, lambda _: True)).items():
        decision = await ownership_observer.observe(api, name)
        assert decision.known and decision.stands_by == bool(node.others), name


@pytest.mark.parametrize(
    ("allocatable", "capacity", "label", "expected"),
    [
        ({GPU: "8"}, None, "true", [("device-plugin", GPU, "")]),
        ({"nvidia.com/mig-3g.40gb": "4", GPU: "0"}, None, "true", [("device-plugin", "nvidia.com/mig-3g.40gb", "")]),
        ({GPU: "0"}, {GPU: "8"}, "true", [("device-plugin", GPU, "")]),
        ({GPU: "0"}, {GPU: "8"}, "false", []),
        ({GPU: "0"}, None, "true", []),
        ({GPU: "0"}, None, "paused-for-driver-upgrade", [("paused", "paused-for-driver-upgrade", "")]),
        ({"nvidia.com/hostdev": "1k"}, None, "true", []),
    ],
)
async def test_a_device_plugin_is_known_by_the_node(api, allocatable, capacity, label, expected):
    await clusters_in_use.node(api, "a", {other_owners.DEPLOY_PLUGIN: label}, allocatable, capacity)
    assert await others(api) == {"a": expected}
    await agrees_with_the_driver(api)


async def test_another_driver_is_known_by_its_slices_and_then_by_its_claims(api):
    for name in "abc":
        await clusters_in_use.node(api, name)
    await clusters_in_use.publish(api, "a", clusters_in_use.NVIDIA)
    await clusters_in_use.claim(api, "beside", "a")
    await clusters_in_use.claim(api, "left", "b", pool="a-pool-of-its-own")
    await clusters_in_use.pod(api, "user", "b", resourceClaims=[{"name": "gpu", "resourceClaimName": "left"}])
    await clusters_in_use.publish(api, "c", "compute-domain.nvidia.com")
    await clusters_in_use.claim(api, "ours", "c", "gpu.muster.dev")
    await clusters_in_use.publish(api, "deleted", clusters_in_use.NVIDIA)
    assert await others(api) == {
        "a": [("driver", clusters_in_use.NVIDIA, "")],
        "b": [("claim", clusters_in_use.NVIDIA, "default/left")],
        "c": [],
    }
    await agrees_with_the_driver(api)


@pytest.mark.parametrize("most", [0, 100])
async def test_pods_of_a_plugin_that_has_gone_count_until_they_finish(api, monkeypatch, most):
    monkeypatch.setattr(node_owners, "MAX_POD_LISTS", most)
    for name in "abc":
        await clusters_in_use.node(api, name, allocatable={GPU: "0"})
    by_claim = {"requestMappings": [{"containerName": "main", "resourceName": GPU, "requestName": "r"}]}
    await clusters_in_use.pod(api, "running", "a", {GPU: "1"})
    await clusters_in_use.pod(api, "done", "b", {GPU: "1"}, {"phase": "Succeeded"})
    await clusters_in_use.pod(api, "none", "b", {GPU: "0"})
    await clusters_in_use.pod(api, "claimed", "c", {GPU: "1"}, {"extendedResourceClaimStatus": by_claim})
    assert await others(api) == {"a": [("pod", GPU, "default/running")], "b": [], "c": []}
    await agrees_with_the_driver(api)


async def test_pods_are_read_only_where_they_can_be_the_sole_evidence(api):
    await clusters_in_use.node(api, "served", allocatable={GPU: "8"})
    await clusters_in_use.node(api, "plain")
    await clusters_in_use.pod(api, "left", "plain", {GPU: "1"})
    asked = []
    api.observe = lambda _method, path, *_: asked.append(path)
    assert (await others(api))["plain"] == [] and "/api/v1/pods" not in asked
    assert (await others(api, suspect=lambda _: True))["plain"] == [("pod", GPU, "default/left")]
    assert asked.count("/api/v1/pods") == 1


async def test_a_node_is_contested_where_muster_offers_gpus_beside_another_owner(api):
    for name, kind, amount in (("both", "gpu", "8"), ("nics", "nic", "8"), ("ours", "gpu", "0")):
        await clusters_in_use.node(api, name, allocatable={GPU: amount})
        await clusters_in_use.publish(api, name, kind=kind)
    await clusters_in_use.node(api, "theirs", allocatable={GPU: "8"})
    assert [node.name for node in (await node_owners.survey(api)).values() if node.contested] == ["both"]
