"""A victim loses the pods whose capacity is needed. Its other pods go only if it cannot do without those."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

import pytest

from scheduler.core.model import names
from scheduler.endpoints.explain import explain_gangs, explain_whatif, history
from scheduler.record import journals, ledger, logs, replays
from tests.scenarios.differential import job_controllers, sites
from tests.scenarios.preemption import pod_owners
from tests.scenarios.preemption.pod_owners import job, jobset, pod_gang, ray_cluster, urgent
from tests.support import mock_clusters, small_core
from tests.support.operator_manifests import worker_group
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

IGNORING = {"rules": [{"action": "Ignore", "onPodConditions": [job_controllers.DISRUPTED]}]}
FAILING = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [1]}}]}
ALONE = {names.MIN_MEMBER: "1"}
BY_JOB = {"maxRestarts": 3, "rules": [{"action": "RestartJob"}]}


class Case(NamedTuple):
    """A workload that fills its `nodes`, and a preemptor that needs `gpus`, on the node of the pod `beside` if given."""

    create: Callable[[sites.Site], Awaitable[pod_owners.Owner]]
    lost: str
    nodes: int = 1
    gpus: int = 1
    beside: str = ""


def ray(replicas, gpus, least, hosts=1, **fields):
    return lambda site: ray_cluster(
        site, worker_group("w", replicas, gpus, minReplicas=least, numOfHosts=hosts), **fields
    )


CASES = {
    "shards": Case(partial(job, pods=8, gpus=1, annotations=ALONE), "w7"),
    "first shard": Case(partial(job, pods=3, gpus=8, annotations=ALONE), "w0", 3, beside="w0"),
    "launcher in a script": Case(partial(job, pods=8, gpus=1, command="bash train.sh"), "w0 w1 w2 w3 w4 w5 w6 w7"),
    "training": Case(partial(job, pods=2, gpus=4, command="torchrun --nnodes=2"), "w0 w1"),
    "evictions are ignored": Case(partial(job, pods=2, gpus=4, podFailurePolicy=IGNORING), "w0 w1"),
    "fails on exit code 1": Case(partial(job, pods=2, gpus=4, podFailurePolicy=FAILING), "w0 w1"),
    "declared whole": Case(partial(job, pods=2, gpus=4, annotations={names.MIN_MEMBER: "2"}, backoffLimit=1), "w0 w1"),
    "min-member": Case(partial(job, pods=6, gpus=8, annotations={names.MIN_MEMBER: "1"}), "w1", 6, beside="w1"),
    "elastic torchrun": Case(partial(job, pods=4, gpus=2, command="torchrun --nnodes=2:4"), "w3"),
    "torchrun's rendezvous": Case(
        partial(job, pods=2, gpus=8, command="torchrun --nnodes=1:2"), "w0 w1", 2, beside="w0"
    ),
    "below torchrun's range": Case(
        partial(job, pods=4, gpus=2, command="torchrun --nnodes=2:4"), "w0 w1 w2 w3", gpus=6
    ),
    "RestartJob": Case(partial(jobset, jobs=4, gpus=2, policy=BY_JOB), "w0 w1 w2 w3"),
    "RestartJobSet": Case(partial(jobset, jobs=2, gpus=4, policy={"maxRestarts": 3}), "w0 w1"),
    "RayService": Case(ray(8, 1, 1), "w7"),
    "RayJob": Case(ray(4, 2, 2, of="RayJob"), "w3"),
    "below minReplicas": Case(ray(4, 2, 3), "w0 w1 w2 w3", gpus=4),
    "oldest Ray workers": Case(ray(7, 2, 1, enableInTreeAutoscaling=True), "w0 w1 w2", 2, 8, "w0"),
    "first Ray replica": Case(ray(2, 8, 1, hosts=2), "w0 w1", 4, beside="w0"),
    "Grove": Case(partial(pod_gang, gpus=4, across=True), "decode1 prefill1", 2, 8),
    "Grove's first prefill": Case(partial(pod_gang, gpus=8), "prefill0", 4, beside="prefill0"),
    "Grove's first decode": Case(partial(pod_gang, gpus=8), "decode0", 4, beside="decode0"),
    "Grove without a role": Case(partial(pod_gang, gpus=2), "decode0 decode1 prefill0 prefill1", gpus=6),
}
IN_CI = {
    ("shards", False),
    ("launcher in a script", False),
    ("RayService", False),
    ("min-member", True),
    ("Grove", False),
}


@pytest.mark.parametrize(
    ("name", "restarts"),
    [
        pytest.param(name, restarts, marks=() if (name, restarts) in IN_CI else pytest.mark.long)
        for name in CASES
        for restarts in (False, True)
    ],
)
def test_a_victim_loses_these_pods_and_gets_them_back(tmp_path, name, restarts):
    case = CASES[name]

    async def play(site):
        low = await case.create(site)
        await site.wait(10)
        before = low.nodes()
        assert before.keys() == low.wanted.keys()
        high = urgent(site, case.gpus, before.get(case.beside, ""))
        if restarts:  # The new leader meets the preemptor and its victim at once.
            await site.cluster.home.stop()
            site.gates = lambda: {"schedulingGates": [{"name": names.GATE}]}
            high.step()
            await site.cluster.home.start(**site.cluster.settings)
        for seconds in (6, 24):  # While the pods terminate, and while their replacements wait.
            await site.wait(seconds)
            if restarts:
                await site.cluster.restart()
        assert high.nodes() and sorted(low.lost) == case.lost.split(), before
        is_whole = set(before) - set(low.lost) <= {"head", "frontend0"}
        assert (bool(site.events("GangEvicted")), bool(site.events("GangShrunk"))) == (is_whole, not is_whole)
        high.end()
        await site.wait(30)
        assert low.nodes().keys() == before.keys() and sorted(low.lost) == case.lost.split()
        site.assert_settled()

    sites.run(play, "a" * case.nodes, audit_folder=str(tmp_path))
    for term in journals.terms(tmp_path):
        assert replays.replay(tmp_path, term).difference is None
        assert not list(ledger.check(logs.open_log(tmp_path, term)))


@pytest.mark.slow
def test_shards_return_one_by_one_and_their_job_keeps_its_retries():
    async def play(site):
        shards = await site.train("shards", 8, 1, annotations=ALONE)
        first, _ = urgent(site, 1), urgent(site, 2, name="second")
        await site.wait(90)
        assert len(shards.running()) == 5
        first.end()
        await site.wait(30)
        assert (len(shards.running()), len(shards.jobs[0].failures), shards.end) == (6, 0, "")

    sites.run(play, "a")


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "running"), [("RayService", 9), ("RayJob", 0)])
def test_a_ray_cluster_with_one_gpu_too_few_starts_unless_its_job_would_wait_for_all(kind, running):
    async def play(site):
        low = await ray(9, 1, 1, of=kind)(site)
        await site.wait(10)
        assert len(low.nodes()) == running

    sites.run(play, "a")


def test_a_spark_driver_outlives_its_executors():
    async def play(site):
        low = await pod_owners.spark(site)
        await site.wait(20)
        assert len(low.nodes()) == 2
        high = urgent(site, 1)
        await site.wait(4)
        await site.cluster.restart()
        await site.wait(20)
        assert high.nodes() and low.lost == ["executor"]

    sites.run(play, "a")


@pytest.mark.slow
def test_cpu_workers_are_left_to_kube_scheduler_and_the_gpu_workers_stay():
    async def play(site):
        cpus = worker_group("cpu", 3, 0, minReplicas=0)
        pod_owners.with_cpus(cpus["template"], 62)
        low = await ray_cluster(site, worker_group("w", 2, 1, minReplicas=2), cpus, enableInTreeAutoscaling=True)
        await site.wait(20)
        assert len(low.nodes()) == 6
        high = urgent(site, 1, cpus=30)
        await site.wait(20)
        assert high.nodes() and not low.lost  # The mock of kube-scheduler counts no CPUs.

    sites.run(play, "a")


@pytest.mark.slow
def test_a_pod_gang_that_loses_a_whole_role_serves_again_on_the_other_node():
    async def play(site):
        low = await pod_gang(site, 4, unequal=True)
        await site.wait(10)
        assert low.nodes()["decode0"] == low.nodes()["decode1"]
        high = urgent(site, 8)
        await site.wait(40)
        assert high.nodes() and "frontend0" not in low.lost
        assert sorted(key[:-1] for key in low.nodes()) == ["decode", "frontend", "prefill"]

    sites.run(play, "aa")


@pytest.mark.slow
def test_the_offer_names_one_pod():
    async def play(site):
        await CASES["shards"].create(site)
        await site.wait(10)
        urgent(site, 1)
        await site.wait(60)
        assert any("1 of the 8 pods of" in each["message"] for each in site.cluster.of("events"))

    sites.run(play, "a", preempt="offer")


@pytest.mark.slow
def test_a_what_if_names_the_gpus_of_one_pod():
    async def play(site):
        await CASES["shards"].create(site)
        await site.wait(10)
        machine, wanted = site.cluster.home.scheduler.loop.machine, small_core.gang("high", 1, 1, priority=9)
        explainer = explain_gangs.Explain(site.cluster.home.scheduler.loop, "test", history.History(), None)
        answer = explain_whatif.clearing(explain_whatif._evicted(machine, wanted), wanted, explainer, evicts=True)
        assert [each.gpus for each in answer.gangs] == [1]

    sites.run(play, "a")


@pytest.mark.slow
def test_a_shrunk_job_survives_a_drain_and_finishes():
    async def play(site):
        shards = await site.train("shards", 3, 8, run_s=60, annotations=ALONE)
        high = urgent(site, 8, "a0")
        await site.wait(40)
        site.drain("a1")
        await site.wait(40)
        high.end()
        site.cluster.taint("a1", mock_clusters.CORDONED, False)
        await site.wait(120)
        assert (shards.end, len(shards.jobs[0].failures)) == ("Completed", 1)

    sites.run(play, "aaa")


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_the_next_shard_starts_when_the_last_survivor_succeeds(restarts):
    async def play(site):
        low = await job(site, 4, 2, ALONE)
        await site.wait(10)
        urgent(site, 6)
        await site.wait(20)
        assert list(low.nodes()) == ["w0"]
        if restarts:
            await site.cluster.home.stop()
        site.cluster.patch("pods", "w0-0", {"status": {"phase": "Succeeded"}}, "status")
        if restarts:
            await site.cluster.restart()
        await site.wait(20)
        assert list(low.nodes()) == ["w0", "w1"]

    sites.run(play, "a")


def test_a_shrink_ends_its_notice_without_a_withdrawal():
    async def play(site):
        def count_noticed():
            return sum(names.EVICTION_TIME in pod["metadata"].get("annotations", {}) for pod in site.cluster.pods())

        low = await job(site, 2, 4, ALONE | {names.NOTICE_PERIOD: "20s"})
        await site.wait(10)
        urgent(site, 1)
        await site.wait(10)
        assert count_noticed() == 2
        await site.wait(30)
        assert low.lost == ["w1"] and not count_noticed()
        assert site.events("GangShrunk") and not site.events("EvictionNoticeWithdrawn")

    sites.run(play, "a")


@pytest.mark.parametrize(
    ("notes", "gpus", "outlook"),
    [(ALONE, 2, "will grow again"), ({}, 2, "probably cannot work"), ({}, 4, "expected to fail")],
)
@pytest.mark.usefixtures("without_suspension")
def test_the_event_says_what_becomes_of_the_other_pods(notes, gpus, outlook):
    async def play(site):
        await job(site, 4, 2, notes, backoffLimit=1)
        await site.wait(10)
        urgent(site, gpus)
        await site.wait(6)
        [text] = {each["message"] for each in site.cluster.of("events") if each["reason"] == "GangShrunk"}
        assert outlook in text

    sites.run(play, "a")
