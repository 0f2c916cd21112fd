"""The time of a capacity plan with quotas, and the speed of replays beside an earlier release.

Each version runs its own `muster-sim` on the same files. They hold the first days of a public trace, and a cluster of
whole racks of which these jobs demand about 95 %. Four Tenants with equal quotas and a higher priority for a quarter of the
jobs are drawn at random.
"""

import functools
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from benchmarks import figure, inputs
from benchmarks.queues import waits
from simulator.planning import demands
from simulator.trace import jobs
from simulator.trace.formats import muster_columns
from tests.deploy.installation_on_nodes import former_release

ROOT = Path(__file__).parents[1]
ROWS = ("plan", "preemption", "quotas", "ten")
TRACE, DAYS = "elasticflow/cluster07.csv", 30.0
LOAD, RACK_NODES, NODE_GPUS, HIGHER_PRIORITY = 0.95, 4, 8, 0.25
TENANTS = ("a", "b", "c", "d")
GOAL = ("--goal", "wait p90 < 1h", "--grow", "hgx-h100", "--workers", "2")

REPLAYS = {
    "preemption": ("replay with preemption, without quotas", ("plain.csv", "--backend", "numpy"), 1),
    "quotas": ("replay with quotas and a long queue", ("teams.csv", "--quotas", "tenants.yaml"), 1),
    "ten": ("replay of ten jobs", ("ten.csv",), 9),
}
"""By row: the figure, the arguments of the replay, and the rounds of which the fastest counts."""

DECIDED = ("wait, mean (s)", "wait, p50 (s)", "wait, p90 (s)", "wait, p99 (s)", "makespan (s)", "GPU-hours lost")
"""The measures that almost any other start or eviction would change."""


@dataclass(frozen=True, slots=True)
class Settings:
    """What to measure.

    Attributes
    ----------
    former : Path or None
        A checkout of the earlier version; None takes the last release from the history.
    trace : str
        A file in the folder of traces, or any other path.
    same_rules : bool
        Whether the earlier version must make the same decisions in long queues too.
    both_plans : bool
        Whether the earlier version makes the plan too, which may take hours.
    """

    former: Path | None = None
    traces: Path | None = None
    trace: str = TRACE
    days: float = DAYS
    same_rules: bool = False
    both_plans: bool = False


@dataclass(frozen=True, slots=True)
class Timed:
    """The JSON that a command printed, and its times. The processor time includes that of its workers."""

    result: dict[str, Any]
    wall_s: float
    processor_s: float


@dataclass(frozen=True, slots=True)
class Version:
    """A checkout, whose commands run in `folder`. Its caches are in `cache`, and are empty at first."""

    checkout: Path
    folder: Path
    cache: Path

    def run(self, *arguments: str) -> Timed:
        """Run `muster-sim` as the checkout's own `pyproject.toml` defines it."""
        scripts = tomllib.loads((self.checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]["scripts"]
        module, _, function = scripts["muster-sim"].partition(":")
        program = f"import sys, {module}; sys.exit({module}.{function}())"
        command = [sys.executable, "-c", program, *arguments, "--fleet", "fleet.yaml", "--runtime", "none", "--json"]
        environment = os.environ | {
            "PYTHONPATH": str(self.checkout),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(self.cache),
            "NUMBA_CACHE_DIR": str(self.cache),
        }
        began, before = time.perf_counter(), _processor_s()
        done = subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)
        if done.returncode:
            raise figure.Missing(done.stderr.strip())
        return Timed(json.loads(done.stdout), time.perf_counter() - began, _processor_s() - before)


def _processor_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def measurements(settings: Settings, rows: Sequence[str]) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of some rows.

    Raises
    ------
    Missing
        The trace is absent.
    """
    path = Path(settings.trace) if Path(settings.trace).is_file() else inputs.traces(settings.traces) / settings.trace
    if not path.is_file():
        raise figure.Missing(f"no {settings.trace} in the folder of traces: give --traces or another --trace")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        print(write_inputs(waits.recorded(path), settings.days, folder), file=sys.stderr)
        if (checkout := settings.former) is None:
            former_release.unpack(former_release.COMMIT, checkout := folder / "former")
        former, now = Version(checkout.resolve(), folder, folder / "a"), Version(ROOT.resolve(), folder, folder / "b")
        for version in (former, now):  # Python compiles its modules in the first run.
            version.run("replay", "ten.csv")
        for row in (row for row in REPLAYS if row in rows):
            yield from _replays(row, former, now, settings.same_rules or row == "ten")
        if "plan" in rows:
            yield from _plans(former if settings.both_plans else None, now)


def write_inputs(trace: jobs.Trace, days: float, folder: Path) -> str:
    """Write the jobs, the cluster and the Tenants, and return a description of them."""
    end_s = float(trace.submit_s[0]) + days * demands.DAY_S
    trace = trace.head(int(np.searchsorted(trace.submit_s, end_s)))
    mean_gpus = float(trace.gpus() @ np.minimum(trace.duration_s, end_s - trace.submit_s)) / (days * demands.DAY_S)
    rack_gpus = RACK_NODES * NODE_GPUS
    racks = max(round(mean_gpus / LOAD / rack_gpus), int(np.ceil(trace.gpus().max() / rack_gpus)))
    random, count = np.random.default_rng(0), len(trace)
    plain = replace(trace, priority=np.zeros_like(trace.priority))
    teams = replace(
        trace,
        tenants=TENANTS,
        tenant=random.integers(len(TENANTS), size=count).astype(trace.tenant.dtype),
        priority=(random.random(count) < HIGHER_PRIORITY).astype(trace.priority.dtype),
    )
    for name, own in (("plain", plain), ("teams", teams), ("ten", plain.head(10))):
        muster_columns.write(own, folder / f"{name}.csv")
    rack = {"name": "rack", "level": "rack", "count": racks, "nodes": [{"machine": "hgx-h100", "count": RACK_NODES}]}
    fleet = _document("Fleet", "racks", {"levels": ["rack"], "domains": [rack]})
    quota = {"quotas": [{"nominal": racks * rack_gpus // len(TENANTS)}]}
    (folder / "fleet.yaml").write_text(yaml.safe_dump(fleet), encoding="utf-8")
    tenants = yaml.safe_dump_all(_document("Tenant", name, quota) for name in TENANTS)
    (folder / "tenants.yaml").write_text(tenants, encoding="utf-8")
    return f"{count} jobs on {racks * RACK_NODES} nodes, at a load of {100 * mean_gpus / racks / rack_gpus:.0f} %"


def _document(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": "muster.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def _replays(row: str, former: Version, now: Version, must_agree: bool) -> Iterator[tuple[str, figure.Measurement]]:
    name, arguments, rounds = REPLAYS[row]

    @functools.cache
    def fastest() -> list[Timed]:
        pairs = [[each.run("replay", *arguments, "--preempt") for each in (former, now)] for _ in range(rounds)]
        return [min(own, key=lambda timed: timed.processor_s) for own in zip(*pairs, strict=True)]

    def speed() -> tuple[float, str]:
        before, after = (timed.processor_s for timed in fastest())
        return before / after, f"{after:.2f} s against {before:.2f} s"

    yield name, speed
    kind = "results that differ" if must_agree else "results that differ under other rules"
    yield f"{kind}: {name}", lambda: _differences(*fastest())


def _plans(former: Version | None, now: Version) -> Iterator[tuple[str, figure.Measurement]]:
    arguments = ("plan", "teams.csv", "--quotas", "tenants.yaml", "--preempt", *GOAL)
    plain = ("replay", "plain.csv", "--no-preempt", "--backend")
    compiled = functools.cache(lambda: now.run(*plain, "compiled"))
    planned = functools.cache(lambda: compiled() and now.run(*arguments))

    def described(timed: Timed) -> tuple[float, str]:
        return timed.wall_s, f"processor time {timed.processor_s:.0f} s; {timed.result['answers'][0]}"

    yield (
        "results that differ: compiled code and the engine",
        lambda: _differences(now.run(*plain, "numpy"), compiled()),
    )
    yield "plan with quotas", lambda: described(planned())
    yield "plan with quotas: with the first compilation", lambda: compiled().wall_s + planned().wall_s
    if former:
        yield "plan with quotas in the earlier version", lambda: described(former.run(*arguments))


def _differences(first: Timed, second: Timed) -> tuple[float, str]:
    """Return how many of the results that follow from the decisions differ, and which."""
    before, after = (
        {name: round(timed.result["measures"][name], 6) for name in DECIDED} | {"evictions": timed.result["evictions"]}
        for timed in (first, second)
    )
    differing = [name for name in before if before[name] != after[name]]
    return len(differing), "; ".join(f"{name} {after[name]} against {before[name]}" for name in differing[:1])
