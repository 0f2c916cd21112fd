"""What the scheduler says of itself in `/metrics`, while it works on the embedded API server."""

import asyncio
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.controller.writer import fenced_client
from scheduler.endpoints import server
from scheduler.inputs.cluster import caches
from scheduler.programs.service import app, config
from scheduler.programs.service.metrics import requests
from tests.endpoints import given
from tests.patience import patient, until
from tests.support import live
from tests.testbed import embedded
from tests.testbed.machine import ports


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


def value(home: live.Cluster, name: str, **labels: str) -> float | None:
    assert home.scheduler is not None
    return home.scheduler.meters.registry.get_sample_value(f"muster_{name}", labels)


async def reaches(home: live.Cluster, wanted: float, name: str, **labels: str) -> None:
    async def ask() -> bool:
        return value(home, name, **labels) == wanted

    await home.until(ask)


def pods(gang: str, count: int) -> list[dict[str, object]]:
    return [live.pod(f"{gang}-{i}", gang, count) for i in range(count)]


async def test_a_gang_is_measured_from_its_last_pod_to_its_binding(home: live.Cluster) -> None:
    await home.start()
    await home.create(*pods("g", 3))
    await home.bound("g-0", "g-1", "g-2")
    await reaches(home, 1, "gang_bound_seconds_count", waited="false")
    assert value(home, "gang_written_seconds_count", waited="false") == 1
    assert 0 < (value(home, "gang_written_seconds_sum", waited="false") or 0) < patient(10)
    assert value(home, "plan_pods_sum") == 3
    assert value(home, "decision_duration_seconds_count", outcome="start") == 1
    for stage in ("free", "record", "claims", "release", "status", "write"):
        assert value(home, "write_duration_seconds_count", stage=stage, result="ok") == 1, stage
    assert value(home, "api_requests_total", verb="replace", resource="resourceclaims/status", code="200") == 3
    assert value(home, "api_requests_total", verb="create", resource="gangplacements", code="201") == 1
    assert (value(home, "turn_duration_seconds_count") or 0) >= 2


async def test_the_fleet_is_told_by_model_state_and_level(home: live.Cluster) -> None:
    await home.start()
    model = "H100-SXM5-80GB"
    assert value(home, "gpus", model=model, state="free") == 32
    await home.create(*pods("g", 3))
    await home.bound("g-0", "g-1", "g-2")
    assert value(home, "gpus", model=model, state="used") == 24
    assert value(home, "gpus", model=model, state="free") == 8
    assert value(home, "domain_free_gpus_max", level="rack", model=model) == 8
    assert value(home, "idle_domains", level="node", model=model) == 1
    assert value(home, "domains", level="node", model=model) == 4
    assert value(home, "placed_gangs", level="rack") == 1
    assert value(home, "tenant_gpus", tenant="default") == 24
    assert value(home, "tenant_share_ratio", tenant="default") == 0.75
    assert home.scheduler is not None and home.scheduler.loop is not None
    predicted = home.scheduler.loop.machine.placed_gangs["default/gang-g"].placement.bandwidth_mb_s
    assert predicted > 0
    exported = value(home, "predicted_bandwidth_bytes_per_second", level="rack", statistic="min")
    assert exported == predicted * 1e6


async def test_who_waits_is_reported_with_the_reason_and_how_long(home: live.Cluster) -> None:
    await home.start()
    await home.create(*pods("first", 3))
    await home.bound("first-0", "first-1", "first-2")
    await home.create(*pods("second", 2))
    await reaches(home, 1, "gangs", state="Waiting")
    assert value(home, "waiting_gangs", reason="InsufficientGPUs", tenant="default") == 1
    before = value(home, "oldest_wait_seconds", tenant="default")
    await asyncio.sleep(0.1)
    after = value(home, "oldest_wait_seconds", tenant="default")
    assert before is not None and after is not None and 0.1 <= after - before < patient(5)
    for i in range(3):
        await home.api.delete(f"/api/v1/namespaces/default/pods/first-{i}")
    await home.bound("second-0", "second-1")
    await reaches(home, 1, "gang_bound_seconds_count", waited="true")
    assert value(home, "waiting_gangs", reason="InsufficientGPUs", tenant="default") is None
    assert value(home, "gang_bound_seconds_count", waited="false") == 1


class Faulty(client.Client):
    """Refuses requests on one resource, so many times."""

    method, ending, status, times, refused = "", "", 0, 0, 0

    async def open(self, method: str, path: str, *rest: object, **more: object) -> object:
        watches = "watch" in (more.get("params") or {})
        asked = "WATCH" if watches else method
        if asked == self.method and path.endswith(self.ending) and self.refused < self.times:
            self.refused += 1
            raise errors.ApiError(self.status, "Test", "refused by the test")
        return await super().open(method, path, *rest, **more)


async def test_a_plan_that_fails_is_counted(home: live.Cluster) -> None:
    async with await Faulty.connect(home.kubeconfig) as api:
        api.method, api.ending, api.status, api.times = "POST", "gangplacements", 422, 1
        inner, home.api = home.api, api
        await home.start()
        home.api = inner
        await home.create(*pods("g", 2))
        await home.bound("g-0", "g-1")
        await reaches(home, 1, "write_duration_seconds_count", stage="write", result="ok")
        assert value(home, "failed_plans_total") == 1
        assert value(home, "write_duration_seconds_count", stage="record", result="failed") == 1
        assert value(home, "api_requests_total", verb="create", resource="gangplacements", code="422") == 1
        await home.stop()


async def test_a_broken_watch_of_a_quiet_kind_is_young_again_when_it_is_open(tmp_path: Path) -> None:
    async with embedded.Server("1.37") as server:
        path = server.kubeconfig(tmp_path / "kubeconfig")
        async with await Faulty.connect(path) as api:
            api.method, api.ending, api.status, api.times = "WATCH", "/nodes", 500, 3
            scheduler = app.Scheduler(config.Config(leader_elect=False, port=0), api, "test")
            cache, watched = caches.ClusterCache(api), scheduler.meters.watches
            cache.store.heard = watched.heard
            scheduler.loop = type("Shell", (), {"cache": cache})()  # all that the watches' metrics ask of a shell
            task = asyncio.create_task(cache.store.run())
            try:
                await cache.store.wait_synced(patient(10))
                await until(lambda: api.refused >= 1)
                await until(lambda: age(watched, "nodes") > 0)
                assert age(watched, "pods") == 0 and "nodes" in cache.store.trouble
                await until(lambda: age(watched, "nodes") == 0)
                assert api.refused == 3 and "nodes" not in cache.store.trouble
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            count = scheduler.meters.registry.get_sample_value
            assert count("muster_mirror_interruptions_total", {"kind": "nodes"}) == 3
            assert count("muster_mirror_interruptions_total", {"kind": "pods"}) == 0


def age(watched: object, kind: str) -> float:
    for family in watched.collect():
        for sample in family.samples:
            if sample.name == "muster_mirror_age_seconds" and sample.labels["kind"] == kind:
                return float(sample.value)
    raise AssertionError(f"no age of {kind}")


async def test_writes_of_a_term_that_has_ended_are_counted() -> None:
    refused: list[int] = []
    pen = fenced_client.FencedClient(None, 3, is_leader=lambda: False, on_fenced=lambda: refused.append(1))
    with pytest.raises(fenced_client.Fenced):
        await pen.patch("/api/v1/namespaces/ml/pods/w-0", {})
    with pytest.raises(fenced_client.Fenced):
        pen.raise_if_written_by_later_leader({"metadata": {"annotations": {fenced_client.TERM: "4"}}})
    pen.raise_if_written_by_later_leader({"metadata": {"annotations": {fenced_client.TERM: "3"}}})
    assert len(refused) == 2


async def test_the_server_tells_all_of_them(home: live.Cluster) -> None:
    [port] = ports.free(1)
    await home.start(port=port)
    text = await asyncio.to_thread(fetch, f"http://127.0.0.1:{port}/metrics")
    assert 'muster_gpus{model="H100-SXM5-80GB",state="free"} 32.0' in text
    assert "muster_leader 1.0" in text
    assert "_created" not in text


async def test_answers_of_filter_are_counted_by_how_many_nodes_are_left() -> None:
    face = server.Routes(lambda: None)
    deciding = given.decided(3)
    for names, gpus in ((["n-0", "n-1"], 1), (["n-0", "elsewhere"], 1), (["n-0"], 99), (["n-2"], 99)):
        face.answer("filter", deciding, given.body(names, gpus))
    count = face.metrics.registry.get_sample_value
    verdicts = {word: count("muster_extender_verdicts_total", {"verdict": word}) for word in server.VERDICTS}
    assert verdicts == {"all": 1, "some": 1, "none": 2}


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=patient(5)) as answer:
        return str(answer.read().decode())


@pytest.mark.parametrize(
    ("path", "wanted"),
    [
        ("/api/v1/pods", "pods"),
        ("/api/v1/namespaces/ml/pods/w-0/status", "pods/status"),
        ("/apis/muster.dev/v1alpha1/namespaces/ml/gangplacements/gang-x", "gangplacements"),
        ("/api/v1/namespaces/ml", "namespaces"),
        ("/api/v1/nodes/status", "nodes"),
        ("/version", "other"),
    ],
)
def test_a_resource_is_read_from_the_path(path: str, wanted: str) -> None:
    assert requests.resource(path) == wanted


async def test_running_pods_have_their_tenant_and_workload(home: live.Cluster) -> None:
    await home.start()
    replica, alone = live.pod("chat-abc-x"), live.pod("alone")
    # The garbage collector only checks that some object has the owner's UID.
    uid = (await home.api.get("/api/v1/namespaces/default"))["metadata"]["uid"]
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "chat-abc", "uid": uid, "controller": True}
    replica["metadata"] |= {"ownerReferences": [owner], "labels": {"pod-template-hash": "abc"}}
    alone["metadata"]["labels"] = {"muster.dev/tenant": "vision"}
    await home.create(*pods("g", 2), replica, alone)
    await home.bound("g-0", "g-1", "chat-abc-x", "alone")
    await home.create(*pods("waits", 2))
    await reaches(home, 1, "gangs", state="Waiting")
    assert home.scheduler is not None
    [family] = (each for each in home.scheduler.meters.registry.collect() if each.name == "muster_pod_info")
    assert sorted(tuple(sample.labels.values()) for sample in family.samples) == [
        ("default", "alone", "vision", "pod-alone"),
        ("default", "chat-abc-x", "default", "deployment-chat"),
        ("default", "g-0", "default", "gang-g"),
        ("default", "g-1", "default", "gang-g"),
    ]
