"""A gang of 64 pods under an endless stream of small jobs starts when it was said; where all may overtake it, it never does."""

import asyncio
import contextlib
from pathlib import Path

import numpy as np
import pytest

from scheduler.core.forecast import start_times
from scheduler.core.gang import queue_config
from scheduler.core.model import fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.inputs import policies
from scheduler.programs.service.replica import forecasts
from simulator import replay, scenario
from simulator.planning import start_forecasts
from simulator.trace import jobs
from tests.support import clocks, live, mock_clusters

PODS, NODES = 64, 66
COMES_S, LASTS_S, END_S = 3600.0, 600.0, 4 * 3600.0
"""When the gang comes, for how long it is said to run, and for how long small jobs are watched."""

PATIENCE_S = 1000.0
"""A gang that needs nearly the whole cluster may be overtaken for the whole patience, which is a week by default."""

LARGE = "large"


def stream(seed: int) -> jobs.Trace:
    """Jobs of one node, of which about 12 run at a time, and the gang; nothing is declared of the small ones."""
    random = np.random.default_rng(seed)
    submit_s = np.arange(0, END_S, 60.0) + random.uniform(0, 60, int(END_S // 60))
    count, pod = len(submit_s), requests.PodRequest(1000, 1024, 8)
    return jobs.build(
        "stream",
        [
            jobs.JobShape(gangs.build_single_pod_gang("small", pod)),
            jobs.JobShape(gangs.Gang(LARGE, (gangs.Role("w", PODS, pod),))),
        ],
        names=[*(f"small-{number}" for number in range(count)), LARGE],
        submit_s=[*submit_s, COMES_S],
        duration_s=[*random.lognormal(6.5, 0.4, count), LASTS_S],
        expected_s=[*np.zeros(count), LASTS_S],
        shape=np.array([0] * count + [1], dtype=np.int32),
    )


def replayed(seed: int, mode: queue_config.Mode) -> replay.Replay:
    trace = stream(seed)
    nodes = {f"n{number}": catalog.build_node_of_model("hgx-h100", f"n{number}") for number in range(NODES)}
    fleet = fabrics.build_from_domain_paths(nodes, dict.fromkeys(nodes, ()), ())
    queue = queue_config.QueueConfig(mode, patience_s=PATIENCE_S if mode == "quick" else 0.0)
    return scenario.Scenario(trace, fleet, policies.load("muster"), scenario.target_of(trace), queue).replay()


@pytest.mark.slow
def test_in_replays() -> None:
    """An interval is for four starts of five, so several streams are drawn. It may have no end, so the median counts too."""
    inside = []
    for seed in range(5):
        running = replayed(seed, "quick")
        [start] = [start for start in start_forecasts.Forecasts(running, COMES_S + 1).run() if start.gang == LARGE]
        assert 0.5 < (start.started_s - COMES_S) / (start.expected.median - COMES_S) < 1.5
        inside.append(start.is_inside)
    assert sum(inside) >= 4
    outcome = replayed(0, "skip").run()
    assert outcome.jobs.start_s[outcome.trace.names == LARGE] > END_S


async def watched(folder: Path, **settings: object) -> tuple[start_times.StartForecast | None, float | None]:
    """Play a stream on a cluster; return what was first said of the gang, and when it started."""
    trace = stream(0)
    async with live.cluster(folder, f"hgx-h100={NODES}") as home:
        await home.start(**settings)
        assert home.scheduler is not None and home.scheduler.loop is not None
        loop, key = home.scheduler.loop, f"default/gang-{LARGE}"

        async def job(row: int) -> None:
            name = str(trace.names[row])
            await asyncio.sleep(trace.submit_s[row])
            if name == LARGE:
                declared = {"expected_seconds": f"{LASTS_S:.0f}"}
                await home.create(*(live.pod(f"{name}-{rank}", name, PODS, **declared) for rank in range(PODS)))
                return
            await home.create(live.pod(name))
            while f"default/pod-{name}" not in loop.machine.placed_gangs:
                await asyncio.sleep(10)
            await asyncio.sleep(trace.duration_s[row])
            await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)

        tasks, said, end = [asyncio.create_task(job(row)) for row in range(len(trace))], None, loop.clock() + END_S / 2
        while key not in loop.machine.placed_gangs and loop.clock() < end:
            said = said or loop.expected.get(key)
            await asyncio.sleep(10)
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        if key not in loop.machine.placed_gangs:
            assert key in loop.machine.queue.waiting
            return said, None
        await home.bound(*(f"{LARGE}-{rank}" for rank in range(PODS)))
        return said, loop.machine.placed_gangs[key].since


@pytest.mark.slow
def test_on_a_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    monkeypatch.setattr(forecasts, "REST_S", COMES_S + 15)  # the first forecast counts; later ones would cost minutes
    said, started = clocks.run(watched(tmp_path, patience_s=PATIENCE_S), monkeypatch)
    assert said is not None and started is not None and said.earliest <= started <= said.latest
    assert abs(started - said.median) < 900


@pytest.mark.slow
def test_on_a_cluster_where_all_may_overtake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    assert clocks.run(watched(tmp_path, queue="skip", patience_s=0), monkeypatch) == (None, None)
