"""Work that cannot restart stays within its Tenant's quota, also if Kueue has admitted it before its pods showed that."""

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import fake_kueue, live
from tests.support.fake_kueue import home

__all__ = ["home"]  # fixtures


async def admitted_steps(home: live.Cluster, name: str) -> list[str]:
    """Let Kueue admit two pods of 8 GPUs whose owner would not recreate them."""
    owner = await fake_kueue.training_job(home, name, 1) | {"kind": "Workflow"}
    await fake_kueue.admit(home, name, 1)
    created = []
    for update in (await fake_kueue.state(home, name, "Ready"))["podSetUpdates"]:
        pod = live.pod(f"{name}-{update['name']}-0")
        pod["metadata"] |= {
            "labels": update["labels"],
            "annotations": update["annotations"],
            "ownerReferences": [owner],
        }
        await home.create(pod)
        created.append(pod["metadata"]["name"])
    return created


async def test_an_admitted_task_waits_for_its_tenants_quota_also_under_a_new_leader(home: live.Cluster) -> None:
    async def is_waiting() -> bool:
        placements, _ = await home.api.list(paths.of(names.API_VERSION, names.PLURAL))
        return any("it cannot restart" in each.get("status", {}).get("message", "") for each in placements)

    tenant = {"metadata": {"name": "default"}, "spec": {"quotas": [{"nominal": 16}]}}
    await home.api.create(paths.of(names.API_VERSION, "tenants"), tenant)
    await home.start()
    first = await admitted_steps(home, "first")
    await home.bound(*first)
    second = await admitted_steps(home, "second")
    await home.until(is_waiting)
    await home.stop()
    await home.start()
    await home.until(is_waiting)
    pods = await home.pods()
    assert not any(pods[name]["spec"].get("nodeName") for name in second)
    for name in first:
        await home.api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
    await home.bound(*second)
