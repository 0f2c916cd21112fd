"""A hard time limit with the real controllers of Kueue, JobSet and Job, in a cluster that has a Tenant of another team."""

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.live import teams, work
from tests.testbed.controllers import kueue, manifests

TENANTS = paths.of(names.API_VERSION, "tenants")


async def test_a_jobset_behind_kueue_needs_no_tenant_and_fails_at_its_limit(
    team: teams.Team,
) -> None:
    async def limit(duration: str) -> None:
        patch = {"metadata": {"annotations": {names.TIME_LIMIT: duration}}}
        await team.api.patch(team.path(work.JOBSET, "jobsets", "train"), patch)

    quota: dict[str, str | int] = {"cpu": 64, "memory": "64Gi", "muster.dev/gpu": 16}
    queue = [kueue.flavor(team.name), kueue.cluster_queue_of(team.name, quota, "muster-placement")]
    await manifests.apply(team.api, [*queue, kueue.local_queue(team.name, "main", team.name)])
    other = {"metadata": {"name": f"{team.name}-other"}, "spec": {"quotas": [{"nominal": 8}]}}
    await team.api.create(TENANTS, {"apiVersion": names.API_VERSION, "kind": "Tenant", **other})
    try:
        workers = work.job_spec(2) | {"backoffLimit": 0}
        await team.apply(work.jobset("train", {"workers": workers}, queue="main", failurePolicy={"maxRestarts": 3}))
        await team.planned("jobset-train", 2)

        await limit("1s")
        await team.event_note("JobSet/train", "GangEvicted", "time limit")

        async def quota_is_free() -> bool:
            status = (await team.api.get(paths.of(kueue.VERSION, "clusterqueues", "", team.name)))["status"]
            return status["admittedWorkloads"] == 0 and not any(map(teams.alive, await team.pods()))

        await team.until(quota_is_free)
        status = (await team.get(work.JOBSET, "jobsets", "train"))["status"]
        assert status["terminalState"] == "Failed"
        assert [each["reason"] for each in status["conditions"] if each["type"] == "Failed"] == ["TimeLimitExceeded"]
    finally:
        await team.api.delete(f"{TENANTS}/{team.name}-other")
