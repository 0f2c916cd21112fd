"""kube-scheduler binds no pod whose claim is being deleted, which lasts as long as another pod uses it."""

import asyncio

import pytest

from scheduler.common.apiserver import paths
from tests.support import clocks, live

CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")


def _sharing(name, *gang):
    pod = live.pod(name, *gang)
    pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "shared"}]
    return pod


async def _gated(home):
    await asyncio.sleep(90)
    return {name for name, pod in (await home.pods()).items() if pod["spec"].get("schedulingGates")}


@pytest.mark.parametrize("gang", [False, True])
@pytest.mark.parametrize("used", [False, True])
@clocks.virtual
async def test_pods_wait_until_their_claim_is_made_anew(tmp_path, used, gang):
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        template = await home.api.get(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "eight"))
        claim = {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "spec": template["spec"]["spec"]}
        claim["metadata"] = {"name": "shared", "finalizers": ["example.com/slow"]}
        await home.api.create(CLAIMS, claim)
        if used:
            await home.create(_sharing("old"))
        assert not await _gated(home)
        await home.api.delete(f"{CLAIMS}/shared")
        await asyncio.sleep(1)
        for pod in (_sharing("a", "g", 2), live.pod("b", "g", 2)) if gang else (_sharing("a"),):
            await home.create(pod)
        assert await _gated(home) == set("ab" if gang else "a")
        assert "default/shared, which is being deleted" in str(await home.api.get(paths.of("v1", "events", "default")))
        if used:
            await home.api.delete(paths.of("v1", "pods", "default", "old"))
        await home.api.patch(f"{CLAIMS}/shared", {"metadata": {"finalizers": None}})
        await home.api.create(CLAIMS, claim)
        assert not await _gated(home)
