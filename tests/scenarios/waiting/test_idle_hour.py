"""A full cluster with a queue, in which nothing happens, costs next to nothing; and what does happen is still noticed."""

import asyncio
import contextlib
import math
from collections import Counter

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.controller.kueue import check_controller
from scheduler.controller.lifecycle.holds import unknown_schedulers
from scheduler.core.forecast import start_times
from scheduler.core.gang import events
from scheduler.core.model import names
from scheduler.core.snapshot import snapshots
from scheduler.programs.service import config
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import (
    accountants,
    forecast_workers,
    forecasts,
    job_permissions,
    lost_records,
    usage_records,
)
from tests.support import clocks, episodes, invariants, live, mock_clusters

HOUR_S = 3600


def labelled(*given, **notes):
    pod = live.pod(*given, **notes)
    pod["metadata"]["labels"] = {}
    return pod


@pytest.fixture
def work(monkeypatch):
    """Count what the scheduler does. A forecast takes `work.forecast_s`, and names a start in `work.wait_s`."""

    class Work(Counter):
        forecast_s, wait_s = 0.0, math.inf

    done = Work()

    def counted(owner, name, word):
        usual = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *args, **named: done.update([word(*args)]) or usual(*args, **named))

    async def ask(_, machine, past):
        done["forecasts"] += 1
        await asyncio.sleep(done.forecast_s)
        start = machine.now + min(done.wait_s, 5 * HOUR_S)
        return dict.fromkeys(machine.queue.waiting, start_times.StartForecast(start - 10, start, start + 10))

    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    monkeypatch.setattr(forecast_workers.Worker, "ask", ask)
    monkeypatch.setattr(check_controller, "TICK_S", 60.0)  # there is no Kueue, and each tick takes the test's time
    counted(control_loop.ControlLoop, "turn", lambda _: "turns")
    counted(unknown_schedulers, "_ignored", lambda *_: "scans of pods")
    counted(lost_records, "_listed", lambda _: "lists of records")
    counted(client.Client, "request", lambda _, method, *more: method)
    return done


@contextlib.asynccontextmanager
async def full_cluster(folder, work, fleet="hgx-h100=2", **notes):
    async with episodes.running_cluster(folder, fleet, {"queue": "skip", "patience_s": 0}) as cluster:
        account = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": usage_records.NAME}}
        await cluster.home.api.create(paths.of("v1", "configmaps", config.Config().namespace), account)
        for gang in ("runs", "first", "second", "third"):
            await cluster.home.create(*(labelled(f"{gang}-{rank}", gang, 2, **notes) for rank in range(2)))
            await asyncio.sleep(10)
        await asyncio.sleep(lost_records.RELIST_S + 100)
        work.clear()
        yield cluster


def test_an_idle_hour_has_no_turn_no_forecast_no_list_and_writes_only_the_account(tmp_path, monkeypatch, work):
    async def live_through():
        async with full_cluster(tmp_path, work, expected_seconds="36000") as cluster:
            await asyncio.sleep(HOUR_S)
            assert len(cluster.home.scheduler.loop.expected) == 3
            # These writes let the next leader tell a quiet cluster from an outage.
            assert work.pop("PATCH") == HOUR_S / accountants.QUIET_SAVE_S
            assert work.pop("POST") == HOUR_S / job_permissions.REFRESH_S  # an access review stores nothing
            assert work.keys() == {"GET"} and work["GET"] <= HOUR_S / lost_records.LOOK_S

            cluster.delete(mock_clusters.RECORDS, "gang-second")
            await asyncio.sleep(lost_records.LOOK_S + 1)
            assert len(invariants.records(cluster)) == 4 and work["lists of records"] == 1

            for rank in range(2):
                cluster.delete("pods", f"first-{rank}", 0)
            await asyncio.sleep(2 * forecasts.REST_S)
            assert len(cluster.home.scheduler.loop.expected) == 2 and work["forecasts"] in (1, 2)

    clocks.run(live_through(), monkeypatch)


@pytest.mark.parametrize("gpus", [0, 1])
def test_a_pod_of_others_needs_a_forecast_at_once_only_if_it_has_gpus(gpus, tmp_path, monkeypatch, work):
    async def live_through():
        async with full_cluster(tmp_path, work, "hgx-h100=3", expected_seconds="36000") as cluster:
            loop = cluster.home.scheduler.loop
            free = loop.compiled.topology.nodes[int(loop.machine.snapshot.free_mask.argmax())].name
            use = snapshots.Grant(0, gpus, snapshots.FULL * gpus, cpu_milli=100)
            loop.core.decide(events.Occupied("pod/other", free, use), loop.clock())
            await asyncio.sleep(2 * forecasts.REST_S)
            assert work["forecasts"] == gpus
            await asyncio.sleep(HOUR_S)
            assert work["forecasts"] == 1

    clocks.run(live_through(), monkeypatch)


@pytest.mark.parametrize("gang", ["runs", "second"])
@pytest.mark.parametrize("key", ["example.com/note", names.EXPECTED_S])
def test_a_change_to_a_gang_needs_a_forecast_only_if_it_matters(gang, key, tmp_path, monkeypatch, work):
    async def live_through():
        async with full_cluster(tmp_path, work, expected_seconds="36000") as cluster:
            for rank in range(2):
                cluster.patch("pods", f"{gang}-{rank}", {"metadata": {"annotations": {key: "600"}}})
            loop = cluster.home.scheduler.loop
            loop.cache.gangs.mark_all()
            loop.cache.pending.wake.set()
            for seconds in (2 * forecasts.REST_S, HOUR_S):
                await asyncio.sleep(seconds)
                assert work["turns"] and work["forecasts"] == (key == names.EXPECTED_S)

    clocks.run(live_through(), monkeypatch)


def test_forecasts_that_expire_at_once_are_made_again_within_their_share_of_a_core(tmp_path, monkeypatch, work):
    async def live_through():
        work.forecast_s, work.wait_s = 10.0, 20.0
        async with full_cluster(tmp_path, work, expected_seconds="36000"):
            await asyncio.sleep(HOUR_S)
            assert work["forecasts"] == pytest.approx(HOUR_S * forecasts.IDLE_SHARE / work.forecast_s, abs=1.5)

    clocks.run(live_through(), monkeypatch)


def test_nothing_is_computed_where_no_run_time_is_known(tmp_path, monkeypatch, work):
    async def live_through():
        async with full_cluster(tmp_path, work) as cluster:
            await cluster.home.create(labelled("late"))
            await asyncio.sleep(2 * forecasts.REST_S)
            assert work["turns"] and not work["forecasts"]

    clocks.run(live_through(), monkeypatch)


def test_gangs_of_an_unknown_scheduler_sleep_until_its_probe_changes(tmp_path, monkeypatch, work):
    async def live_through():
        async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
            probe, *held = (labelled(name) for name in ("probe", "a", "b"))
            del probe["spec"]["schedulingGates"], probe["spec"]["resourceClaims"]
            for pod in (probe, *held):
                pod["spec"]["schedulerName"] = "nobody"
                await cluster.home.create(pod)
                await asyncio.sleep(20)
            work.clear()
            await asyncio.sleep(300)
            machine = cluster.home.scheduler.loop.machine
            assert not (work["turns"] or work["scans of pods"] or len(machine.placed_gangs))
            cluster.delete("pods", "probe", 0)
            await asyncio.sleep(2)
            assert len(machine.placed_gangs)

    clocks.run(live_through(), monkeypatch)
