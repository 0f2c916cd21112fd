"""A claim that a user makes, with a config in any JSON."""

import json

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.writer import fenced_client
from scheduler.core.model import names
from tests.live import teams, work
from tests.support import live


async def own_claim(team: teams.Team, **devices) -> str:
    """Create a claim as Python's json module writes it, with spaces; return its path."""
    spec = live.template("own", 1)["spec"]["spec"]
    spec["devices"] |= devices
    claim = {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "own"}, "spec": spec}
    await team.api.request("POST", team.path(paths.RESOURCE, "resourceclaims"), json.dumps(claim).encode())
    return team.path(paths.RESOURCE, "resourceclaims", "own")


def user(name: str):
    return work.pod(name, resourceClaims=[{"name": "devices", "resourceClaimName": "own"}])


@pytest.mark.regression
async def test_a_claim_whose_config_allows_no_write_in_json_gets_devices(team: teams.Team) -> None:
    parameters = {"kind": "GpuConfig", "apiVersion": "gpu.muster.dev/v1alpha1"}
    path = await own_claim(team, config=[{"opaque": {"driver": "gpu.muster.dev", "parameters": parameters}}])
    writer = fenced_client.FencedClient(team.api, 0)
    uid = (await team.api.get(path))["metadata"]["uid"]
    change = {"metadata": {"uid": uid, "annotations": {"note": "kept"}, "finalizers": ["example.com/hold"]}}
    item = await writer.patch_claim(path, change)
    assert item["metadata"]["finalizers"] == ["example.com/hold"]
    item["metadata"]["finalizers"] = []
    await writer.replace_claim(path, item)
    await team.create([user("w")])
    await team.bound(1)
    metadata = (await team.api.get(path))["metadata"]
    assert (metadata["finalizers"], metadata["annotations"]["note"]) == ([names.CLAIM_FINALIZER], "kept")
    await team.api.delete(path)
