"""A hint makes a node the last choice, only evidence closes it, and a working pod is evicted only for a gain."""

import time

import msgspec
import pytest

from scheduler.common.http import extender_messages
from scheduler.core.gang.constraints import pool_replicas
from scheduler.core.model import names
from scheduler.endpoints.extender import extenders
from scheduler.programs.service.replica import extender_answers
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import ROLLING, STATEFUL
from tests.support import scenarios

pytestmark = pytest.mark.regression

STALE = "NetworkingReady", "False", "IPAMDNotReady"
FATAL = "AcceleratedHardwareReady", "False", "NvidiaXID79Error"


def report(site, node, kind, status, reason=""):
    conditions = [{"type": "Ready", "status": "True"}, {"type": kind, "status": status, "reason": reason}]
    site.cluster.patch("nodes", node, {"status": {"conditions": conditions}}, "status")


async def announce(site, nodes):
    labels = {"cloud.google.com/scheduled-maintenance-time": str(int(time.time()) + 3 * 3600)}
    for node in nodes:
        site.cluster.patch("nodes", node, {"metadata": {"labels": labels}})
    await site.wait(2)


def request_replacements(site, pods):
    for pod in pods:
        site.cluster.patch("pods", name_of(pod), {"metadata": {"annotations": {names.REPLACE_UNHEALTHY: "true"}}})


def nodes_of(job):
    return {pod["spec"]["nodeName"] for pod in job.running()}


@pytest.mark.parametrize(
    ("condition", "rows", "closes"),
    [
        (STALE, "", False),
        ((*FATAL[:2], "DCGMError"), "", False),
        (FATAL, "", True),
        (STALE, "strict", True),
        (STALE, "strict,condition:NetworkingReady=False/IPAMDNotReady:avoid", False),
        (FATAL, "condition:AcceleratedHardwareReady=False:avoid", False),
    ],
)
def test_only_evidence_closes_a_node_and_one_command_opens_it(condition, rows, closes):
    async def play(site):
        report(site, "a0", *condition)
        await site.wait(2)
        assert nodes_of(await site.train("first", 2, 8)) == {"a1", "a2"}
        last, health = await site.train("last", 1, 8), site.cluster.home.scheduler.loop.health
        assert bool(last.running()) != closes
        assert ([*health.excluded()], [*health.hinted()]) == ((["a0"], []) if closes else ([], ["a0"]))
        key, value = site.events("NodeUnhealthy")[-1].split()[-1].split("=", 1)
        site.cluster.patch("nodes", "a0", {"metadata": {"annotations": {key: value}}})
        await site.wait(10)
        assert nodes_of(last) == {"a0"} and not scenarios.machine(site.cluster).faults

    sites.run(play, "aaa", health_signals=rows)


def test_a_replica_returns_and_another_starts_although_all_nodes_have_a_notice():
    async def play(site):
        chat = await site.serve("chat", 1)
        await announce(site, ["a0", "a1"])
        site.cluster.delete("pods", name_of(chat.ready()[0]))
        await site.wait(20)
        assert len(chat.ready()) == 1
        chat.scale(2)
        await site.wait(10)
        assert len(chat.ready()) == 2

    sites.run(play, "aa")


def test_notices_are_avoided_but_nobody_is_preempted_for_that():
    async def play(site):
        await announce(site, noticed := {"a0", "a1", "a2", "a3"})
        train = await site.train("train", 4, 8)
        chat = await site.serve("chat", 1, priority=1000)
        assert len(nodes_of(train) - noticed) == 4 and len(chat.ready()) == 1 and not site.events("GangEvicted")

    sites.run(play, "a" * 8)


@pytest.mark.parametrize(
    ("condition", "strategy", "moves"),
    [(("ReadonlyFilesystem", "True"), ROLLING, False), (FATAL, ROLLING, True), (FATAL, STATEFUL, True)],
)
def test_ready_replicas_go_on_evidence_with_capacity_and_one_at_a_time(condition, strategy, moves):
    async def play(site):
        rest = await site.train("rest", 2, 8)
        chat = await site.serve("chat", 4, 2, strategy=strategy)
        [node] = chat.nodes()
        request_replacements(site, chat.ready())
        report(site, node, *condition)
        await site.wait(60)
        assert chat.nodes() == {node: 4}
        assert ("free capacity" if moves else "does not replace") in site.events("GangUnhealthy")[-1]
        rest.delete()
        for _ in range(60):
            await site.wait(2)
            assert len(chat.ready()) >= 3
        assert len(chat.ready()) == 4 and chat.nodes()[node] == (0 if moves else 4)

    sites.run(play, "aaa")


def test_two_jobs_do_not_count_on_the_same_free_gpus():
    async def play(site):
        jobs = [await site.train(name, 1, 4) for name in ("one", "two")]
        [node] = nodes_of(jobs[0]) | nodes_of(jobs[1])
        await site.train("rest", 3, 4)
        request_replacements(site, [pod for job in jobs for pod in job.running()])
        report(site, node, *FATAL)
        await site.wait(160)
        assert all(job.running() for job in jobs) and sum(node in nodes_of(job) for job in jobs) == 1

    sites.run(play, "aaa")


@pytest.mark.parametrize("noticed", [["a0"], ["a0", "a1"], ["a0", "a1", "b2", "b3"]])
def test_a_service_keeps_its_second_zone_despite_hints(noticed):
    async def play(site):
        await announce(site, noticed)
        chat = await site.serve("chat", 2)
        assert sites.zones(chat) == {"a": 1, "b": 1} and ("a1" in noticed or "a1" in chat.nodes())

    sites.run(play, "aabb")


@pytest.mark.parametrize("overruled", ["DCGMError", "condition:AcceleratedHardwareReady=False"])
def test_a_lesser_reason_hides_no_fatal_one(overruled):
    async def play(site):
        async def after(status, reason):
            report(site, "a0", FATAL[0], status, reason)
            await site.wait(4)
            await site.cluster.restart()
            await site.wait(2)
            health = site.cluster.home.scheduler.loop.health
            assert not health.hinted()
            return [*health.excluded()]

        site.cluster.patch("nodes", "a0", {"metadata": {"annotations": {names.IGNORE_SIGNALS: overruled}}})
        steps = ("False", "DCGMError"), FATAL[1:], ("False", "DCGMError"), ("True", "")
        assert [await after(*step) for step in steps] == [[], ["a0"], ["a0"], []]

    sites.run(play, "aaa")


def test_unready_replicas_need_capacity_too_and_block_no_other_for_ever(monkeypatch):
    monkeypatch.setattr(pool_replicas, "STARTUP_S", 60)

    async def play(site):
        rest, chat = await site.train("rest", 1, 8), await site.serve("chat", 2, 8)
        request_replacements(site, both := chat.ready())
        for pod in both:
            unready = {"conditions": [{"type": "Ready", "status": "False"}]}
            site.cluster.patch("pods", name_of(pod), {"status": unready}, "status")
        report(site, both[0]["spec"]["nodeName"], *FATAL)
        await site.wait(70)
        assert not site.events("PodsReplaced")
        rest.delete()
        await site.wait(40)
        assert len(chat.ready()) == 1

    sites.run(play, "aaa")


def test_the_extender_lets_unmanaged_pods_onto_an_excluded_node():
    async def play(site):
        report(site, "a0", *FATAL)
        await site.wait(2)
        spec = {"containers": [{"name": "main", "resources": {"limits": {"nvidia.com/gpu": "1"}}}]}
        item = {"metadata": {"namespace": "other", "name": "diagnosis", "uid": "1"}, "spec": spec}
        pod = msgspec.json.decode(msgspec.json.encode(item), type=extender_messages.Pod)
        answers = extender_answers.ExtenderAnswers(lambda: site.cluster.home.scheduler.loop).current()
        assert answers.wanted(pod)
        causes = answers.filter(pod, ["a0"]).causes
        assert causes is None or causes.tolist() == [extenders.FITS]

    sites.run(play, "aaa")
