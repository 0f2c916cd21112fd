"""A user who has only the role `edit` of one namespace cannot get around the administrator's settings."""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Iterator
from dataclasses import replace

import pytest

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from scheduler.record import journals, ledger, logs
from tests.live import audit, jobset_policies, sites, teams, work
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import presets
from tests.testbed.parts import kubeconfig

HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}
PROTECTED = {"volcano.sh/cooldown-time": "1000h", names.PREEMPTIBLE: "false", "karpenter.sh/do-not-disrupt": "true"}
GATES = [{"name": names.GATE}, {"name": "example.com/other"}]


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    fleet = presets.Fleet("e2e", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN)
    with sites.temporary(set_up_cluster, fleet) as made:
        made.start((), "--preempt=execute", "--max-grace-s=1")
        yield made
        print(audit.replayed(made.audit))
        for folder in made.audit.iterdir():
            assert not [each for term in journals.terms(folder) for each in ledger.check(logs.open_log(folder, term))]


@pytest.fixture
async def user(team: teams.Team) -> AsyncIterator[teams.Team]:
    """The namespace of `team`, through the account of one of its users."""
    home = team.site.home
    team.kubectl("create", "rolebinding", "edit", "--clusterrole=edit", f"--serviceaccount={team.name}:default")
    token = team.kubectl("create", "token", "default").strip()
    path = kubeconfig.write(home.folder / f"{team.name}.kubeconfig", home.server, home.authority.ca, token)
    async with await client.Client.connect(path) as api:
        yield replace(team, api=api)


@contextlib.asynccontextmanager
async def document(team: teams.Team, kind: str, **spec: object) -> AsyncIterator[None]:
    """Have a Tenant or a Reservation with the team's name in force."""
    path = paths.of(names.API_VERSION, f"{kind.lower()}s")
    await team.api.create(
        path, {"apiVersion": names.API_VERSION, "kind": kind, "metadata": {"name": team.name}, "spec": spec}
    )

    async def accepted() -> bool:
        return "status" in await team.api.get(f"{path}/{team.name}")

    try:
        await team.until(accepted)
        yield
    finally:
        await team.api.delete(f"{path}/{team.name}")


def pod(name: str, gpus: int = 8, **spec: object) -> JsonDict:
    container = {"name": "main", "image": "none", "resources": {"limits": {"nvidia.com/gpu": gpus}}}
    whole = {"containers": [container], "terminationGracePeriodSeconds": 1, **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": whole}


def job(name: str, pods: int, notes: JsonDict | None = None, **spec: object) -> JsonDict:
    made = work.job(name, pods, notes=notes)
    made["spec"] |= jobset_policies.SURVIVES
    made["spec"]["template"]["spec"] = pod(name, restartPolicy="Never", **spec)["spec"]
    return made


async def is_refused(request: Awaitable[object]) -> bool:
    try:
        await request
    except errors.ApiError as error:
        if "would bypass Muster's queue" not in error.message:
            raise
        return True
    return False


async def refused(who: teams.Team) -> set[str]:
    """Return the names of the requests that are refused in a dry run."""
    created = {
        "nodeName": pod("new", nodeName="any"),
        "schedulerName": pod("new", schedulerName="volcano"),
        "nodeName without GPUs": pod("new", 0, nodeName="any"),
        "plain": pod("new"),
        "copied plan": pod("new") | {"metadata": {"name": "new", "annotations": {names.PLANNED_RANK: "0"}}},
    }
    changed = {
        "gate": {"spec": {"schedulingGates": None}},
        "plan": {"metadata": {"annotations": {names.PLANNED_RANK: "0"}}},
        "another gate": {"spec": {"schedulingGates": GATES[:1]}},
        "another annotation": {"metadata": {"annotations": {"note": "x"}}},
    }
    api, path = who.api, who.path("v1", "pods")
    found = {name for name, item in created.items() if await is_refused(api.create(path, item, dryRun="All"))}
    return found | {
        name for name, patch in changed.items() if await is_refused(api.patch(f"{path}/waits", patch, dryRun="All"))
    }


async def test_the_queue_cannot_be_bypassed_while_there_is_something_to_enforce(
    team: teams.Team, user: teams.Team
) -> None:
    async def are_refused(*wanted: str) -> None:
        async def ask() -> bool:
            return await refused(user) == set(wanted)

        await team.until(ask)

    bypasses = "nodeName", "schedulerName", "gate", "plan"
    await user.create([pod("waits", schedulingGates=GATES)])
    await are_refused()
    async with document(team, "Tenant", quotas=[{"nominal": 8, "borrowingLimit": 0}]):
        await are_refused(*bypasses)
        assert not await refused(team)
        await user.apply(job("pinned", 1, nodeName="any"))
        await team.event_note("Job/pinned", "FailedCreate", "spec.nodeName would bypass")
        await user.delete(work.BATCH, "jobs", "pinned")
        team.site.stop_muster()
        try:
            await are_refused()
            await manifests.apply(team.api, sites.manifest("planned-rank.yaml"))
            await are_refused("plan", "copied plan")
            await manifests.apply(team.api, sites.manifest("queue-policy.yaml"))
            await are_refused(*bypasses, "copied plan")
            assert not await refused(team)
        finally:
            team.site.home.kubectl("delete", "--ignore-not-found", "-f", str(sites.DEPLOY / "planned-rank.yaml"))
            team.site.start_muster("--preempt=execute", "--max-grace-s=1")
        try:
            template = {"metadata": {"labels": {"app": "agent"}}, "spec": pod("agent", 1)["spec"]}
            spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": template}
            await user.apply(
                {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}, "spec": spec}
            )
            rule = {"apiGroups": [names.GROUP], "resources": [names.PLURAL], "verbs": ["bypass"]}
            await team.apply(
                {
                    "apiVersion": "rbac.authorization.k8s.io/v1",
                    "kind": "Role",
                    "metadata": {"name": "ci"},
                    "rules": [rule],
                }
            )
            team.kubectl("create", "rolebinding", "ci", "--role=ci", f"--serviceaccount={team.name}:default")
            await are_refused()
            await user.delete("v1", "pods", "waits")
            await team.bound(2)
        finally:
            team.kubectl("delete", "daemonsets", "--all")
            team.site.home.kubectl("delete", "-f", str(sites.DEPLOY / "queue-policy.yaml"))


async def test_no_protection_outlasts_a_quota_or_a_maintenance_window(team: teams.Team, user: teams.Team) -> None:
    await manifests.apply(team.api, [HIGH])
    async with teams.Team.open(team.site, team.api) as owner, document(owner, "Tenant", quotas=[{"nominal": 16}]):
        stays = job("stays", 2, PROTECTED, priorityClassName="high", terminationGracePeriodSeconds=10**6)
        stays["metadata"]["labels"] = {names.TENANT: "invented"}
        budget = {"metadata": {"name": "all"}, "spec": {"selector": {}, "minAvailable": 100}}
        await user.apply(stays, {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", **budget})
        await team.bound(2)
        assert (await team.placement("job-stays"))["spec"]["tenant"] == team.name
        await owner.apply(job("train", 1))
        await owner.bound(1)
        await team.event_note("Job/stays", "GangEvicted", "for a workload of another tenant")
    await team.bound(2, within_s=90)
    async with document(
        team, "Reservation", maintenance=True, domains=["cluster"], start=timestamps.timestamp(), duration="1h"
    ):
        team.kubectl("wait", f"reservations.muster.dev/{team.name}", "--for=condition=Ready", "--timeout=90s")


async def test_a_cron_job_goes_on_after_its_job_reached_the_time_limit(team: teams.Team, user: teams.Team) -> None:
    async def has_failed() -> bool:
        conditions = (
            each for item in await user.list(work.BATCH, "jobs") for each in item["status"].get("conditions", ())
        )
        return any((each["type"], each["reason"]) == ("Failed", "TimeLimitExceeded") for each in conditions)

    async def has_next() -> bool:
        return len(await user.list(work.BATCH, "jobs")) > 1

    async with document(team, "Tenant", timeLimit="3s"):
        template = {"spec": job("nightly", 1, PROTECTED | {names.TIME_LIMIT: "1000h"})["spec"]}
        spec = {"schedule": "@every 10s", "concurrencyPolicy": "Forbid", "jobTemplate": template}
        await user.apply({"apiVersion": work.BATCH, "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": spec})
        try:
            await team.until(has_failed, 60)
            await team.until(has_next, 60)
        finally:
            await user.delete(work.BATCH, "cronjobs", "nightly")
