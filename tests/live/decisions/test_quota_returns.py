"""On a real control plane, an owner reclaims a node from small jobs, and a raised job preempts."""

import contextlib
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.kubectl import controls
from tests.live import audit, sites, teams
from tests.support.operator_manifests import template
from tests.testbed import clusters
from tests.testbed.fleet import presets

FLEET = presets.Fleet("returns", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN)
TENANTS = paths.of(names.API_VERSION, "tenants")


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        yield made
        print(audit.replayed(made.audit))


@contextlib.asynccontextmanager
async def quotas(team: teams.Team, **nominal: int) -> AsyncIterator[None]:
    for name, gpus in nominal.items():
        spec = {"namespaces": [team.name], "quotas": [{"nominal": gpus}]}
        item = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}
        await team.api.create(TENANTS, item)
        await team.verdict(f"{TENANTS}/{name}")
    try:
        yield
    finally:
        team.kubectl("delete", "tenants", *nominal)


async def submit(team: teams.Team, name: str, tenant: str, gpus: int, phase: str = "Running") -> None:
    pod = template(gpus, restartPolicy="Never", terminationGracePeriodSeconds=1)
    metadata = {"name": name, "labels": {names.TENANT: tenant}}
    job: JsonDict = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": pod}}
    await team.apply(job)
    await team.phase(f"job-{name}", phase)


async def nodes_of_jobs(team: teams.Team) -> dict[str, str]:
    bound = (pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName"))
    return {pod["metadata"]["labels"]["job-name"]: pod["spec"]["nodeName"] for pod in bound}


async def test_an_owner_reclaims_a_node_although_each_runs_a_covered_job(team: teams.Team) -> None:
    async with quotas(team, speech=8, vision=8):
        for name in ("old-a", "short-a", "old-b", "short-b"):
            await submit(team, name, "speech", 4)
        for node in "ab":
            team.kubectl("delete", "job", f"short-{node}", "--cascade=foreground")
            await submit(team, f"new-{node}", "speech", 4)
        before = await nodes_of_jobs(team)
        assert before["old-a"] != before["old-b"]

        await submit(team, "owner", "vision", 8)
        after = await nodes_of_jobs(team)
        assert after.keys() == {"owner", *(name for name, node in before.items() if node != after["owner"])}
        await team.event_note(f"Job/{min(before.keys() - after.keys())}", "GangEvicted", "needs them back")


async def test_a_raised_job_preempts_only_its_own_team(team: teams.Team) -> None:
    async with quotas(team, speech=8, vision=8):
        await submit(team, "own", "vision", 8)
        await submit(team, "other", "speech", 8)
        await submit(team, "raised", "vision", 8, "Waiting")
        await controls.set_priority(team.api, team.name, "job/raised", 1000)
        await team.phase("job-raised", "Running")
        assert (await nodes_of_jobs(team)).keys() == {"raised", "other"}
        await team.event_note("Job/own", "GangEvicted", "higher priority")
