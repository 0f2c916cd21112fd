"""A team that is limited to 8 GPUs submits three pods of 8 while Muster is down, on every supported version."""

from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.live import audit, sites, teams
from tests.support.operator_manifests import template
from tests.testbed import clusters
from tests.testbed.controllers import webhooks
from tests.testbed.fleet import presets

pytestmark = pytest.mark.floor

FLEET = presets.Fleet("limits", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN)
TENANTS = paths.of(names.API_VERSION, "tenants")
REPAIR_S = 180


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    """The chart's default: the admission policy gates jobs where it is served."""
    policy = ("-f", str(sites.DEPLOY / "job-policy.yaml")) if set_up_cluster.kubernetes.minor >= 36 else ()
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start(())
        if policy:
            made.home.kubectl("apply", *policy)
        yield made
        if policy:
            made.home.kubectl("delete", *policy)
        print(audit.replayed(made.audit))


def workload(kind: str, name: str) -> dict:
    policy = "Always" if kind == "Deployment" else "Never"
    pod = template(8, restartPolicy=policy, terminationGracePeriodSeconds=1) | {"metadata": {"labels": {"app": name}}}
    if kind == "Pod":
        return pod | {"apiVersion": "v1", "kind": kind, "metadata": pod["metadata"] | {"name": name}}
    version, spec = (
        ("batch/v1", {"backoffLimit": 0})
        if kind == "Job"
        else ("apps/v1", {"selector": {"matchLabels": {"app": name}}})
    )
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec | {"template": pod}}


async def bound(team: teams.Team) -> dict[str, str]:
    own = (pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName"))
    return {pod["metadata"]["labels"]["app"]: pod["metadata"]["uid"] for pod in own}


@pytest.mark.parametrize("kind", ["Pod", "Job", "Deployment"])
async def test_the_limit_and_the_other_quota_hold_again(team: teams.Team, kind: str) -> None:
    is_gated = team.site.home.kubernetes.minor >= 36 and kind != "Deployment"

    async def has_started(count: int) -> bool:
        return len(await team.pods()) >= count and len(await bound(team)) == (0 if is_gated else min(count, 2))

    async def is_repaired() -> bool:
        ungated = [pod for pod in await team.pods() if teams.alive(pod) and not pod["spec"].get("schedulingGates")]
        return len(ungated) == len(await bound(team)) == len(await bound(owner)) == 1

    async with teams.Team.open(team.site, team.api) as owner:
        for name, quota in ((team.name, {"nominal": 8, "borrowingLimit": 0}), (owner.name, {"nominal": 8})):
            tenant = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}}
            await team.api.create(TENANTS, tenant | {"spec": {"quotas": [quota]}})
        try:
            team.site.stop_muster()
            try:
                for count, name in enumerate(("pod-1", "pod-2", "pod-3"), 1):
                    await team.apply(workload(kind, name))
                    await team.until(lambda count=count: has_started(count))
                before = await bound(team)
            finally:
                team.site.start_muster()
            probe = workload("Deployment", "probe")["spec"]["template"]
            probe["metadata"] = {
                "name": "probe",
                "namespace": owner.name,
                "annotations": {names.WORKLOAD_TYPE: "service"},
            }
            await webhooks.answer(team.api, {"apiVersion": "v1", "kind": "Pod"} | probe, ("spec", "schedulingGates"))
            await owner.apply(workload("Job", "own"))
            await team.until(is_repaired, REPAIR_S)
            assert is_gated or await bound(team) == {"pod-1": before["pod-1"]}
            jobs = await team.list("batch/v1", "jobs")
            assert not any(job["status"].get("failed") for job in jobs)
        finally:
            team.kubectl("delete", "deployments", "--all")
            team.kubectl("delete", "tenants.muster.dev", team.name, owner.name)
