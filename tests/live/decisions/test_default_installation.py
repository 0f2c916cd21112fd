"""The chart without any values keeps its promises on a real control plane, with two nodes of eight GPUs."""

from collections import Counter
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names, quantities
from tests.live import audit, chart_sites, sites, teams, work
from tests.testbed import fixtures
from tests.testbed.fleet import presets
from tests.testbed.machine import ports

FLEET = presets.Fleet("gpu", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN)
QUOTA = 8


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        made = chart_sites.ChartSite(home, FLEET, *ports.free(2))
        made.start(())
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def two_teams(site: sites.Site, api: client.Client) -> AsyncIterator[tuple[teams.Team, teams.Team]]:
    """Two namespaces, each of which is a Tenant with half of the cluster."""
    async with teams.Team.open(site, api) as first, teams.Team.open(site, api) as second:
        for team in (first, second):
            item = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": team.name}}
            await api.create(tenant_path(), item | {"spec": {"quotas": [{"nominal": QUOTA}]}})
            await settles(team, {}, used=0)
        yield first, second
        for team in (first, second):
            await api.delete(tenant_path(team.name))


def tenant_path(name: str = "") -> str:
    return paths.of(names.API_VERSION, "tenants", "", name)


def job(name: str, gpus: int, memory_mib: int = 1024, **pod_spec: str) -> JsonDict:
    made = work.job(name, 1)
    spec = made["spec"]["template"]["spec"]
    del spec["resourceClaims"]
    spec["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": str(gpus), "memory": f"{memory_mib}Mi"}}
    spec |= pod_spec
    return made


async def settles(team: teams.Team, jobs: dict[str, int], **status: int) -> None:
    """Wait until a team has so many bound pods by the first word of their names, and its Tenant has a status."""

    async def ask() -> bool:
        pods = (pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName"))
        shown = ((await team.api.get(tenant_path(team.name))).get("status") or {}) if status else {}
        running = Counter(pod["metadata"]["name"].partition("-")[0] for pod in pods)
        return running == jobs and status.items() <= shown.items()

    await team.until(ask)


async def test_a_team_gets_its_lent_gpus_back(two_teams: tuple[teams.Team, teams.Team]) -> None:
    borrower, owner = two_teams
    await borrower.apply(job("sweep-1", 8), job("sweep-2", 8))
    await settles(borrower, {"sweep": 2}, borrowed=8)
    await owner.apply(job("train", 8))
    await settles(owner, {"train": 1})
    await settles(borrower, {"sweep": 1}, borrowed=0)


async def test_a_priority_class_preempts(team: teams.Team) -> None:
    team.kubectl("create", "priorityclass", "urgent", "--value=1000")
    await team.apply(job("low-1", 8), job("low-2", 8))
    await settles(team, {"low": 2})
    await team.apply(job("high", 8, priorityClassName="urgent"))
    await settles(team, {"low": 1, "high": 1})


async def test_memory_requests_do_not_keep_a_team_out_of_its_quota(two_teams: tuple[teams.Team, teams.Team]) -> None:
    hungry, owner = two_teams
    node_mib = quantities.parse_as_mib((await hungry.nodes())[0]["status"]["allocatable"]["memory"])
    await hungry.apply(*(job(f"align-{number}", 1, node_mib * 95 // 100) for number in range(2)))
    await settles(hungry, {"align": 2}, used=16, blocked=14)
    await owner.apply(job("train", 8, node_mib // 2))
    await settles(owner, {"train": 1})
    await settles(hungry, {"align": 1}, used=8, borrowed=0)
