"""On a real control plane, a team's memory requests do not keep another team out of its quota."""

import sys
from collections import Counter
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents.kinds import tenants
from scheduler.core.model import names, quantities
from tests.deploy.installation_on_nodes import manuals
from tests.live import audit, sites, teams, work
from tests.testbed import clusters
from tests.testbed.fleet import presets

assert tenants.KIND.resource is not None
PATH = tenants.KIND.resource.path
FLEET = presets.Fleet("gpu", ((presets.Rack("hgx-h100", 4),),), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start(())
        made.home.kubectl("delete", "deviceclasses", "--all")
        yield made
        print(audit.replayed(made.audit))


def job(name: str, tenant: str, gpus: int, memory_mib: int) -> JsonDict:
    made = work.job(name, 1, labels={names.TENANT: tenant})
    spec = made["spec"]["template"]["spec"]
    del spec["resourceClaims"]
    spec["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": str(gpus), "memory": f"{memory_mib}Mi"}}
    return made


async def test_an_owner_gets_its_quota_beside_jobs_with_twice_their_share_of_memory(team: teams.Team) -> None:
    share_mib = quantities.parse_as_mib((await team.nodes())[0]["status"]["allocatable"]["memory"]) // 8
    hungry, owner = f"{team.name}-genomics", f"{team.name}-vision"

    async def settles(jobs: dict[str, int], **status: int) -> None:
        async def ask() -> bool:
            pods = (pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName"))
            shown = (await team.api.get(PATH(hungry))).get("status") or {}
            running = Counter(pod["metadata"]["name"].partition("-")[0] for pod in pods)
            return running == jobs and status.items() <= shown.items()

        await team.until(ask)

    for name in (hungry, owner):
        spec = {"quotas": [{"nominal": 16}], "namespaces": [team.name]}
        item = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}
        await team.api.create(PATH(), item)
    try:
        await settles({}, used=0)
        await team.apply(*(job(f"align-{number}", hungry, 1, share_mib * 195 // 100) for number in range(16)))
        await settles({"align": 16}, used=32, blocked=16, borrowed=16)
        site = team.site
        command = f"{sys.executable} -m scheduler.kubectl.cli explain job/align-0 -n {team.name}"
        command += f" --server https://127.0.0.1:{site.webhook_port} --ca {site.home.authority.ca}"
        assert "its pod counts as 2 GPUs in the quota" in " ".join(manuals.run(command, site.home).split())

        await team.apply(*(job(f"train-{number}", owner, 8, 6 * share_mib) for number in range(2)))
        await settles({"align": 8, "train": 2}, used=16, blocked=8, borrowed=0)
    finally:
        for name in (hungry, owner):
            await team.api.delete(PATH(name))
