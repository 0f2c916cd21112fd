"""S22 behind Kueue: a pod of another gang scheduler gives way to a Tenant's limit, and what Muster placed stays."""

import asyncio

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.inputs.objects import kueue
from scheduler.programs.service.loop import limit_updates
from tests.support import fake_kueue, live
from tests.support.fake_kueue import home

__all__ = ["home"]  # fixtures


@pytest.mark.regression
@pytest.mark.usefixtures("virtual_time")
async def test_only_the_pod_of_the_outage_is_evicted(home: live.Cluster) -> None:
    tenant = {"metadata": {"name": "default"}, "spec": {"quotas": [{"nominal": 16, "borrowingLimit": 0}]}}
    await home.api.create(paths.of(names.API_VERSION, "tenants"), tenant)
    await home.manage()
    # Without this ConfigMap, the next leader would take the namespace's label for new.
    await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": "muster-system"}})
    await home.api.create(paths.of("v1", "configmaps", "muster-system"), {"metadata": {"name": "muster-run-times"}})
    await home.start()
    owner, placed = await fake_kueue.job(home, "train", 2), ("train-0", "train-1")
    await fake_kueue.admit(home, "train", 2)
    await fake_kueue.state(home, "train", "Ready")
    await fake_kueue.come(home, owner, 2)
    await home.bound(*placed)
    await asyncio.sleep(10)
    await home.stop()
    await asyncio.sleep(10)
    node = {"metadata": {"name": "plugin"}, "status": {"allocatable": {"nvidia.com/gpu": "8", "pods": "10"}}}
    await home.api.create(paths.of("v1", "nodes"), node)
    pod = live.on_plugin(live.pod("theirs", gated=False), 8)
    pod["spec"] |= {"schedulerName": "volcano", "nodeName": "plugin"}
    pod["metadata"]["labels"] = {f"{kueue.GROUP}/managed": "true"}
    await home.create(pod)
    await home.start()
    await asyncio.sleep(4 * limit_updates.WARNING_S)
    pods = await home.pods()
    assert {name for name, each in pods.items() if "deletionTimestamp" not in each["metadata"]} == set(placed)
