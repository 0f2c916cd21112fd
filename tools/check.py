"""`make check`: lint, import contracts, and the tests and scenarios of the folders that changed, within a minute."""

import argparse
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Generator, Sequence
from pathlib import Path

import pytest

from tools import changes

ROOT = Path(__file__).parents[1]
LIMIT_S = 50
TESTS_OF = {
    "scheduler/controller/documents/": "tests/scenarios/documents/",
    "scheduler/inputs/policies/": "tests/scenarios/documents/",
    "scheduler/": "tests/",
    "dra_driver/": "tests/driver/",
    "muster_gateway/": "tests/gateway/",
    "simulator/": "tests/simulator/",
    "deploy/": "tests/deploy/chart/",
    "proto/": "tests/architecture/",
    "benchmarks/": "tests/benchmarks/",
    "tools/manifests.py": "tests/deploy/chart/test_chart.py",
    "tools/stage_runner.py": "tests/tools/release/test_stage_runner.py",
    "tools/run_durations.py": "tests/tools/release/test_stage_runner.py",
    "tools/passed_tests.py": "tests/tools/release/test_passed_tests.py",
    "tools/check.py": "tests/tools/release/test_check.py",
    "tools/": "tests/tools/",
    "tests/support/": "tests/scenarios/",
    "tests/": "tests/",
}
"""Where the tests of a folder are; the first prefix that matches counts."""


def tests_for(name: str) -> str:
    """Return the test file or the nearest folder of tests for a changed file, "" if there is none."""
    if name.endswith(".md"):
        return "tests/architecture/test_documents.py"
    prefix = next((prefix for prefix in TESTS_OF if name.startswith(prefix)), None)
    if prefix is None:
        return ""
    path = Path(TESTS_OF[prefix], name.removeprefix(prefix))
    if path.name.startswith("test_") and (ROOT / path).is_file():
        return path.as_posix()
    return next((folder.as_posix() for folder in path.parents[:-2] if any((ROOT / folder).rglob("test_*.py"))), "")


def paths_for(names: Sequence[str]) -> list[str]:
    """Return the tests for some changed files in the order of the run: single files, folders, and then scenarios."""
    own = sorted({tests_for(name) for name in names} - {""}, key=lambda path: (not path.endswith(".py"), path))
    scenarios = sorted(each for name in names for each in enumerate(changes.scenarios_for(name)))
    return list(dict.fromkeys([*own, *(path for _, path in scenarios)]))


class Selection:
    """A plugin that selects the quick tests and all scenarios without real parts, in the order of `paths`."""

    def __init__(self, paths: Sequence[str]) -> None:
        self.paths = [ROOT / path for path in paths]

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
        yield  # until all markers are set
        from tests import stages  # pytest has to import its plugins first

        def is_wanted(item: pytest.Item) -> bool:
            if item.path.is_relative_to(ROOT / changes.SCENARIOS):
                return not any(map(item.get_closest_marker, stages.ON_REAL_PARTS))
            return stages.tier_of(item) == "quick"

        def turn(item: pytest.Item) -> tuple[int, int, int]:
            """Put slow scenarios last, and their first cases first, so that a run that is cut off covers more."""
            cases[function := item.nodeid.partition("[")[0]] += 1
            path = next(number for number, path in enumerate(self.paths) if item.path.is_relative_to(path))
            is_quick = stages.tier_of(item) == "quick"
            return (0, path, 0) if is_quick or item.path in self.paths else (1, path, cases[function])

        cases: Counter[str] = Counter()
        config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
        items[:] = sorted(filter(is_wanted, items), key=turn)


class Deadline:
    """A plugin that stops the run in time, and says what did not run."""

    def __init__(self, end: float) -> None:
        self.end = end
        self.pending: set[pytest.Item] = set()
        self.deselected = self.failed = 0

    def pytest_deselected(self, items: list[pytest.Item]) -> None:
        self.deselected += len(items)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.pending = set(session.items)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        result = yield
        self.pending.discard(item)
        if time.monotonic() > self.end and self.pending:
            item.session.shouldstop = "the time is over"
        return result

    def passed(self, code: int) -> bool:
        """Return whether a run that ended with an exit code found nothing wrong."""
        in_time = code == pytest.ExitCode.INTERRUPTED and time.monotonic() > self.end
        return not self.failed and (in_time or code in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self.failed = session.testsfailed

    def left_out(self) -> list[str]:
        folders = Counter(item.path.parent.relative_to(ROOT) for item in self.pending)
        lines = [
            f"{count} tests in {folder}, for lack of time; LIMIT=SECONDS gives more"
            for folder, count in sorted(folders.items())
        ]
        return lines + [f"{self.deselected} tests of these folders that `make test-all` runs"] * bool(self.deselected)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", help="the branch or commit to compare with")
    parser.add_argument("--limit", type=float, default=LIMIT_S, help="the seconds after which no test starts")
    args = parser.parse_args()
    base, deadline = args.base, Deadline(time.monotonic() + args.limit)
    os.chdir(ROOT)
    names = changes.changed(base)
    found = paths_for(names)
    paths = [path for path in found if not any(path.startswith(f"{other}/") for other in found)]
    print(f"{len(names)} files differ from {base}; tests: {' '.join(paths) or 'none'}", flush=True)
    static = ["make", "--silent", "--keep-going", "lint", "arch"]
    with subprocess.Popen(static, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as lint:
        passed = not paths or deadline.passed(pytest.main(["-q", *paths], plugins=[Selection(found), deadline]))
        output, _ = lint.communicate()
    print(output if lint.returncode else "Lint and import contracts pass.")
    left_out = [
        *deadline.left_out(),
        *(f"{name}, which has no tests of its own" for name in names if not paths_for([name])),
    ]
    print("Left out:", *left_out, "types, and the tests of all other folders: `make test`", sep="\n  ")
    return 0 if passed and not lint.returncode else 1


if __name__ == "__main__":
    sys.exit(main())
