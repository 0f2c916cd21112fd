"""A workload that may not survive an eviction stays within its quota, although a controller recreates its pods (S21)."""

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobs
from tests.controller.kueue import kueue_model
from tests.scenarios.differential import cases, service_controllers
from tests.scenarios.preemption.team_sites import run

pytestmark = [pytest.mark.regression, pytest.mark.slow]

JOBS = "jobs.batch"
FAIL = {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}
DEADLINE = {"activeDeadlineSeconds": 150}
SPECS = {
    "work queue": ({"completions": None, "completionMode": "NonIndexed"}, "set the Job's completions"),
    "FailJob": ({"podFailurePolicy": {"rules": [FAIL]}}, "before its FailJob rule"),
    "deadline": (DEADLINE, f"replace that deadline with the annotation {names.TIME_LIMIT}"),
}
every_spec = pytest.mark.parametrize(("spec", "remedy"), SPECS.values(), ids=SPECS)


async def submit(teams, spec, **more):
    """Create the Job `risky` of tenant `a`, with two pods of 4 GPUs, and change its spec before it has pods."""
    labels = {names.TENANT: "a"} | more.pop("labels", {})
    job = teams.site.add_job(cases.Workload("risky", (2,), 4, labels=labels, run_s=86_400, **more))
    job.stopped = True
    job.step(teams.site.now, 0)
    teams.cluster.patch(JOBS, "risky", {"spec": spec})
    job.stopped = False
    await teams.lost(10)
    return job


def said(teams, reason):
    return " ".join(teams.site.events(reason))


@every_spec
def test_it_waits_beside_idle_gpus_that_an_ordinary_job_borrows(spec, remedy):
    async def play(teams):
        await teams.task("first", "a")
        await submit(teams, spec)
        await teams.job("ordinary", "a", 1, retries=0, ignores_disruptions=False)
        assert teams.running("risky", "ordinary") == [0, 1]
        assert "it does not borrow" in said(teams, "GangWaiting") and remedy in said(teams, "GangWaiting")
        await teams.cluster.restart()
        assert not await teams.lost(20) and teams.running("risky") == [0]
        teams.cluster.delete("pods", "first")
        assert await teams.lost(30) == {"first"} and teams.running("risky", "ordinary") == [2, 1]
        assert remedy in said(teams, "EvictionsCount")

    run(play, 3, a=8, b=16)


@pytest.mark.parametrize("new_leader", [False, True])
@every_spec
def test_in_a_full_cluster_a_reclaim_takes_the_ordinary_job_that_came_first(spec, remedy, new_leader):
    async def play(teams):
        await teams.job("ordinary", "a", 1)
        await submit(teams, spec)
        assert teams.running("risky", "ordinary") == [2, 1]
        if new_leader:
            await teams.cluster.restart()
        await teams.job("owner", "b", 1)
        assert await teams.lost(40) == {"ordinary"} and teams.running("risky", "owner") == [2, 1]

    run(play, 2, a=8, b=8)


@every_spec
def test_it_can_choose_to_borrow_and_is_then_promised_no_restart(spec, remedy):
    async def play(teams):
        await teams.task("first", "a")
        await submit(teams, spec, annotations={names.MAY_BORROW: "true"})
        assert teams.running("risky") == [2]
        await teams.job("owner", "b", 1)
        assert await teams.lost(30) == {"risky"}
        assert "it may fail or lose work, because" in said(teams, "GangEvicted")
        assert "recreate" not in said(teams, "GangEvicted").replace("recreates no pod", "")

    run(play, 2, a=8, b=8)


def test_it_borrows_with_a_warning_if_no_quota_could_hold_it():
    async def play(teams):
        await submit(teams, DEADLINE)
        assert teams.running("risky") == [2] and SPECS["deadline"][1] in said(teams, "BorrowingWithoutRestart")

    run(play, 1, a=4, b=4)


def test_a_notebook_of_kubeflow_waits_while_another_statefulset_borrows():
    async def play(teams):
        await teams.task("first", "a")
        for name, labels in (("notebook", {"notebook-name": "lab"}), ("server", {})):
            more = {"strategy": service_controllers.STATEFUL, "spec": {"restartPolicy": "Always"}}
            await teams.site.serve(name, 1, 8, labels=labels | {names.TENANT: "a"}, **more)
        assert [len(teams.site.services[name].ready()) for name in ("notebook", "server")] == [0, 1]

    run(play, 3, a=8, b=16)


@pytest.mark.parametrize("new_leader", [False, True])
def test_behind_kueue_a_deadline_stops_so_that_job_borrows_and_one_with_a_failure_rule_does_not(new_leader):
    async def play(kueue):
        for name, gpus in (("a", 8), ("b", 16)):
            spec = {"quotas": [{"nominal": gpus}], "namespaces": ["default"]}
            kueue.cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await kueue.submit("first", 1, labels={names.TENANT: "a"}, annotations={names.MAY_BORROW: "false"})
        for name, spec in (("fails", SPECS["FailJob"][0]), ("limited", DEADLINE)):
            await kueue.submit(name, 1, wait_s=0, labels={names.TENANT: "a"})
            kueue.cluster.patch(JOBS, name, {"spec": spec})
            await kueue.wait(14)
        assert [len(kueue.jobs[name].running()) for name in ("fails", "limited")] == [0, 1]
        if new_leader:
            await kueue.cluster.restart()
        owner = kueue.site.add_job(cases.Workload("owner", (2,), labels={names.TENANT: "b"}))
        await kueue.wait(60)
        assert (len(owner.running()), kueue.reasons["limited"]) == (2, ["Preempted"])
        assert kueue.jobs["limited"].jobs[0].suspended, "its deadline does not run"
        assert not kueue.admitted_s["fails"]

    kueue_model.run(play, "aaa", quota=48)


@pytest.mark.parametrize(("retries", "end", "pods"), [(0, "Failed", 0), (1, "", 2)])
def test_the_job_of_a_flow_that_prefect_submits_again_does_not_run_again_itself(retries, end, pods):
    async def play(teams):
        job = await submit(teams, {}, retries=retries, labels={jobs.PREFECT_FLOW_RUN: "1"})
        await teams.job("urgent", "a", 1, priority=1000, run_s=20)
        await teams.site.wait(80)
        assert (job.end, len(job.running())) == (end, pods)

    run(play, 1, a=8)


@pytest.mark.parametrize("key", ["argocd.argoproj.io/hook", "argocd.argoproj.io/tracking-id", "helm.sh/hook"])
def test_a_job_that_argo_cd_awaits_is_evicted_without_a_suspension_and_loses_no_retry(key):
    async def play(teams):
        job = await submit(teams, {}, retries=0, annotations={key: "any"})
        await teams.job("owner", "b", 1, run_s=20)
        assert await teams.lost(80) >= {"risky"}
        assert (len(job.running()), job.jobs[0].failures) == (2, [])
        assert not teams.cluster.get(JOBS, "risky").get("status", {}).get("conditions")

    run(play, 1, a=0, b=8)
