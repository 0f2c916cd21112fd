"""A write of an eviction that reaches the API server after the next leader has taken over restarts no job for nobody."""

import asyncio
import contextlib

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.core.model import names
from tests.controller.kueue import kueue_model
from tests.scenarios.differential import cases, group_controllers, sites
from tests.scenarios.differential.node_pools import name_of

pytestmark = pytest.mark.slow

JOBS = "jobs.batch"


class Network:
    """Holds back the requests that `is_delayed` selects. Their sender gets no response."""

    def __init__(self, site, monkeypatch, is_delayed):
        self.site, self.held, self.is_delayed = site, [], is_delayed
        send = client.Client.request

        async def request(api, method, path, body=None, *more, **named):
            if method != "GET" and self.is_delayed and self.is_delayed(path, (body or b"").decode()):
                self.held.append((method, path, body, *more))
                await asyncio.Event().wait()
            return await send(api, method, path, body, *more, **named)

        monkeypatch.setattr(client.Client, "request", request)

    async def change_leader(self, ended):
        """Replace the leader, whose writes are still on their way. The job `ended` is deleted in between."""
        assert self.held
        cluster = self.site.cluster
        await cluster.home.stop()
        self.is_delayed = None
        end_job(self.site, ended)
        await cluster.home.start(**cluster.settings)

    async def deliver(self):
        for request in self.held:
            with contextlib.suppress(errors.ApiError):
                await self.site.cluster.home.api.request(*request)


def end_job(site, job):
    site.jobs.remove(job)
    site.cluster.delete(JOBS, job.workload.name)
    for name in map(name_of, site.cluster.of("pods")):
        if name.startswith(job.workload.name):
            site.cluster.patch("pods", name, {"metadata": {"finalizers": None}})
            site.cluster.delete("pods", name, 0)


def is_mark(path, body):
    return "/pods/" in path and names.EVICTED in body


def is_suspension(_, body):
    return names.SUSPENDED_FOR in body


def is_requeue(path, body):
    return "/workloads/" in path and "Preempted" in body


def uids(pods):
    return {pod["metadata"]["uid"] for pod in pods}


def marked(site):
    return [
        name_of(pod)
        for pod in site.cluster.of("pods")
        for each in pod["status"].get("conditions", ())
        if each["type"] in (names.EVICTED, names.DISRUPTED) and each["status"] == "True"
    ]


def events_of_job(site, name):
    """Return the messages of the Events `GangEvicted` on a Job, each as often as it was recorded."""
    about = {"kind": "Job", "name": name}.items()
    events = [each for each in site.cluster.of("events") if about <= each["involvedObject"].items()]
    return [
        each["message"] for each in events if each["reason"] == "GangEvicted" for _ in range(each.get("count") or 1)
    ]


@pytest.mark.regression
def test_a_mark_that_arrives_after_the_takeover_evicts_nothing(monkeypatch):
    async def play(site):
        low = await site.train("low", 2, 8)
        before, network = uids(low.running()), Network(site, monkeypatch, is_mark)
        await network.change_leader(ended=await site.train("urgent", 2, 8, priority=9))
        await site.wait(30)
        await network.deliver()
        assert len(marked(site)) == 4
        await site.wait(30)
        assert uids(low.running()) == before and not marked(site)
        await site.wait_with_restart(40, 0)
        assert uids(low.running()) == before and not site.events("GangEvicted")

        needed = await site.train("needed", 2, 8, priority=9)
        await site.wait(30)
        assert len(needed.running()) == 2 and len(events_of_job(site, "low")) == 1

    sites.run(play, "aa")


def test_a_late_mark_of_a_whole_gang_does_not_widen_the_eviction_of_a_spare_pod(monkeypatch):
    async def play(site):
        low = await site.train("low", 2, 8, annotations={names.MIN_MEMBER: "1"})
        before, network = uids(low.running()), Network(site, monkeypatch, is_mark)
        await network.change_leader(ended=await site.train("urgent", 2, 8, priority=9))
        await site.wait(10)
        small = site.add_job(cases.Workload("small", (1,), priority=9, run_s=900))
        await site.wait(6)
        [kept] = uids(low.running())
        await network.deliver()
        await site.wait(40)
        assert kept in before and uids(low.running()) == {kept} and small.running()

    sites.run(play, "aa")


@pytest.mark.parametrize("ending", ["victim", "preemptor"])
def test_an_eviction_that_is_refused_until_a_job_ends_is_not_reported_as_one(monkeypatch, ending):
    async def play(site):
        low = await site.train("low", 2, 8)
        before, send = uids(low.running()), client.Client.request

        async def request(api, method, path, body=None, *more, **named):
            is_removal = "/pods/low" in path and (method == "DELETE" or path.endswith("/eviction"))
            if is_removal or is_suspension(path, (body or b"").decode()):
                raise errors.ApiError(403, "Forbidden", "a webhook denied the request")
            return await send(api, method, path, body, *more, **named)

        monkeypatch.setattr(client.Client, "request", request)
        urgent = await site.train("urgent", 2, 8, priority=9)
        if ending == "victim":
            for pod in low.running():
                site.cluster.patch("pods", name_of(pod), {"status": {"phase": "Succeeded"}}, "status")
            await site.wait(10)
            end_job(site, low)
            await site.wait(60)
            assert urgent.running() and not site.events("GangEvicted")
            return
        end_job(site, urgent)
        await site.wait(60)
        assert uids(low.running()) == before and not marked(site)
        assert {"tries again", "any more"} == {" ".join(each.split()[-2:]) for each in site.events("EvictionBlocked")}
        site.drain("a0")
        await site.wait(4)
        assert not site.events("GangEvicted")

    sites.run(play, "aa")


def test_a_late_mark_restarts_no_group_of_a_leader_and_workers(monkeypatch):
    async def play(site):
        chat = site.services["chat"] = await group_controllers.create(site.cluster, "LeaderCreated", 1, 3, 8)
        await site.wait(30)
        before, network = uids(chat.updated()), Network(site, monkeypatch, is_mark)
        await network.change_leader(ended=await site.train("urgent", 3, 8, priority=1000))
        await site.wait(10)
        await network.deliver()
        await site.wait(40)
        assert len(before) == 3 and uids(site.cluster.pods("chat")) == before and not marked(site)

    sites.run(play, "aaa")


@pytest.mark.parametrize(
    "is_delayed",
    [
        pytest.param(lambda path, body: is_mark(path, body) and "/low-0" in path, id="one mark"),
        pytest.param(is_suspension, id="suspension"),
    ],
)
def test_an_eviction_that_had_begun_is_completed_once(monkeypatch, is_delayed):
    async def play(site):
        low = await site.train("low", 2, 8)
        before, network = uids(low.running()), Network(site, monkeypatch, is_delayed)
        urgent = await site.train("urgent", 2, 8, priority=9)
        assert marked(site) and not site.events("GangEvicted")
        await network.change_leader(ended=urgent)
        await site.wait(60)
        after = uids(low.running())
        assert len(after) == 2 and not after & before
        await network.deliver()
        await site.wait(30)
        assert uids(low.running()) == after
        [message] = events_of_job(site, "low")
        assert "PreemptedByPriority" in message

    sites.run(play, "aa")


@pytest.mark.parametrize(
    ("is_delayed", "has_pods", "quota_is_scarce", "requeues"),
    [
        (is_mark, True, False, 0),
        (is_requeue, True, False, 1),
        (is_requeue, True, True, 1),
        (is_requeue, False, False, 0),
    ],
)
def test_a_late_write_has_kueue_requeue_no_running_job(monkeypatch, is_delayed, has_pods, requeues, quota_is_scarce):
    async def play(kueue):
        site = kueue.site
        low = await kueue.submit("low", 2, wait_s=0)
        low.stopped = not has_pods
        await kueue.wait(14)
        network = Network(site, monkeypatch, is_delayed)
        urgent = await kueue.submit("urgent", 2, priority=9, wait_s=6)
        if quota_is_scarce:
            await kueue.submit("huge", 8, wait_s=2)
        site.cluster.delete(kueue_model.WORKLOADS, "urgent")
        await network.change_leader(ended=urgent)
        low.stopped = False
        await kueue.wait(70)
        running = uids(low.running())
        await network.deliver()
        await kueue.wait(40)
        assert len(running) == 2 and uids(low.running()) == running
        assert len(kueue.reasons.get("low", ())) == requeues

    kueue_model.run(play)
