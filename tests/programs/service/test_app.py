"""Replicas: one leads, the others answer read-only, and take over from what is in the API alone."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from scheduler.common.apiserver import paths
from scheduler.common.http import extender_messages
from scheduler.controller.writer import recovery
from scheduler.core.model import names
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import control_loop
from scheduler.record import journals, replays
from tests.endpoints.explain import questions
from tests.support import live
from tests.support.cluster_pods import left_to_kube_scheduler


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    # A Lease changes hands here because it is given back; it never expires, however slow the machine is.
    monkeypatch.setattr(app, "LEASE", {"lease_s": 600, "renew_s": 500.0, "retry_s": 0.05})
    async with live.cluster(tmp_path) as cluster:
        await cluster.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        yield cluster


@contextlib.asynccontextmanager
async def replica(home: live.Cluster, name: str, port: int = 0) -> AsyncIterator[app.Scheduler]:
    scheduler = app.Scheduler(config.Config(port=port, host="127.0.0.1"), home.api, name)
    task = asyncio.create_task(scheduler.run())
    try:
        yield scheduler
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def true(ask: Any) -> bool:
    return bool(ask())


async def is_ready(scheduler: app.Scheduler) -> bool:
    async with aiohttp.request("GET", f"http://127.0.0.1:{scheduler.config.port}/readyz") as answer:
        return answer.ok


async def machines(home: live.Cluster) -> list[str]:
    """Return the names of all nodes."""
    return sorted(node["metadata"]["name"] for node in (await home.api.list("/api/v1/nodes"))[0])


async def feasible(
    home: live.Cluster, scheduler: app.Scheduler, name: str, spec: extender_messages.PodSpec | None = None
) -> list[str] | None:
    """Return where a replica lets a pod go, None between two terms; raises `BadRequest` for what it can't read of the pod."""
    deciding, item = scheduler.decisions(), (await home.pods())[name]
    if deciding is None:
        return None
    pod = extender_messages.Pod(
        extender_messages.Metadata(name=name, namespace="default", uid=item["metadata"]["uid"]), spec
    )
    return list(deciding.filter(pod, await machines(home)).feasible)


@pytest.mark.regression
async def test_nobody_is_answered_from_what_a_standby_knew_while_it_begins_to_lead(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It lets pods go then that it has no plan of yet."""
    reached, held, recover = asyncio.Event(), asyncio.Event(), recovery.recover_unfinished_plans

    async def slow(writer: Any) -> int:
        reached.set()
        async with asyncio.timeout(live.WAIT_S):
            await held.wait()
        return await recover(writer)

    async with contextlib.AsyncExitStack() as second:
        async with replica(home, "one") as first:
            await home.until(lambda: true(lambda: first.leading))
            other = await second.enter_async_context(replica(home, "two", questions.free_port()))
            await home.until(lambda: true(lambda: other.decisions() is not None))
            monkeypatch.setattr(recovery, "recover_unfinished_plans", slow)
        async with asyncio.timeout(live.WAIT_S):
            await reached.wait()
        assert other.decisions() is None and other.present() is None
        assert await is_ready(other), "the webhook needs its only replica"
        monkeypatch.setattr(app, "BETWEEN_TERMS_S", 0.0)
        assert not await is_ready(other), "a takeover that hangs leaves a stale cache"
        held.set()
        await home.until(lambda: true(lambda: other.leading and other.decisions() is not None))


async def test_the_second_takes_over_and_leaves_what_runs_alone(home: live.Cluster) -> None:
    async with contextlib.AsyncExitStack() as second:
        async with replica(home, "one") as first:
            await home.until(lambda: true(lambda: first.leading))
            other = await second.enter_async_context(replica(home, "two"))
            await home.until(lambda: true(lambda: other.loop is not None))
            await home.create(*(live.pod(f"a-{i}", "first", 2) for i in range(2)))
            await home.bound("a-0", "a-1")
            assert not other.leading
        before = await home.claims()
        await home.until(lambda: true(lambda: other.leading))
        await home.create(*(live.pod(f"b-{i}", "second", 2) for i in range(2)))
        await home.bound("b-0", "b-1")
        assert before.items() <= (await home.claims()).items()


async def test_a_replica_that_stands_by_answers_by_what_is_taken(home: live.Cluster) -> None:
    async with replica(home, "one") as first, replica(home, "two") as other:
        await home.until(lambda: true(lambda: first.leading and other.loop is not None))
        standby = other if first.leading else first
        await home.create(*(live.pod(f"a-{i}", "first", 2) for i in range(2)))
        nodes = await home.bound("a-0", "a-1")
        await home.create(*left_to_kube_scheduler("late"))
        left = [name for name in await machines(home) if name not in nodes.values()]

        async def answers() -> bool:
            return await feasible(home, standby, "late") == left

        await home.until(answers)


async def test_a_standby_that_is_behind_refuses_no_pod_that_a_leader_has_let_go(home: live.Cluster) -> None:
    """To it the pod has its gate yet, and others have all devices; kube-scheduler asks about no pod that has a gate."""
    async with replica(home, "one") as first, replica(home, "two") as other:
        await home.until(lambda: true(lambda: first.leading and other.loop is not None))
        standby = other if first.leading else first
        every = await machines(home)
        await home.create(*(live.pod(f"a-{i}", "first", len(every)) for i in range(len(every))))
        await home.bound(*(f"a-{i}" for i in range(len(every))))
        await home.create(live.pod("gated", "second", 2), live.pod("free", gated=False))

        async def answers() -> bool:
            answers = {
                name: await feasible(home, standby, name, extender_messages.PodSpec()) for name in ("gated", "free")
            }
            return answers == {"gated": every, "free": []}

        await home.until(answers)


async def test_what_a_pod_asks_for_is_looked_up_again_when_its_class_changes(home: live.Cluster) -> None:
    async with replica(home, "one") as leader:
        await home.until(lambda: true(lambda: leader.leading))
        await home.create(*left_to_kube_scheduler("free"))

        async def everywhere() -> bool:
            return await feasible(home, leader, "free") == await machines(home)

        await home.until(everywhere)
        name = "gpu.muster.dev"
        path = paths.of(paths.RESOURCE, "deviceclasses", name=name)
        item = await home.api.get(path)
        item["spec"]["selectors"] = [
            {"cel": {"expression": f'device.driver == "{name}" && device.attributes["{name}"].type == "none"'}}
        ]
        await home.api.replace(path, item)

        async def barred() -> bool:
            try:
                return await feasible(home, leader, "free") == []
            except extender_messages.BadRequest:
                return True

        await home.until(barred)


async def test_a_replica_that_can_not_follow_the_cluster_any_more_answers_nobody(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with replica(home, "one") as first:
        await home.until(lambda: true(lambda: first.leading))
        other = app.Scheduler(config.Config(port=0, host="127.0.0.1"), home.api, "two")
        standing = asyncio.create_task(other.run())
        await home.until(lambda: true(lambda: other.loop is not None))
        assert other.loop is not None

        def broken() -> None:
            raise RuntimeError("a defect")

        monkeypatch.setattr(control_loop.ControlLoop, "turn", lambda self: broken() if not self.leads else None)
        other.loop.cache.pending.wake.set()
        await home.until(lambda: true(lambda: other.errors.counts["term"] > 1))
        assert other.decisions() is None and not standing.done()
        standing.cancel()
        await asyncio.gather(standing, return_exceptions=True)


async def test_a_fabric_file_says_where_the_machines_stand(home: live.Cluster, tmp_path: Path) -> None:
    names = sorted(item["metadata"]["name"] for item in (await home.api.list("/api/v1/nodes"))[0])
    file = tmp_path / "fabric.yaml"
    rows = "".join(f"  {name}: [row-{i % 2}]\n" for i, name in enumerate(names))
    file.write_text(f"apiVersion: muster.dev/v1alpha1\nkind: FabricPaths\nlevels: [row]\nnodes:\n{rows}")
    await home.start(fabric=str(file))
    await home.create(*(live.pod(f"a-{i}", "first", 2, required_level="row") for i in range(2)))
    nodes = await home.bound("a-0", "a-1")
    assert len({names.index(node) % 2 for node in nodes.values()}) == 1
    placed = await home.placement("gang-first")
    assert placed is not None and placed["spec"]["plan"]["level"] == "row"


async def state(home: live.Cluster) -> list[str]:
    """Return the version of every object that a scheduler could write."""
    kinds = (
        paths.of("v1", "pods"),
        paths.of(paths.RESOURCE, "resourceclaims"),
        paths.of(names.API_VERSION, names.PLURAL),
    )
    items = [item for kind in kinds for item in (await home.api.list(kind))[0]]
    return sorted(f"{item['metadata']['uid']} {item['metadata']['resourceVersion']}" for item in items)


async def test_a_replica_that_stands_by_answers_every_verb_as_the_leader_does_and_writes_nothing(
    home: live.Cluster,
) -> None:
    async with replica(home, "one") as first, replica(home, "two") as other:
        await home.until(lambda: true(lambda: first.loop and other.loop and (first.leading or other.leading)))
        leader, standby = (first, other) if first.leading else (other, first)
        await home.create(*(live.pod(f"a-{i}", "first", 2, "four") for i in range(2)))
        await home.create(live.pod("firm", "firm", 1, "eight", preemptible="false"))
        where = await home.bound("a-0", "a-1", "firm")
        await home.create(live.pod("late", "never", 2, "eight", gated=False))
        nodes = sorted(each["metadata"]["name"] for each in (await home.api.list("/api/v1/nodes"))[0])
        uid = {name: each["metadata"]["uid"] for name, each in (await home.pods()).items()}

        def asked(which: app.Scheduler) -> dict[str, Any]:
            deciding = which.decisions()
            assert deciding
            pods = {name: extender_messages.Pod(extender_messages.Metadata(name, "default", uid[name])) for name in uid}
            late = pods["late"]
            tried = {node: [uid[name] for name in where if where[name] == node] for node in nodes}
            part = {where["a-0"]: [uid["a-0"]]}
            return {
                "planned": list(deciding.filter(pods["a-0"], nodes).feasible),
                "ranks": [deciding.ranks(pod, nodes).places.tolist() for pod in (pods["a-1"], late)],
                "late": list(deciding.filter(late, nodes).feasible),
                "victims": deciding.preempt(late, tried),
                "part": deciding.preempt(late, part),
                "own": deciding.preempt(pods["a-0"], tried),
            }

        await home.until(lambda: true(lambda: asked(leader) == asked(standby)))

        async def quiet() -> bool:
            then = await state(home)
            await asyncio.sleep(0.3)
            return then == await state(home)

        await home.until(quiet)
        before, answers = await state(home), asked(standby)
        assert answers["planned"] == [where["a-0"]] and answers["own"] == {where["a-0"]: ()}
        assert set(answers["late"]) == set(nodes) - set(where.values()) and answers["part"] == {}
        whole = {where["a-0"]} if where["a-0"] == where["a-1"] else set()
        assert set(answers["victims"]) == whole | set(answers["late"])
        assert asked(standby) == answers and await state(home) == before and not standby.leading


@pytest.mark.parametrize("leader_elect", [True, False])
async def test_a_decision_log_that_is_full_gives_way_to_another(home: live.Cluster, leader_elect: bool) -> None:
    """A volume with a limit would run over, and the kubelet evict the pod with all its logs."""
    await home.start(audit_folder=str(home.folder / "audit"), leader_elect=leader_elect)
    await home.create(live.pod("before-0", "before", 1))
    await home.bound("before-0")
    assert home.scheduler is not None and home.scheduler.loop is not None
    journal = home.scheduler.loop.journal
    assert isinstance(journal, journals.Journal)
    journal.filled()

    async def begun() -> bool:
        return len(journals.terms(home.folder / "audit")) == 2

    await home.create(live.pod("after-0", "after", 1))
    await home.bound("after-0")
    await home.until(begun)
    await home.stop()
    for term in journals.terms(home.folder / "audit"):
        assert replays.replay(home.folder / "audit", term).difference is None
