"""An eviction does not mislead the workload's controller: it uses up no restart, and it completes no unfinished Job."""

import asyncio

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.core.model import names
from tests.scenarios.differential import group_controllers, sites
from tests.scenarios.differential.node_pools import name_of

pytestmark = pytest.mark.slow

LEADER = "chat-0"
BUDGET = errors.ApiError(429, "TooManyRequests", "no", details={"causes": [{"reason": "DisruptionBudget"}]})
DENIED = errors.ApiError(403, "Forbidden", "a webhook denied the request")


def watch_removals(site, monkeypatch, hinder):
    """Return the workers that Muster removes beside a live leader. `hinder` runs before each removal of the leader."""
    request, counted = client.Client.request, []

    async def watched(self, method, path, *more, **named):
        name = path.partition("/pods/")[2].removesuffix("/eviction")
        if name.startswith(LEADER) and (method == "DELETE" or path.endswith("/eviction")):
            leader = site.cluster.get("pods", LEADER)
            if name == LEADER:
                await hinder(method)
            elif leader and leader["spec"].get("nodeName") and "deletionTimestamp" not in leader["metadata"]:
                counted.append(name)
        return await request(self, method, path, *more, **named)

    monkeypatch.setattr(client.Client, "request", watched)
    return counted


async def serve(site, startup, **group):
    chat = site.services["chat"] = await group_controllers.create(site.cluster, startup, 1, 3, 8)
    site.cluster.patch(group_controllers.SETS, "chat", {"spec": {"leaderWorkerTemplate": group}})
    await site.wait(30)
    assert len(chat.updated()) == 3
    return chat


@pytest.mark.parametrize(
    ("startup", "obstacle"),
    [
        pytest.param("LeaderCreated", "slow", marks=pytest.mark.regression),
        ("LeaderReady", "slow"),
        ("LeaderCreated", "budget"),
        ("LeaderCreated", "takeover"),
        ("LeaderReady", "takeover"),
    ],
)
def test_a_preemption_removes_no_worker_before_its_leader(monkeypatch, startup, obstacle):
    async def play(site):
        is_blocked = obstacle == "takeover"

        async def hinder(method):
            await asyncio.sleep(1)
            if is_blocked:
                raise DENIED
            if obstacle == "budget" and method != "DELETE":
                raise BUDGET

        await serve(site, startup, maxGroupRestarts=0)
        counted = watch_removals(site, monkeypatch, hinder)
        urgent = await site.train("urgent", 3, 8, priority=1000)
        if is_blocked:
            assert not urgent.running()
            await site.cluster.restart()
            is_blocked = False
        await site.wait(90)
        assert urgent.running() and not counted

    sites.run(play, "aaa", preempt="execute")


@pytest.mark.parametrize(
    ("group", "leader_stays"),
    [
        ({}, True),
        ({"maxGroupRestarts": 0}, False),
        ({"restartBackoff": {}}, False),
        ({"maxGroupRestarts": 0, "restartPolicy": "None"}, True),
    ],
)
def test_a_leader_goes_with_an_evicted_worker_only_if_its_controller_would_count_a_restart(group, leader_stays):
    async def play(site):
        await serve(site, "LeaderReady", **group)
        before = {name_of(pod): pod["metadata"]["uid"] for pod in site.cluster.pods("chat")}
        mark = {"type": names.EVICTED, "status": "True", "reason": "PreemptedByPriority"}
        mark |= {"message": f"{names.EVICTED_BY}the gang of this pod is evicted"}
        await site.cluster.home.stop()
        site.cluster.patch("pods", f"{LEADER}-1", {"status": {"conditions": [mark]}}, "status")
        await site.cluster.home.start(**site.cluster.settings)
        await site.wait(90)
        left = {pod["metadata"]["uid"] for pod in site.cluster.pods("chat")}
        assert {name for name, uid in before.items() if uid in left} == ({LEADER} if leader_stays else set())

    sites.run(play, "aaa")


@pytest.mark.parametrize("fault", [pytest.param("dead node", marks=pytest.mark.regression), "faulty GPU"])
@pytest.mark.parametrize("succeeded", [0, 1])
def test_a_work_queue_fails_if_a_fault_takes_a_pod_that_is_not_replaced(fault, succeeded):
    async def play(site):
        job = await site.train("queue", 2, 8, annotations={names.REPLACE_UNHEALTHY: "true"})
        job.stopped = True
        site.cluster.patch("jobs.batch", "queue", {"spec": {"completions": None, "completionMode": "NonIndexed"}})
        site.cluster.patch("jobs.batch", "queue", {"status": {"succeeded": succeeded}}, "status")
        victim = job.running()[0]
        if fault == "dead node":
            site.cluster.ready(victim["spec"]["nodeName"], False)
        else:
            site.cluster.advertise(victim["spec"]["nodeName"], 7)
        await site.wait(120)
        assert victim["metadata"]["uid"] not in {pod["metadata"]["uid"] for pod in job.running()}
        conditions = site.cluster.get("jobs.batch", "queue")["status"].get("conditions", ())
        assert any("work queue" in each.get("message", "") for each in conditions) is bool(succeeded)

    sites.run(play, "aaa")
