"""Forecasts of a scheduler that runs, against the embedded API server: how many starts fall into the interval first said.

    python -m benchmarks.cluster.forecasts_live --minutes 1000

Jobs of one pod come and go at random. The scheduler knows nothing of them but how long earlier ones ran. Time passes only while
nothing happens, so the run takes a few minutes, and a busy machine changes nothing.
"""

import asyncio
import random
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

import click
import pytest

from scheduler.core.forecast import start_times
from scheduler.programs.service.loop import control_loop
from tests.support import clocks, live, mock_clusters

NODES = 8
GPUS = (("four", 4), ("eight", 8))
LASTS_S = 600.0
"""Median of the run times; a third of the jobs run twice as long, or half as long. Waits that differ by less than a minute are
alike for forecasts.
"""

SPREAD = 0.7
LOAD = 1.05
"""GPU-seconds asked for, as a share of the fleet's: the queue grows slowly."""

LOOK_S = 1.0


@dataclass(slots=True, eq=False)
class Run:
    """What was said and what happened, by the keys of the gangs."""

    home: live.Cluster
    dice: random.Random
    said: dict[str, start_times.StartForecast] = field(default_factory=dict)
    judged: list[bool] = field(default_factory=list)
    early: int = 0
    _ends: dict[str, float] = field(default_factory=dict)
    _met: set[str] = field(default_factory=set)

    @property
    def loop(self) -> control_loop.ControlLoop:
        """Return the scheduler's loop."""
        assert self.home.scheduler is not None and self.home.scheduler.loop is not None
        return self.home.scheduler.loop

    async def submit(self, jobs: int) -> None:
        """Create jobs at random times."""
        mean_gpus = sum(gpus for _, gpus in GPUS) / len(GPUS)
        mean_s = LASTS_S * 1.28 * mean_gpus / (8 * NODES * LOAD)
        for number in range(jobs):
            await asyncio.sleep(self.dice.expovariate(1 / mean_s))
            claim = self.dice.choice(GPUS)[0]
            await self.home.create(live.pod(f"job-{number}", f"job-{number}", 1, claim=claim))

    async def look(self) -> None:
        """Note what is said and who starts; end the jobs whose time is over."""
        while True:
            await asyncio.sleep(LOOK_S)
            for name, expected in self.loop.expected.items():
                self.said.setdefault(name, expected)
            now = self.loop.clock()
            for placed in list(self.loop.machine.placed_gangs):
                name = placed.gang.name
                if name not in self._met:
                    self._met.add(name)
                    self._ends[name] = now + LASTS_S * self.dice.lognormvariate(0, SPREAD)
                    self._judge(name, placed.since)
            for name in [name for name, end in self._ends.items() if end <= now]:
                del self._ends[name]
                job = name.rpartition("/")[2].removeprefix("gang-")
                await self.home.api.delete(f"/api/v1/namespaces/default/pods/{job}", grace_s=0)

    def _judge(self, name: str, started: float) -> None:
        if name in self.said:
            said = self.said[name]
            self.judged.append(said.earliest <= started <= said.latest)
            self.early += started < said.earliest


async def measured(minutes: float, seed: int) -> Run:
    """Let jobs come for some minutes."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), f"hgx-h100={NODES}") as home:
            await home.start()
            run = Run(home, random.Random(seed))
            tasks = [asyncio.create_task(run.submit(1_000_000)), asyncio.create_task(run.look())]
            await asyncio.wait(tasks, timeout=60 * minutes, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                if task.done():
                    task.result()
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            return run


@click.command()
@click.option("--minutes", default=400.0, show_default=True, help="For how long jobs come.")
@click.option("--seed", default=1, show_default=True, help="Of the jobs.")
def command(minutes: float, seed: int) -> None:
    """Say how many starts fell inside the 80 % interval that was first said."""
    with pytest.MonkeyPatch.context() as patched:
        mock_clusters.quiet_scheduler(patched, looks_ahead=True)
        run = clocks.run(measured(minutes, seed), patched)
    count = len(run.judged)
    if not count:
        raise click.ClickException("no gang waited for long enough to have a forecast")
    click.echo(f"{100 * sum(run.judged) / count:.1f} % of {count} starts inside ({run.early / count:.0%} before it)")


if __name__ == "__main__":
    command()
