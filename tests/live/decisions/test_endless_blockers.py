"""Jobs that wait behind Deployments, with the real controllers, a device plugin and default settings."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, queues, sites, teams, work
from tests.testbed import clusters
from tests.testbed.fleet import presets

FLEET = presets.Fleet("endless", ((presets.Rack("hgx-h100", 3), presets.Rack("hgx-h100", 5)),), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=offer")  # The owner would otherwise reclaim from the service.
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def guest(site: sites.Site, api: client.Client) -> AsyncIterator[teams.Team]:
    async with teams.Team.open(site, api) as opened:
        yield opened
        await api.delete(opened.path("apps/v1", "deployments"), propagation="Background")


@pytest.fixture
async def owner(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team whose nominal quota is the whole cluster."""
    path = paths.of(names.API_VERSION, "tenants")
    tenant = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": team.name}}
    await team.api.create(path, tenant | {"spec": {"quotas": [{"nominal": 64}]}})

    async def is_in_force() -> bool:
        return "used" in (await team.api.get(f"{path}/{team.name}")).get("status", {})

    await team.until(is_in_force)
    yield team
    await team.api.delete(f"{path}/{team.name}")


def template(name: str, gpus: int, **spec: object) -> JsonDict:
    container = {"name": "main", "image": "pause", "resources": {"limits": {queues.GPU: gpus}}}
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}


def deployment(name: str, replicas: int, **spec: object) -> JsonDict:
    pods = template(name, 1, **spec)
    pods["metadata"]["annotations"] = {names.POOL: name}
    wanted = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pods}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": wanted}


def job(name: str, pods: int, notes: JsonDict | None = None, **spec: object) -> JsonDict:
    made = work.job(name, pods, annotations=notes or {})
    made["spec"]["template"] = template(name, 8, restartPolicy="Never", **spec)
    return made


async def status_names(team: teams.Team, gang: str, *words: str, within_s: float = teams.WAIT_S) -> None:
    async def ask() -> bool:
        message = (await team.placement(gang) or {}).get("status", {}).get("message", "")
        return all(word in message for word in words)

    await team.until(ask, within_s)


async def test_an_owners_gpus_are_lent_while_a_service_blocks_it(owner: teams.Team, guest: teams.Team) -> None:
    await guest.apply(deployment("chat", 1))
    await guest.bound(1)
    await owner.apply(job("train", 8))
    await status_names(owner, "job-train", "of another tenant", "--preempt execute")
    await guest.apply(job("more", 1))
    await guest.bound(2)

    await guest.delete("apps/v1", "deployments", "chat")
    await guest.bound(1)

    async def chat_is_gone() -> bool:
        offer = (await owner.placement("job-train"))["status"].get("offer") or {}
        return len(offer.get("gangs", ())) == 1

    await owner.until(chat_is_gone)
    await guest.apply(job("late", 2))
    await status_names(guest, "job-late", "are reserved for a workload of another tenant, which is waiting")
    await guest.delete(work.BATCH, "jobs", "more")
    await owner.bound(8)


async def test_a_service_scales_up_beside_a_starving_job(team: teams.Team, guest: teams.Team) -> None:
    first = await team.api.get(paths.of("v1", "nodes", "", next(FLEET.members()).name))
    rack = {work.RACK: first["metadata"]["labels"][work.RACK]}
    await guest.apply(deployment("embed", 3, nodeSelector=rack), deployment("chat", 3, nodeSelector=rack))
    assert len({pod["spec"]["nodeName"] for pod in (await guest.bound(6)).values()}) == 2
    await team.apply(job("train", 2, {names.EXPECTED_S: "1"}, nodeSelector=rack))
    await status_names(team, "job-train", "workloads of another tenant", "stop or move these", within_s=120)
    await guest.apply(deployment("chat", 12, nodeSelector=rack))
    await guest.bound(15)
    await guest.api.delete(guest.path("apps/v1", "deployments"), propagation="Background")
    await team.bound(2)
