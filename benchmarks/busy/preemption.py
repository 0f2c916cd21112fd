"""What preemption costs in evictions, GPU-hours and processor time, beside release 0.3.0."""

import functools
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks import figure
from tests.deploy.installation_on_nodes import former_release

RELEASE = "458c109b"
SCRIPT, FORMER_TRIALS = "benchmarks/busy/trials.py", "8547f7f9"
"""The release has no such script. That of 0.6.0 runs the same trials, and imports the modules by their former paths."""

SEEDS = 5
OF_DAY = {
    "evictions for each 100 finished gangs": "evictions",
    "GPU-hours discarded": "discarded",
    "GPU-hours of a backlogged team, off their mean": "off",
}

Result = dict[str, float]


def _trial(source: Path, package: str, kind: str, number: int) -> Result:
    argv = [sys.executable, "-P", str(source / SCRIPT), package, kind, str(number)]
    done = subprocess.run(argv, env=os.environ | {"PYTHONPATH": str(source)}, stdout=subprocess.PIPE, check=True)
    return dict(json.loads(done.stdout))


@functools.cache
def _now_and_before(kind: str, number: int) -> tuple[Result, Result]:
    if problem := former_release.lacking(RELEASE):
        raise figure.Missing(problem)
    with tempfile.TemporaryDirectory() as folder:
        former_release.unpack(RELEASE, Path(folder))
        former_release.unpack(FORMER_TRIALS, Path(folder), SCRIPT)
        now = _trial(Path(__file__).parents[2], "benchmarks.busy", kind, number)
        return now, _trial(Path(folder), "tests.bench.busy", kind, number)


def measurements(events: int) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the times as ratios to the release, and the figures of a day as means over the seeds."""

    def of_passes(key: str) -> tuple[float, str]:
        now, before = (each[key] for each in _now_and_before("passes", events))
        return now / before, f"{now:.1f} ms; {before:.1f} ms in 0.3.0"

    def of_days(key: str) -> tuple[float, str]:
        now, before = ([_now_and_before("day", seed)[side][key] for seed in range(SEEDS)] for side in (0, 1))
        return statistics.fmean(now), f"{min(now):.2f} to {max(now):.2f}; {statistics.fmean(before):.2f} in 0.3.0"

    for key in ("mean", "median", "p99"):
        yield f"pass against 0.3.0, {key}", functools.partial(of_passes, key)
    for name, key in OF_DAY.items():
        yield name, functools.partial(of_days, key)
