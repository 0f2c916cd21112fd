"""The real controllers restart, update and resize a service that fills the cluster, while a Job waits for its GPUs."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims, names
from tests.live import audit, doomed, serving, sites, teams, work
from tests.testbed import fixtures
from tests.testbed.fleet import presets

RECREATE = {"strategy": {"type": "Recreate"}}
UPDATES = {
    "recreate": ("Deployment", RECREATE, (4, 4, 2, 8)),
    "rolling": ("Deployment", {}, (4, 4)),
    "no surge": ("Deployment", {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}, (4, 4, 2)),
    "stateful": ("StatefulSet", {}, (4, 4, 2)),
}
"""Kind, strategy, and the number of replicas of each revision. Together they always have all `GPUS`."""

GPUS = 16

pytestmark = pytest.mark.parametrize("scheduler", ["default-scheduler", names.SCHEDULER])


@pytest.fixture(scope="module", params=[presets.DEVICE_PLUGIN, claims.DRIVER])
def site(request: pytest.FixtureRequest, kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        made = sites.of(home, presets.Fleet("served", ((presets.Rack("hgx-h100", 2),),), request.param))
        made.start(("lws",), "--bind-pods")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture(autouse=True)
async def may_bind(team: teams.Team) -> AsyncIterator[None]:
    async with doomed.may_bind(team):
        yield
        team.kubectl("delete", "leaderworkersets,deployments,statefulsets", "--all", "--wait=false")


@pytest.mark.parametrize("update", UPDATES)
async def test_a_service_keeps_its_gpus(team: teams.Team, update: str, scheduler: str) -> None:
    kind, strategy, counts = UPDATES[update]
    for revision, replicas in enumerate(counts):
        service = work.deployment("chat", replicas) | {"kind": kind}
        template = serving.template(team, "chat", GPUS // replicas, revision, schedulerName=scheduler)
        service["spec"] |= strategy | {"template": template}
        await team.apply(service)
        first, *_ = await serving.ready(team, "chat", replicas, revision)
        if revision == 0:
            await serving.queue_job(team)
            await team.delete("v1", "pods", first["metadata"]["name"])
            await serving.ready(team, "chat", replicas)
    await gives_up_its_gpus(team, service)


async def test_a_replica_that_grows_on_another_node_leaves_its_gpus_to_the_next(
    team: teams.Team, scheduler: str
) -> None:
    first, second = sorted(node["metadata"]["name"] for node in await team.nodes())

    async def update(replicas: int, gpus: int, revision: int) -> JsonDict:
        service = work.deployment("chat", replicas) | {"kind": "StatefulSet"}
        service["spec"]["template"] = serving.template(team, "chat", gpus, revision, schedulerName=scheduler)
        await team.apply(service)
        await serving.ready(team, "chat", replicas, revision)
        return service

    team.kubectl("cordon", second)
    try:
        await update(2, 4, 0)
    finally:
        team.kubectl("uncordon", second)
    assert {pod["spec"]["nodeName"] for pod in await team.pods()} == {first}
    await update(4, 4, 0)
    await serving.queue_job(team)
    await gives_up_its_gpus(team, await update(2, 8, 1))


async def test_two_groups_of_a_leader_worker_set_become_one(team: teams.Team, scheduler: str) -> None:
    for revision, groups in enumerate((2, 2, 1)):
        service = work.leader_worker_set("chat", 2, groups)
        template = serving.template(team, "chat", GPUS // groups // 2, revision, schedulerName=scheduler)
        service["spec"]["leaderWorkerTemplate"]["workerTemplate"] = template
        await team.apply(service)
        await serving.ready(team, "chat", 2 * groups, revision)
        if revision == 0:
            await serving.queue_job(team)
    await gives_up_its_gpus(team, service)


async def gives_up_its_gpus(team: teams.Team, service: JsonDict) -> None:
    await serving.ready(team, "train", 0, waiting=1)
    service["spec"]["replicas"] = 0
    await team.apply(service)
    await serving.ready(team, "train", 1)
