"""The processor time of a newcomer's first commands, as a share of that of release 0.3.0.

Each command counts with its child processes, and has a cache of compiled code of its own, which is empty at first.
"""

import functools
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from benchmarks import figure
from simulator.trace import samples, synthetic
from simulator.trace.formats import muster_columns
from tests.deploy.installation_on_nodes import former_release

FORMER = "458c109b"
ROOT = Path(__file__).parents[1]
PARTS = ("example", "demo", "large")
JOBS, GPUS, LOAD = 50_000, 640, 0.8

SIM = "simulator.cli"
GOAL = ("--goal", "wait p90 < 1h", "--grow", "hgx-h100", "--price", "2.50", "--draws", "0")
EXAMPLE = ("deploy/simulator/examples/workload.yaml", "--fleet", "deploy/simulator/examples/fleet.yaml")


def measurements(former: Path | None, parts: Sequence[str]) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of some parts. `former` is a checkout of the release; without one it is taken from the history."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        if former is None:
            former_release.unpack(FORMER, former := folder / "former")
        share = functools.partial(_share, folder, former)
        if "example" in parts:
            yield "first example of the capacity guide", lambda: share("example")
        if "demo" in parts:
            yield "muster-sim demo", lambda: share("demo")
        if "large" in parts:
            trace = synthetic.generate(samples.benchmark(JOBS, GPUS, LOAD), np.random.default_rng(0))
            trace = replace(trace, priority=np.zeros_like(trace.priority))  # Only today's plan would preempt for them.
            muster_columns.write(trace, folder / "jobs.csv")
            yield "plan for 50000 jobs, empty cache", lambda: share("large")
            yield "plan for 50000 jobs, warm cache", lambda: share("large")


def _share(folder: Path, former: Path, part: str) -> tuple[float, str]:
    seconds = []
    for name, checkout in (("before", former), ("now", ROOT)):
        commands = {
            "example": [(SIM, "plan", *EXAMPLE, *GOAL)],
            "demo": [(SIM, "demo", "--out", str(folder / name))],
            "large": [(SIM, "plan", str(folder / "jobs.csv"), "--fleet", f"{GPUS // 8}x8", *GOAL)],
        }
        seconds.append(sum(_processor_s(checkout, each, folder / f"{part}-{name}") for each in commands[part]))
        print(f"{part}, {name}: {seconds[-1]:.1f} s", file=sys.stderr, flush=True)
    before, now = seconds
    return now / before, f"{now:.1f} s against {before:.1f} s"


def _processor_s(checkout: Path, command: Sequence[str], cache: Path) -> float:
    environment = os.environ | {"NUMBA_CACHE_DIR": str(cache), "PYTHONPATH": str(checkout.resolve())}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=checkout, env=environment, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise figure.Missing(done.stderr.strip())
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
