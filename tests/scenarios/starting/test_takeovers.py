"""A standby leads without reading the cluster again, and a start serves the head of a long queue first."""

import asyncio
from collections import Counter

import pytest
import structlog

from scheduler.common.apiserver import paths
from scheduler.controller.writer import claim_writer, fenced_client, plan_writer
from scheduler.core.gang import decision_machine
from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store
from scheduler.programs.service import app
from scheduler.programs.service.loop import control_loop
from scheduler.record import journals, replays
from tests.support import live
from tests.support.direct_binding import both_ways
from tests.support.standbys import second, until

__all__ = ["both_ways"]  # fixtures

PODS = paths.of("v1", "pods", "default")


@pytest.fixture
async def home(tmp_path, monkeypatch):
    monkeypatch.setattr(app, "LEASE", {"lease_s": 600, "renew_s": 500.0, "retry_s": 0.5})
    monkeypatch.setattr(informer_store, "FEW", 0)  # every kind that has objects counts as too large for a list
    async with live.cluster(tmp_path) as home:
        await home.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        await home.start(leader_elect=True)
        await until(home, lambda: home.scheduler.leading)
        yield home


async def gang(home, name, size, claim="eight", priority=0):
    members = [live.pod(f"{name}-{rank}", name, size, claim) for rank in range(size)]
    if priority:
        for pod in members:
            pod["spec"] |= {"priority": priority, "preemptionPolicy": "Never"}  # It only goes first in the queue.
    await home.create(*members)
    return [pod["metadata"]["name"] for pod in members]


async def plain_pod(home, name, node, cpu="1", **metadata):
    container = {"name": "main", "image": "test", "resources": {"requests": {"cpu": cpu}}}
    spec = {"containers": [container], "nodeName": node}
    await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, **metadata}, "spec": spec})


def queued(machine):
    return [entry.gang.name for entry in machine.queue.entries_in_order()]


def state(loop):
    """Return all that the next decisions depend on."""
    machine, snapshot = loop.machine, loop.machine.snapshot
    free = snapshot.gpu_free, snapshot.cpu_free, snapshot.memory_free, snapshot.pods_free, snapshot.up
    return {
        "free": [array.tolist() for array in free],
        "held": {holding.gang.name: (holding.gang, holding.placement.grants) for holding in machine.placed_gangs},
        "queue": [(entry.gang, entry.submission_number) for entry in machine.queue.entries_in_order()],
        "reported": dict(loop.foreign.reported),
        "taken": {holder: machine.foreign.grant_charged_to(holder) for holder in machine.foreign._by_holder},
        "foreign": (
            machine.foreign.terminating.copy(),
            dict(machine.foreign.members),
            machine.foreign.lowest_preemptible_priority,
        ),
        "gangs": {key: (each.state, each.status.message) for key, each in loop.tracked.items()},
        "mirror": {kind: dict(loop.cache.store[kind]) for kind in ("nodes", "pods", "claims", "slices")},
    }


@pytest.mark.parametrize("lagging", ["pods", "resourceclaims"])
async def test_a_new_leader_decides_nothing_while_a_watch_lags(home, monkeypatch, lagging):
    await home.bound(*await gang(home, "old", 1))
    late = [live.pod(f"late-{rank}", "late", 3) for rank in range(3)]
    async with second(home, monkeypatch) as standby:
        await home.create(*late[:2])
        await asyncio.sleep(2)
        standby.lagging.add(lagging)
        await home.bound(*await gang(home, "unseen", 3))
        await home.create(late[2])
        await asyncio.sleep(2)
        before = await home.claims()
        await home.stop()
        standby.requests.clear()
        await asyncio.sleep(10)
        assert "gangplacements" in standby.lists(), "it has the Lease"
        assert not standby.scheduler.leading and not standby.writes()
        standby.lagging.clear()
        await until(home, lambda: standby.scheduler.leading)
        await asyncio.sleep(2)
        machine = standby.scheduler.loop.machine
        assert {holding.gang.name for holding in machine.placed_gangs} == {"default/gang-old", "default/gang-unseen"}
        assert queued(machine) == ["default/gang-late"] and await home.claims() == before
        assert standby.lists().isdisjoint({"pods", "resourceclaims", "nodes", "resourceslices"})


@pytest.mark.proof
async def test_a_plan_that_was_half_written_is_finished_and_seen_before_the_first_decision(home, monkeypatch):
    await home.bound(*await gang(home, "old", 1))
    async with second(home, monkeypatch) as standby:
        with monkeypatch.context() as paused:
            paused.setattr(claim_writer.ClaimWriter, "allocate_all", lambda *_, **__: asyncio.Event().wait())
            members = await gang(home, "half", 3)
            await asyncio.sleep(2)
            await gang(home, "rival", 3, priority=10)
            await asyncio.sleep(2)
            plan = (await home.placement("gang-half"))["spec"]["plan"]
            assert list(await home.claims()) == ["old-0"]
            standby.lagging_after_writes.add("resourceclaims")
            await home.stop()
        await asyncio.sleep(5)
        assert len(await home.claims()) == 4 and not standby.scheduler.leading
        standby.lagging_after_writes.clear()
        standby.lagging.clear()
        await until(home, lambda: standby.scheduler.leading)
        assert await home.bound(*members) == {pod["name"]: pod["node"] for pod in plan["pods"]}
        await asyncio.sleep(2)
        assert queued(standby.scheduler.loop.machine) == ["default/gang-rival"]
        assert standby.scheduler.loop.machine.decision_count == 0


async def test_a_standby_that_begins_to_lead_has_the_state_of_a_cold_start(home, monkeypatch):
    nodes = sorted(name for _, name in home.server.store.of("nodes"))
    for number in range(20):
        await plain_pod(home, f"web-{number}", nodes[number % 4])
    await plain_pod(home, "huge", nodes[3], cpu="50")
    await plain_pod(home, "slow", nodes[0], finalizers=["test/stays"])
    ends = await gang(home, "ends", 1)
    await home.bound(*ends, *await gang(home, "runs", 2, "four"))
    async with second(home, monkeypatch) as standby:
        await home.bound(*await gang(home, "later", 1))
        await plain_pod(home, "member", nodes[1], annotations={names.GANG_NAME: "helpers", names.GANG_SIZE: "1"})
        await gang(home, "waits", 4)
        await gang(home, "first", 4, priority=10)
        await home.create(live.pod("short-0", "short", 2))
        for name in (*ends, "web-0"):
            await home.api.delete(f"{PODS}/{name}", grace_s=0)
        await home.api.delete(f"{PODS}/slow", grace_s=3600)
        await home.api.patch(f"/api/v1/nodes/{nodes[2]}", {"spec": {"unschedulable": True}})
        await home.api.patch(f"/api/v1/nodes/{nodes[1]}/status", {"status": {"allocatable": {"cpu": "60"}}})
        await asyncio.sleep(5)
        assert standby.scheduler.loop.packed.topology is not standby.scheduler.loop.compiled.topology
        cache = standby.scheduler.loop.cache
        assert {"default/gang-runs", "default/gang-waits"} <= cache.gangs.derived.keys() and not cache.pending.gangs
        standby.lagging.add("pods")
        await home.api.delete(f"{PODS}/web-1", grace_s=0)
        await home.api.patch(f"{PODS}/web-2/status", {"status": {"phase": "Succeeded"}})
        await plain_pod(home, "web-1", nodes[3], cpu="2")
        assert not standby.writes()
        await home.stop()
        await asyncio.sleep(1)
        standby.lagging.clear()
        await until(home, lambda: standby.scheduler.leading)
        await asyncio.sleep(2)
        assert standby.scheduler.loop.cache is cache
        warm = state(standby.scheduler.loop)
    await home.start()
    await asyncio.sleep(2)
    assert warm == state(home.scheduler.loop)
    assert len(warm["held"]) == len(warm["queue"]) == 2 and len(warm["reported"]) > 20
    [term] = journals.terms(home.folder / "audit")
    assert replays.replay(home.folder / "audit", term).difference is None


async def test_a_start_serves_the_true_head_first_and_leaves_true_statuses_alone(home, monkeypatch):
    monkeypatch.setattr(decision_machine, "BACKLOG_BATCH_SIZE", 2)
    running = await gang(home, "runs", 4)
    await home.bound(*running)
    queue = [f"default/gang-w{number}" for number in range(12, 0, -1)]  # against the order of lists
    for key in queue:
        await gang(home, key.removeprefix("default/gang-"), 4)
        await asyncio.sleep(0.2)
    await gang(home, "y", 4, priority=10)
    await asyncio.sleep(10)
    assert queued(home.scheduler.loop.machine) == ["default/gang-y", *queue]
    await home.stop()
    for name in running:
        await home.api.delete(f"{PODS}/{name}", grace_s=0)
    await asyncio.sleep(2)
    async with second(home, monkeypatch) as leader:
        await home.bound(*(f"y-{rank}" for rank in range(4)))
        await asyncio.sleep(2)
        assert queued(leader.scheduler.loop.machine) == queue
        written = Counter(path.partition("gangplacements/")[2].partition("/")[0] for _, path in leader.writes())
        assert written["gang-y"] and not any(written[key.removeprefix("default/")] for key in queue)


async def test_a_start_lists_the_gangs_that_it_has_yet_to_queue_and_restores_their_order(home, monkeypatch):
    monkeypatch.setattr(control_loop, "BUDGET_S", 0.0)
    await home.bound(*await gang(home, "runs", 4))
    for number in range(9, 0, -1):  # large gangs go first, so neither names nor ages give the order
        await gang(home, f"w{number}", *[(4, "eight"), (2, "eight"), (2, "four")][number % 3])
        await asyncio.sleep(0.2)
    await asyncio.sleep(10)
    queue = queued(home.scheduler.loop.machine)
    assert queue == [f"default/gang-w{number}" for number in (9, 7, 6, 4, 3, 1, 8, 5, 2)]
    await home.stop()
    tracked, listed, turn = [], [], control_loop.ControlLoop.turn

    def noted(loop):
        tracked.append(len(loop.tracked))
        turn(loop)
        listed.append(len(loop.tracked) + len(loop.untracked()))

    monkeypatch.setattr(control_loop.ControlLoop, "turn", noted)
    async with second(home, monkeypatch) as leader:
        await until(home, lambda: queued(leader.scheduler.loop.machine) == queue)
    assert (tracked[0], set(listed)) == (1, {1 + 9})
    as_leader = leader.requests[leader.requests.index(("LIST", paths.of(names.API_VERSION, names.PLURAL))) :]
    assert as_leader.count(("LIST", paths.of("v1", "pods"))) == 1


@pytest.mark.parametrize(("error", "defects"), [(fenced_client.Fenced, 0), (ZeroDivisionError, 1)])
async def test_a_write_that_outlasts_its_term_is_no_defect(home, monkeypatch, error, defects):
    async def fail(*_):
        raise error("the term 1 of this process has ended")

    raised = []
    monkeypatch.setattr(plan_writer.PlanWriter, "start_gang", fail)
    monkeypatch.setattr(asyncio.get_running_loop(), "call_exception_handler", raised.append)
    with structlog.testing.capture_logs() as logs:
        await gang(home, "late", 2)
        await until(home, lambda: any(each.get("task") == "write default/gang-late" for each in logs))
    assert len(raised) == sum(each["log_level"] == "error" for each in logs) == defects


async def test_a_standby_takes_over_the_last_accepted_policy_and_follows_its_changes(home, monkeypatch):
    policies = paths.of(names.API_VERSION, "scoringpolicies")

    async def becomes(generation, rule):
        async def evaluated():
            return (await home.api.get(f"{policies}/ours")).get("status", {}).get("observedGeneration") == generation

        await home.api.patch(f"{policies}/ours", {"spec": {"pods": {"rule": rule}}})
        await home.until(evaluated)

    spec = {"appliesTo": {"cluster": True}, "pods": {"rule": "random"}}
    item = {"apiVersion": names.API_VERSION, "kind": "ScoringPolicy", "metadata": {"name": "ours"}, "spec": spec}
    await home.api.create(policies, item)
    async with second(home, monkeypatch) as replica:
        await becomes(2, "packing")
        await becomes(3, "pakcing")
        await home.stop()
        await until(home, lambda: replica.scheduler.leading)
        assert replica.scheduler.loop.machine.scoring.policy.spec.pods.rule == "packing"
        await becomes(4, "fgd")
        assert replica.scheduler.loop.machine.scoring.policy.spec.pods.rule == "fgd"
