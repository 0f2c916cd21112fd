"""Runs the stages of `make test` and its siblings side by side. tests/stages.py assigns each test to a stage.

A stage that fails stops no other. Each leaves its log and its result in build/stages, and its report in build/junit.
"""

import argparse
import asyncio
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tools import changes, passed_tests, run_durations

LOGS, REPORTS = Path("build/stages"), Path("build/junit")
FOLDERS = ("scheduler", "simulator", "dra_driver", "muster_gateway", "benchmarks", "tools", "tests")
ON_CLUSTERS = ("testbed", "installation")
MAKE = ("make", "--no-print-directory")

TIERS = {
    "test": ("quick",),
    "test-fast": ("quick",),
    "test-ci": ("ci",),
    "test-long": ("long",),
    "test-cluster": ("ci", "long"),
    "test-all": ("quick", "ci", "long"),
    "stage-quick-computing": ("quick",),
    "stage-quick-waiting": ("quick",),
}
"""The tiers of each make target. Other targets run all tiers."""

RESUMED = ("test-long", "test-cluster", "test-all")
"""The targets that leave out what has passed in an unfinished run of the same command on the same sources."""

NO_TESTS = 5
"""pytest's exit code if the folders have no test of the tiers."""

COLLECTED_FILE = re.compile(rb"^.*\.py: \d+\n", re.MULTILINE)


@dataclass(frozen=True)
class Stage:
    """A command, which starts once the stages in `after` have ended.

    Attributes
    ----------
    listed : bool
        Whether it starts only if the collection has listed files for it.
    may_be_empty : bool
        Whether it passes if pytest finds no test.
    shown : bool
        Whether it prints as it goes. The others print their output in one piece, when they end.
    """

    command: Sequence[str]
    after: Sequence[str] = ()
    listed: bool = False
    may_be_empty: bool = False
    shown: bool = False


def wanted(goals: Sequence[str], tiers: Sequence[str], only: Sequence[str]) -> list[str]:
    """Return the stages of some make targets. Several targets in one command share their stages."""
    single = [goal.rpartition("-")[2] for goal in goals if goal.startswith("stage-")]
    if single and not any(goal in TIERS and not goal.startswith("stage-") for goal in goals):
        return single
    static = ["lint", "arch", "types"] if {"test", "test-all"} & set(goals) and not only else []
    beyond_quick = {goal for goal in goals if goal in TIERS and TIERS[goal] != ("quick",)}
    on_real_parts = ON_CLUSTERS if set(tiers) != {"quick"} and beyond_quick != {"test-long"} else ()
    return list(dict.fromkeys([*static, "collection", "computing", "waiting", *on_real_parts, *single]))


def define(
    names: Sequence[str],
    tiers: Sequence[str],
    only: Sequence[str],
    flags: Sequence[str],
    scenarios: Sequence[str],
    record: Path | None,
) -> dict[str, Stage]:
    """Return all stages for a run of those in `names`.

    `only` limits the tests to folders, `flags` go to pytest, `scenarios` join the tier ci, and `record` keeps the
    tests that have passed.
    """
    folders = [os.path.relpath(path) for path in only] or FOLDERS
    replays = any(path == "tests" or path.startswith(("tests/simulator", "tests/benchmarks")) for path in folders)
    prepared = ["collection", "kernels"] if replays and "long" in tiers else ["collection"]
    parts = [*MAKE, "parts", f"TIERS={' '.join(tiers)}"]
    parts += ["PARTS=--without-cluster"] if "long" in tiers and {"parts", *ON_CLUSTERS}.isdisjoint(names) else []

    pytest = [sys.executable, "-m", "pytest", "-q", "-rfEs", "--continue-on-collection-errors"]
    pytest += [f"--tier={tier}" for tier in tiers]
    pytest += [f"--in-ci={path}" for path in scenarios]
    pytest += ["-p", passed_tests.__name__, f"--passed={record}"] if record else []
    staged = [*pytest, "-p", "tests.stages", f"--stage-files={LOGS}", *folders]

    def tests(name: str, options: str) -> list[str]:
        return [*staged, f"--stage={name}", f"--junitxml={REPORTS / name}.xml", *options.split(), *flags]

    return {
        "lint": Stage([*MAKE, "lint"]),
        "arch": Stage([*MAKE, "arch"]),
        # What only computes takes the processor time that the other stages leave while they wait.
        "types": Stage(["nice", *MAKE, "types"]),
        "kernels": Stage([*MAKE, "kernels"]),
        # Every test waits for the collection, so it uses two cores.
        "collection": Stage((), ["collection-1", "collection-2"]),
        "collection-1": Stage([*staged, "--collect-only", "-q", "--half=computing"], may_be_empty=True),
        "collection-2": Stage([*staged, "--collect-only", "-q", "--half=rest"], may_be_empty=True),
        "parts": Stage(parts, ["collection"], listed=True, shown=True),
        "computing": Stage(
            ["nice", *tests("computing", "-n 2 --dist worksteal --timeout 1800")], prepared, listed=True, shown=True
        ),
        # Half of their time these tests wait for sockets, timers and programs.
        "waiting": Stage(tests("waiting", "-n 2 --dist worksteal"), [*prepared, "parts"], listed=True),
        "installation": Stage(tests("installation", "-s"), ["parts"], listed=True),
        # Real clusters have leases and time limits, so they start after the other stage that needs the processor on time.
        "testbed": Stage(
            tests("testbed", "-n 3 --dist loadgroup"),
            ["parts", "waiting"] if "waiting" in names else ["parts"],
            listed=True,
        ),
    }


class Run:
    """Starts each stage at most once, as soon as those before it have ended."""

    def __init__(self, stages: Mapping[str, Stage]) -> None:
        self._stages = stages
        self._tasks: dict[str, asyncio.Task[bool]] = {}
        self._times: dict[str, run_durations.StageTime] = {}
        self._began, self._counted_s = time.monotonic(), _children_cpu_s()

    async def passes(self, names: Sequence[str]) -> bool:
        """Run some stages and what they need, print the results, and return whether all have passed."""
        for folder in (LOGS, REPORTS):
            folder.mkdir(parents=True, exist_ok=True)
        for path in LOGS.glob("*.files"):
            path.unlink()
        await asyncio.gather(*map(self._task, names))
        failed = [name for name, task in self._tasks.items() if not task.result()]
        print("", *run_durations.slowest(self._times), sep="\n")
        try:
            print(f"All durations are in {run_durations.keep(self._times, sys.argv[1:])}")
        except OSError as error:
            print(f"The durations were not kept: {error}")
        for name in dict.fromkeys([*names, *failed]):
            print(f"== {name:<16} {(LOGS / f'{name}.result').read_text()}", end="")
        return not failed

    def _task(self, name: str) -> asyncio.Task[bool]:
        if name not in self._tasks:
            for path in (LOGS / f"{name}.log", LOGS / f"{name}.result", REPORTS / f"{name}.xml"):
                path.unlink(missing_ok=True)
            self._tasks[name] = asyncio.create_task(self._run(name, self._stages[name]))
        return self._tasks[name]

    async def _run(self, name: str, stage: Stage) -> bool:
        await asyncio.gather(*map(self._task, stage.after))
        began, log, files = time.monotonic(), LOGS / f"{name}.log", LOGS / f"{name}.files"
        if stage.command and (not stage.listed or (files.exists() and files.read_text())):
            code = await _execute(stage, log)
            passed = code == 0 or (code == NO_TESTS and stage.may_be_empty)
        else:
            log.write_text("no tests\n")
            passed = True
        wall_s, cpu_s = round(time.monotonic() - began, 1), round(_children_cpu_s() - self._counted_s, 1)
        self._counted_s = _children_cpu_s()
        by_file = run_durations.by_file(REPORTS / f"{name}.xml")
        self._times[name] = run_durations.StageTime(passed, round(began - self._began, 1), wall_s, cpu_s, by_file)
        result = f"{'passed' if passed else 'FAILED'} in {wall_s:.0f} s, with {cpu_s:.0f} s of processor time\n"
        (LOGS / f"{name}.result").write_text(result)
        return passed


def _children_cpu_s() -> float:
    """Return the processor time of the commands that have ended. It grows by that of a stage when the stage ends."""
    times = os.times()
    return times.children_user + times.children_system


async def _execute(stage: Stage, log: Path) -> int:
    """Run a stage's command, write its output to the log and to the terminal, and return its exit code."""
    heading = f"\n== {log.stem}\n".encode()
    # A file and not a pipe, which a program that a test has left behind would keep open.
    with log.open("wb") as output, log.open("rb") as written:
        process = await asyncio.create_subprocess_exec(
            *stage.command, stdin=asyncio.subprocess.DEVNULL, stdout=output, stderr=output
        )
        ended = asyncio.create_task(process.wait())
        try:
            while not ended.done():
                await asyncio.wait([ended], timeout=0.5)
                if stage.shown or ended.done():
                    sys.stdout.buffer.write(heading + COLLECTED_FILE.sub(b"", written.read()))
                    sys.stdout.buffer.flush()
                    heading = b""
        finally:
            await process.wait()  # Ctrl-C reaches the command too, which needs time to stop its clusters.
    return ended.result()


def _scenarios_in_ci(base: str) -> list[str]:
    try:
        names = changes.changed(base)
    except OSError, subprocess.CalledProcessError:  # No Git checkout, or no such commit.
        names = []
    paths = changes.scenarios_in_ci(names)
    change = f"the {len(names)} files that differ from {base}" if names else "a change to the core"
    print(f"Scenarios for {change}: {' '.join(paths) or 'none'}", flush=True)
    return paths


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("goals", nargs="*", help="make targets, such as test or stage-testbed; others are ignored")
    parser.add_argument("--tiers", type=str.split, default=[], help="tiers to run instead of those of the targets")
    parser.add_argument("--only", type=str.split, default=[], help="folders and files to which the tests are limited")
    parser.add_argument("--base", default="main", help="the tier ci has the scenarios of what differs from this commit")
    parser.add_argument("--pytest", nargs=argparse.REMAINDER, default=[], help="further options for pytest")
    args = parser.parse_args()
    tiers = args.tiers or sorted({tier for goal in args.goals for tier in TIERS.get(goal, ())}) or TIERS["test-all"]
    names = wanted(args.goals, tiers, args.only)
    scenarios = _scenarios_in_ci(args.base) if "ci" in tiers and "long" not in tiers else []
    command = names, tiers, args.only, args.pytest, scenarios
    record = passed_tests.open_record(command) if set(RESUMED) & set(args.goals) else None
    if earlier := record and passed_tests.earlier(record):
        print(f"Resuming after {len(earlier)} passed tests. To run them again, remove {record}.", flush=True)
    try:
        passed = asyncio.run(Run(define(*command, record)).passes(names))
    except KeyboardInterrupt:
        return 130
    if earlier:
        print(f"== resumed after {len(earlier)} passed tests")
    if passed and record:
        shutil.rmtree(record)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
