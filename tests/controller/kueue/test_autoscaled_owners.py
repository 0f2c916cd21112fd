"""Behind Kueue, an owner buys first if its pods may wait in Muster's queue, and otherwise reclaims at once."""

import asyncio

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.inputs.objects import kueue, pods
from tests.support import fake_kueue, live
from tests.support.fake_kueue import home

__all__ = ["home"]  # fixtures


@pytest.mark.parametrize("without_capacity", [None, kueue.RETRY])
async def test_an_owner_gets_its_quota_whatever_the_check_does_without_capacity(
    home: live.Cluster, without_capacity
) -> None:
    await fake_kueue.set_without_capacity(home.api, without_capacity)
    for name, nominal in ("default", 32), ("other", 0):
        spec = {"namespaces": ["default"], "quotas": [{"nominal": nominal}]}
        await home.api.create(paths.of(names.API_VERSION, "tenants"), {"metadata": {"name": name}, "spec": spec})
    await home.start(node_autoscaler="karpenter")
    loan = live.pod("loan", "loan", 1)
    loan["metadata"]["labels"] = {names.TENANT: "other"}
    await home.create(loan)
    await home.bound("loan")
    owner = await fake_kueue.job(home, "owner", 4)
    await fake_kueue.admit(home, "owner", 4)
    await fake_kueue.state(home, "owner", "Ready")
    await fake_kueue.come(home, owner, 4)
    if without_capacity is None:
        await asyncio.sleep(280)
        present = await home.pods()
        assert "deletionTimestamp" not in present.pop("loan")["metadata"]
        assert all(pods.read(pod).unbound for pod in present.values())
    await asyncio.sleep(40)
    assert "loan" not in await home.pods() and "default/job-owner" in fake_kueue.shell(home).machine.placed_gangs
