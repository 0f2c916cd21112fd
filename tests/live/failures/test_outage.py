"""The recommended installation through an outage: jobs wait, services start, and one command is the emergency exit."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import errors, paths
from scheduler.core.model import names
from scheduler.kubectl import cli
from scheduler.programs.installation import connections
from tests.live import audit, sites, teams, work
from tests.support import live
from tests.testbed import clusters
from tests.testbed.controllers import webhooks
from tests.testbed.fleet import presets

FLEET = presets.Fleet("outage", ((presets.Rack("hgx-h100", 4),),), presets.DEVICE_PLUGIN)
WEBHOOK = paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=sites.NAME)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    if set_up_cluster.kubernetes.minor < 36:
        pytest.skip("MutatingAdmissionPolicy v1 came with 1.36")
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        made.home.kubectl("apply", "-f", str(sites.DEPLOY / "job-policy.yaml"))
        yield made
        made.home.kubectl("delete", "-f", str(sites.DEPLOY / "job-policy.yaml"))
        print(audit.replayed(made.audit))


def job(name: str, pods: int, **metadata: object) -> dict:
    [made] = sites.manifest("examples/first-gang-device-plugin.yaml")
    made["metadata"] = {"name": name, **metadata}
    made["spec"] |= {"parallelism": pods, "completions": pods}
    made["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": 8}}
    return made


def deployment(name: str) -> dict:
    spec = job(name, 1)["spec"]["template"]["spec"] | {"restartPolicy": "Always"}
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": spec},
    }
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


async def pods_are(team: teams.Team, name: str, *wanted: str) -> None:
    async def ask() -> bool:
        own = (
            pod["spec"] for pod in await team.pods() if teams.alive(pod) and pod["metadata"]["name"].startswith(name)
        )
        seen = (
            "bound" if spec.get("nodeName") else "gated" if spec.get("schedulingGates") else "pending" for spec in own
        )
        return tuple(sorted(seen)) == wanted

    await team.until(ask)


async def test_the_leader_notices_a_webhook_that_fails_and_still_starts_jobs_whole(team: teams.Team) -> None:
    async def probe_gives(value: int) -> None:
        async def ask() -> bool:
            await asyncio.sleep(2)
            return [each.value for each in team.site.metrics() if each.name == "muster_webhook_up"] == [value]

        await team.until(ask, 100)

    await probe_gives(1)
    hooks = (await team.api.get(WEBHOOK))["webhooks"]
    untrusted = [hook | {"clientConfig": {"url": hook["clientConfig"]["url"]}} for hook in hooks]
    await team.api.patch(WEBHOOK, {"webhooks": untrusted})
    try:
        await probe_gives(0)
        await team.apply(job("over", 5), job("fits", 2))
        await pods_are(team, "fits", "bound", "bound")
        await pods_are(team, "over", *["gated"] * 5)
    finally:
        await team.api.patch(WEBHOOK, {"webhooks": hooks})


async def test_jobs_wait_and_services_start_until_muster_is_bypassed(team: teams.Team) -> None:
    async def bypass(*options: str) -> None:
        assert await asyncio.to_thread(cli.main, ["bypass", f"--kubeconfig={team.site.home.kubeconfig}", *options]) == 0

    async def is_down() -> bool:
        return not await connections.has_leader(team.api, sites.SPACE)

    await team.apply(job("borrower", 1))
    await pods_are(team, "borrower", "bound")
    team.site.stop_muster()
    spec = {"quotas": [{"nominal": 16}], "namespaces": [team.name]}
    tenant = {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": "other"}, "spec": spec}
    try:
        probe = live.on_plugin(live.pod("probe", gated=False), 1)
        probe["metadata"]["namespace"] = team.name
        await webhooks.answer(team.api, probe, ("spec", "schedulingGates"))
        await team.apply(job("early", 1), deployment("chat"))
        await pods_are(team, "chat", "bound")
        await pods_are(team, "early", "gated")
        await team.until(is_down, 90)
        await bypass()
        await pods_are(team, "early", "bound")
        await team.apply(job("over", 3))
        await pods_are(team, "over", "bound", "pending", "pending")
        await bypass("--undo")
        await team.api.create(paths.of(names.API_VERSION, "tenants"), tenant)
        await team.apply(job("own", 1, labels={names.TENANT: "other"}))
        await pods_are(team, "own", "gated")
    finally:
        team.site.start_muster("--preempt=execute")
    try:
        await pods_are(team, "own", "bound")  # It reclaims from the jobs that started without Muster.
    finally:
        team.kubectl("delete", "tenants.muster.dev/other", "deployment/chat")


@pytest.mark.parametrize("example", ["examples/job.yaml", "small-cluster/speech.yaml"])
async def test_the_recommended_job_lets_its_namespace_go(team: teams.Team, example: str) -> None:
    space, [item] = f"{team.name}-deleted", sites.manifest(example)
    item["metadata"]["namespace"] = space
    item["spec"]["template"]["spec"].pop("priorityClassName", None)
    await team.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": space}})
    await team.api.create(paths.of(work.BATCH, "jobs", space), item)

    async def has_pods() -> bool:
        return len((await team.api.list(paths.of("v1", "pods", space)))[0]) == item["spec"]["parallelism"]

    async def is_gone() -> bool:
        await asyncio.sleep(1)
        return not await errors.ignore_not_found(team.api.get(paths.of("v1", "namespaces", name=space)))

    await team.until(has_pods)
    await team.api.delete(paths.of("v1", "namespaces", name=space))
    await team.until(is_gone, 90)
