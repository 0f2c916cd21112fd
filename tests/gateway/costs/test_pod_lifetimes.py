"""A pod's GPUs are in the bill from its binding until it ends, and its requests are charged whatever state it is in."""

import asyncio
import copy
from collections import Counter
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import given, settings, strategies

from muster_gateway.costs import access_logs, accounts, served_requests
from muster_gateway.endpoints import hints, pool_pods, pool_views
from scheduler.common.apiserver import timestamps
from tests.gateway.costs.replicas import NOW, Replicas, spec
from tests.gateway.endpoints import objects

pytestmark = pytest.mark.regression

ADDRESS = "10.0.0.1:8000"
STATES = ("creating", "loading", "ready", "terminating")


def pod(name: str, bound: float, state: str = "ready", ip: str = "10.0.0.1", **labels: str) -> dict:
    """Return a pod with 8 GPUs. Times are seconds after `NOW`."""
    item = objects.pod(name, "" if state == "creating" else ip, node="n1")
    item["metadata"]["labels"] |= labels
    item["spec"]["containers"] = [{"resources": {"limits": {"nvidia.com/gpu": "8"}}}]
    item["status"]["conditions"] = [
        {"type": "PodScheduled", "status": "True", "lastTransitionTime": timestamps.timestamp(NOW + bound)},
        {"type": "Ready", "status": str(state in ("ready", "terminating"))},
    ]
    if state == "terminating":
        item["metadata"]["deletionTimestamp"] = timestamps.timestamp(NOW)
    return item


def failed(item: dict, at: float | None) -> dict:
    stopped = [] if at is None else [{"state": {"terminated": {"finishedAt": timestamps.timestamp(NOW + at)}}}]
    return item | {"status": item["status"] | {"phase": "Failed", "containerStatuses": stopped}}


def view(history: pool_pods.History, at: float, *pods: dict, **kinds) -> dict:
    cluster = pool_views.ClusterObjects(**{"pools": [objects.pool()], "pods": pods, **kinds})
    return history.view(cluster, {}, NOW + at)


async def bills(folder: Path, pods_at, uses=(), runs=((0, 300),)) -> Counter[str]:
    """Return the GPU-seconds by tenant. A replica runs for each period of `runs`, and each use is reported at its end."""
    site = Replicas(folder)
    replicas = [(site.start(str(number)), pool_pods.History(), run) for number, run in enumerate(runs)]
    for second in range(300):
        running = [(replica, history) for replica, history, (start, end) in replicas if start <= second < end]
        for number, (replica, history) in enumerate(running):
            replica.endpoints = view(history, second, *pods_at(second))
            ended = [use for use in uses if use[2] == second and not number]
            replica.used([(f"uid-{name}", "research", "ml/chat", NOW + a, NOW + b, True) for name, a, b in ended])
            if second % 2:
                await replica.exchange(NOW + second, spec())
    return +Counter({name: site.total("gpu_seconds_total", tenant=name) for name in ("research", accounts.IDLE)})


lives = strategies.lists(strategies.integers(2, 150), min_size=5, max_size=5, unique=True).map(sorted)


@settings(max_examples=10)
@given(
    lives=strategies.lists(lives, min_size=1, max_size=3),
    runs=strategies.sampled_from([[(0, 300)], [(0, 300), (0, 300)], [(0, 70), (0, 110), (90, 300), (130, 300)]]),
)
def test_bills_and_idle_time_add_up_to_the_lives_of_the_pods(tmp_path_factory, lives, runs) -> None:
    """Each life has the times at which a pod enters the `STATES`, and its end. It is busy from its readiness."""

    def pods_at(second):
        for number, life in enumerate(lives):
            if life[0] <= second < life[4]:
                yield pod(str(number), life[0], STATES[sum(time <= second for time in life[1:4])])

    uses = [(str(number), max(life[2], life[4] - 40), life[4]) for number, life in enumerate(lives)]
    charged = asyncio.run(bills(tmp_path_factory.getbasetemp(), pods_at, uses, runs))
    assert charged.total() == pytest.approx(8 * sum(life[4] - life[0] for life in lives))
    assert charged["research"] == pytest.approx(8 * sum(end - start for _, start, end in uses))


async def test_pods_that_begin_or_finish_while_no_replica_runs_are_charged_for_their_own_time(tmp_path) -> None:
    def pods_at(second):
        old, evicted = pod("old", 3), failed(pod("evicted", -9000), None)
        return [old, evicted] if second < 55 else [failed(old, 55), evicted, failed(pod("new", 64), 111)]

    assert await bills(tmp_path, pods_at, runs=[(0, 25), (120, 300)]) == {accounts.IDLE: 8 * (52 + 47)}


async def test_a_pod_costs_nothing_before_its_binding_or_after_its_end(tmp_path) -> None:
    def pods_at(second):
        waiting = pod("a", 0, "creating") | {"spec": {}}
        return [waiting] if second < 13 else [pod("a", 13)] if second < 47 else [failed(pod("a", 13), None)]

    assert await bills(tmp_path, pods_at, [("a", 40, 70)]) == {"research": 8 * 7, accounts.IDLE: 8 * 27}


@pytest.mark.parametrize("worker_app", ["chat", "worker"])
async def test_each_pod_of_a_server_with_several_counts_once_and_for_its_own_time(tmp_path, worker_app) -> None:
    def pods_at(second):
        group = {pool_views.GROUP: "g"}
        if 5 <= second < 60:
            yield pod("leader", 5, **group, **{pool_views.NUMBER: "0"})
        if 12 <= second < 83:
            yield pod("worker", 12, "loading", "10.0.0.2", **group, **{pool_views.NUMBER: "1"}, app=worker_app)

    charged = await bills(tmp_path, pods_at, [("leader", 30, 40)])
    assert (charged["research"], charged.total()) == (16 * 10, 8 * (55 + 71))


async def test_nothing_is_charged_before_the_pods_are_known(tmp_path) -> None:
    site = Replicas(tmp_path)
    replica = site.start("only", endpoints={"pools": {}}, may_charge=False)
    for second in range(0, 110, 10):
        await replica.exchange(NOW + second, spec())
    replica.endpoints, replica.may_charge = view(pool_pods.History(), 110, pod("a", -50)), True
    await replica.exchange(NOW + 110, spec())
    assert site.total("gpu_seconds_total") == 8 * 50


async def recorded(folder: Path, published: dict, *periods: tuple[float, float]) -> list[dict]:
    """Return the records of requests to `ADDRESS`."""
    journal, known = mock.AsyncMock(), hints.Hints.load(published)
    served = served_requests.ServedRequests(journal, lambda: known, folder / "nobody")
    served.served(access_logs.ServedRequest("d", "t", "ml/chat", ADDRESS, NOW + a, NOW + b, 200) for a, b in periods)
    await served.finish()
    served._socket.close()
    return journal.append_all.call_args.args[0]


@pytest.mark.parametrize(
    "later",
    [
        [pod("a", 0, "terminating")],
        [pod("a", 0, "loading")],
        [pod("a", 0, app="removed")],
        [failed(pod("a", 0), 30)],
        [],
    ],
    ids=["terminating", "unready", "relabelled", "failed", "deleted"],
)
async def test_a_record_names_its_pod_although_that_gets_no_more_requests(tmp_path, later) -> None:
    history = pool_pods.History()
    view(history, 1, pod("a", 0))
    for item in (later := copy.deepcopy(later)):
        item["status"]["conditions"][1]["status"] = "False"
    published = view(history, 30, *later)
    [record] = await recorded(tmp_path, published, (5, 29))
    assert (record["pod"], record["node"], record["gpu_milli"]) == ("ml/a", "n1", 8000)
    assert published["pools"]["ml/chat"]["endpoints"] == []


async def test_a_request_stays_with_its_pod_when_another_has_got_the_address(tmp_path) -> None:
    history = pool_pods.History()
    view(history, 1, pod("old", 0))
    view(history, 30)
    records = await recorded(tmp_path, view(history, 32, pod("new", 31)), (5, 33), (32, 33))
    assert [(each["pod"], each["busy"][1] - NOW) for each in records] == [("ml/old", 30), ("ml/new", 33)]


async def test_the_wait_for_a_pod_that_loads_is_not_charged_to_the_request(tmp_path) -> None:
    known = hints.Hints.load(view(pool_pods.History(), 1, pod("a", 0)))
    served = served_requests.ServedRequests(mock.AsyncMock(), lambda: known, tmp_path / "nobody")
    queued = access_logs.ServedRequest("d", "t", "ml/chat", "", NOW, NOW + 25, 0, is_running=True)
    ended = access_logs.ServedRequest("d", "t", "ml/chat", ADDRESS, NOW, NOW + 33, 200, busy=(NOW + 31, NOW + 33))
    served.served([queued, ended])
    reports = [served_requests.Report(*use) for use in served._uses]
    await served.finish()
    served._socket.close()
    assert [(report.server, report.end - report.start) for report in reports] == [("", 25), ("uid-a", 2)]


def test_a_pod_keeps_the_gpus_and_the_address_that_it_loses_as_it_ends_and_is_then_forgotten() -> None:
    history, item = pool_pods.History(), objects.pod("a", "10.0.0.1", node="n1", claim="c")
    slices = [objects.resource_slice("n1", objects.gpu(0, "n1"))]
    view(history, 0, item, claims=[objects.claim("c", "n1", "gpu-0")], slices=slices)
    view(history, 9, item | {"status": {}}, slices=slices)
    [ended] = pool_pods.load(view(history, 10)).values()
    assert (ended.addresses, ended.gpu_milli, ended.server.gpus) == ((ADDRESS,), 1000, ("GPU-n1-0",))
    assert view(history, 10 + pool_pods.REMEMBER_S)["pods"] == {}
