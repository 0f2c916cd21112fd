"""`schedulerName: muster` on a real control plane, with the chart's RBAC permissions and webhooks, and no kube-scheduler."""

from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.inputs.objects.volumes import SELECTED_NODE
from tests.live import audit, doomed, sites, teams, work
from tests.support import live, volumes
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import create, presets

CLAIMS = presets.Fleet("claims", ((presets.Rack("hgx-h100", 3),),))
PLUGIN = presets.Fleet("plugin", ((presets.Rack("hgx-h100", 5),),), presets.DEVICE_PLUGIN)
BINDS = ("--bind-pods",)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, CLAIMS) as made:
        made.start((), *BINDS)
        made.home.parts.stop("kube-scheduler")
        yield made
        made.schedule()
        print(audit.replayed(made.audit))


def job(name: str, pods: int, plugin_gpus: int = 0, resource: str = "nvidia.com/gpu") -> JsonDict:
    made = work.job(name, pods)
    template = made["spec"]["template"]
    template["spec"]["schedulerName"] = names.SCHEDULER
    if plugin_gpus:
        del live.on_plugin(template, plugin_gpus, resource)["spec"]["containers"][0]["resources"]["claims"]
    return made


@pytest.mark.floor
async def test_muster_binds_claims_volumes_and_plugin_pods_and_survives_a_kill(team: teams.Team) -> None:
    await create.create(team.api, PLUGIN, team.site.home.kubernetes.minor)
    await team.apply(job("claims", 3))

    async def forbidden() -> bool:
        return any('"pods/binding"' in event["message"] for event in await team.list("v1", "events"))

    await team.until(forbidden)
    async with doomed.may_bind(team):
        for rank, pod in enumerate(await team.planned("job-claims", 3)):
            metadata = pod["metadata"]
            assert pod["spec"].keys().isdisjoint({"affinity", "schedulingGates"})
            assert names.DECISION not in metadata["annotations"], "the webhook was called"
            assert (metadata["labels"][names.GANG], metadata["annotations"][names.PLANNED_RANK]) == (
                "job-claims",
                str(rank),
            )
            [claim] = await team.claims_of(metadata["name"])
            assert [user["uid"] for user in claim["status"]["reservedFor"]] == [metadata["uid"]]
        await team.empty()
        await with_converted_resource_and_new_volume(team)
        await team.empty()
        await with_killed_leader(team)


async def with_converted_resource_and_new_volume(team: teams.Team) -> None:
    storage = volumes.storage(
        "StorageClass", team.name, provisioner=volumes.EBS, volumeBindingMode="WaitForFirstConsumer"
    )
    await manifests.apply(team.api, [storage])
    disk = {"accessModes": volumes.MODES, "storageClassName": team.name}
    made = job("disk", 1, 8, f"deviceclass.resource.kubernetes.io/{live.GPU_CLASS}")
    made["spec"]["template"]["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    claim, _ = await team.apply(
        volumes.storage("PersistentVolumeClaim", "data", spec=disk | {"resources": {"requests": volumes.SIZE}}), made
    )

    async def selected() -> str:
        item = await team.get("v1", "persistentvolumeclaims", "data")
        return str(item["metadata"].get("annotations", {}).get(SELECTED_NODE, ""))

    node = await team.until(selected)
    [pod] = await team.pods()
    assert pod["spec"]["resourceClaims"] and pod["spec"].keys().isdisjoint({"nodeName", "schedulingGates"})
    disk |= {"capacity": volumes.SIZE, "csi": {"driver": volumes.EBS, "volumeHandle": "data"}}
    disk["claimRef"] = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
    await manifests.apply(team.api, [volumes.storage("PersistentVolume", team.name, spec=disk)])
    assert [pod["spec"]["nodeName"] for pod in (await team.bound(1)).values()] == [node]


async def with_killed_leader(team: teams.Team) -> None:
    """The gang has more pods than Muster binds at once, so the kill leaves it bound in part."""
    doom = doomed.Doom(team, "pod-released", BINDS)
    doom.start()
    await team.apply(job("plugin", 40, 1))
    await doom.died()
    assert 0 < sum("nodeName" in pod["spec"] for pod in await team.pods()) < 40
    planned = {pod["name"]: pod["node"] for pod in (await team.placement("job-plugin"))["spec"]["plan"]["pods"]}
    doomed.run(team.site, BINDS)
    assert {name: pod["spec"]["nodeName"] for name, pod in (await team.bound(40)).items()} == planned
    await team.phase("job-plugin", "Running")
