"""The order in which the pods of a gang end changes no placement, and delays no start by more than half a minute."""

import asyncio
import random

import pytest

from scheduler.core.gang.parts import expected_terminations
from tests.scenarios.differential import group_controllers, service_controllers, sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import mock_clusters

RACKS = "aaaabbbbccccdddd"
SCATTERED = [0, 4, 8, 12, 1, 5, 9, 13, 2, 6, 10, 14, 3, 7, 11, 15]

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def racks(job):
    return {pod["spec"]["nodeName"][0] for pod in job.running()}


def by_node(pods):
    return sorted(pods, key=lambda pod: int(pod["spec"]["nodeName"][1:]))


def succeed(site, pod):
    site.cluster.patch("pods", name_of(pod), {"status": {"phase": "Succeeded"}}, "status")


def vanish(site, pod):
    site.cluster.patch("pods", name_of(pod), {"metadata": {"finalizers": None}})
    site.cluster.delete("pods", name_of(pod), 0)


async def end_in_turn(site, pods, end):
    """End two pods every two seconds."""
    for number, pod in enumerate(pods):
        end(site, pod)
        await (site.wait(2) if number % 2 else asyncio.sleep(0.1))


async def crowd(site, *sizes):
    """Return a job on all nodes with its pods, and jobs of some numbers of nodes that wait."""
    large = await site.train("large", 16, 8)
    waiting = [await site.train(f"next{'abcde'[number]}", pods, 8) for number, pods in enumerate(sizes)]
    return large, by_node(large.running()), waiting


@pytest.fixture(autouse=True)
def pods_end_when_told(monkeypatch):
    monkeypatch.setattr(sites, "END_S", 600)


@pytest.mark.parametrize("how", ["completion", "deletion", "collection", "suspension"])
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long), pytest.param(2, marks=pytest.mark.long)])
def test_each_successor_gets_one_rack(how, seed):
    """The garbage collector deletes the pods of a deleted Job one by one, so the later ones are not terminating yet."""

    async def play(site):
        large, pods, waiting = await crowd(site, 4, 4, 4, 4)
        if how == "deletion":
            large.delete()
        elif how == "collection":
            large.end = "Deleted"
            site.cluster.server.controllers.names -= {"garbage"}
            site.cluster.delete("jobs.batch", "large")
        elif how == "suspension":
            site.cluster.patch("jobs.batch", "large", {"spec": {"suspend": True}})
        await site.wait(60 if how in ("deletion", "suspension") else 0)
        order = random.Random(seed).sample(pods, 16) if seed else [pods[each] for each in SCATTERED]
        await end_in_turn(site, order, succeed if how == "completion" else vanish)
        await site.wait(8)
        assert sorted(map(sorted, map(racks, waiting))) == [["a"], ["b"], ["c"], ["d"]]

    sites.run(play, RACKS)


def test_the_rest_of_a_preempted_gang_goes_to_a_later_one_by_rack():
    async def play(site):
        large, pods, _ = await crowd(site)
        await site.train("urgent", 4, 8, priority=100)
        await site.wait(20)
        large.delete()
        later = [await site.train(name, 4, 8) for name in "xyz"]
        await end_in_turn(site, [pods[each] for each in SCATTERED], vanish)
        await site.wait(10)
        assert [len(racks(each)) for each in later] == [1, 1, 1]

    sites.run(play, RACKS)


@pytest.mark.parametrize("startup", ["LeaderCreated", "LeaderReady"])
def test_a_group_ends_with_its_leader(startup):
    """The leaders of all groups are gone before any worker is deleted."""

    async def play(site):
        groups = await group_controllers.create(site.cluster, startup, 8, 2, 8)
        for _ in range(10):
            groups.step()
            await site.wait(2)
        assert len(groups.updated()) == 16
        waiting = [await site.train(name, 4, 8) for name in "wxyz"]
        site.cluster.patch(group_controllers.SETS, "chat", {"spec": {"replicas": 0}})
        pods = sorted(site.cluster.pods("chat"), key=lambda pod: name_of(pod).count("-"))
        await end_in_turn(site, pods, vanish)
        await site.wait(10)
        assert [len(racks(each)) for each in waiting] == [1, 1, 1, 1]

    sites.run(play, RACKS)


def test_the_replicas_of_a_stateful_set_end_together():
    """Its controller deletes a pod only when the one before is gone."""

    async def play(site):
        await site.serve("web", 16, 8, strategy=service_controllers.STATEFUL)
        waiting = [await site.train(name, 4, 8) for name in "wxyz"]
        del site.services["web"]
        site.cluster.patch("statefulsets.apps", "web", {"spec": {"replicas": 0}})
        pods = by_node(site.cluster.pods("web"))
        assert len(pods) == 16
        await end_in_turn(site, [pods[each] for each in SCATTERED], vanish)
        await site.wait(10)
        assert [len(racks(each)) for each in waiting] == [1, 1, 1, 1]

    sites.run(play, RACKS)


def test_small_jobs_break_no_racks_that_larger_ones_are_about_to_get():
    async def play(site):
        _, pods, waiting = await crowd(site, 1, 1, 4, 4, 4)
        await end_in_turn(site, [pods[each] for each in SCATTERED], succeed)
        await site.wait(8)
        assert [len(racks(each)) for each in waiting] == [1] * 5

    sites.run(play, RACKS)


def test_a_small_job_does_not_overtake_the_gang_that_needs_all_nodes():
    async def play(site):
        _, pods, (whole, small) = await crowd(site, 16, 1)
        await end_in_turn(site, pods, succeed)
        await site.wait(8)
        assert (len(whole.running()), len(small.running())) == (16, 0)

    sites.run(play, RACKS)


@pytest.mark.parametrize(("sizes", "ended"), [((1, 4, 4, 4), 1), ((4, 4), 4)])
def test_a_gang_with_its_best_placement_does_not_wait(sizes, ended):
    async def play(site):
        _, pods, (first, *_) = await crowd(site, *sizes)
        await end_in_turn(site, pods[8 : 8 + ended], succeed)
        await site.wait(6)
        assert racks(first) == {"c"}

    sites.run(play, RACKS)


@pytest.mark.parametrize("how", ["completion", "deletion"])
def test_stragglers_delay_all_equal_gangs_by_half_a_minute(how):
    async def play(site):
        large, pods, waiting = await crowd(site, 4, 4, 4)
        if how == "deletion":
            large.delete()
        for pod in (pods[each] for each in SCATTERED[:12]):
            (succeed if how == "completion" else vanish)(site, pod)
        await site.wait(20)
        assert not any(job.running() for job in waiting)
        [status] = (each["status"] for each in site.cluster.of(mock_clusters.RECORDS) if name_of(each) == "job-nexta")
        assert "it will wait up to 35 s for pods that are ending" in status["message"]
        await site.wait(int(expected_terminations.WAIT_S) - 20 + 10)
        assert [len(job.running()) for job in waiting] == [4, 4, 4]

    sites.run(play, RACKS)
