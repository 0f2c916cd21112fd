"""`make check`: lint, import contracts, and the quick tests of the folders that changed, within a minute."""

import argparse
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Generator, Iterable
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
LIMIT_S = 50
"""No test starts after this time."""
TESTS_OF = {
    "scheduler/compat/": "tests/released/",
    "scheduler/": "tests/",
    "dra_driver/": "tests/driver/",
    "muster_gateway/": "tests/gateway/",
    "simulator/": "tests/simulator/",
    "deploy/": "tests/chart/",
    "proto/": "tests/architecture/",
    "benchmarks/": "tests/bench/",
    "tools/manifests.py": "tests/chart/test_chart.py",
    "tools/stage_runner.py": "tests/release/test_stage_runner.py",
    "tools/": "tests/",
    "tests/support/": "tests/scenarios/",
    "tests/scripts/": "tests/gang/",
    "tests/": "tests/",
}
"""Where the tests of a folder are; the first prefix that matches counts."""


def changed(base: str) -> list[str]:
    """Return the files that differ from the common ancestor with `base`, committed or not."""
    commands = (("diff", "--name-only", "--merge-base", base), ("ls-files", "--others", "--exclude-standard"))
    return [name for words in commands for name in subprocess.check_output(["git", *words], text=True).splitlines()]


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


class Deadline:
    """A plugin that runs changed test files first, stops the run in time, and says what did not run."""

    def __init__(self, end: float, first: Iterable[str]) -> None:
        self.end, self.first = end, {ROOT / name for name in first}
        self.pending: set[pytest.Item] = set()
        self.deselected = self.failed = 0

    def pytest_deselected(self, items: list[pytest.Item]) -> None:
        self.deselected += len(items)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        session.items.sort(key=lambda item: item.path not in self.first)
        self.pending = set(session.items)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        result = yield
        self.pending.discard(item)
        if time.monotonic() > self.end and self.pending:
            item.session.shouldstop = "the minute is over"
        return result

    def passed(self, code: int) -> bool:
        """Return whether a run that ended with an exit code found nothing wrong."""
        in_time = code == pytest.ExitCode.INTERRUPTED and time.monotonic() > self.end
        return not self.failed and (in_time or code in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self.failed = session.testsfailed

    def left_out(self) -> list[str]:
        folders = Counter(item.path.parent.relative_to(ROOT) for item in self.pending)
        lines = [f"{count} tests in {folder}, for lack of time" for folder, count in sorted(folders.items())]
        return lines + [f"{self.deselected} tests of these folders that `make test-all` runs"] * bool(self.deselected)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("base", help="the branch or commit to compare with")
    base, end = parser.parse_args().base, time.monotonic() + LIMIT_S
    os.chdir(ROOT)
    names = changed(base)
    found = {tests_for(name) for name in names} - {""}
    paths = sorted(path for path in found if not any(path.startswith(f"{other}/") for other in found))
    print(f"{len(names)} files differ from {base}; tests: {' '.join(paths) or 'none'}", flush=True)
    deadline = Deadline(end, names)
    static = ["make", "--silent", "--keep-going", "lint", "arch"]
    with subprocess.Popen(static, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as lint:
        passed = not paths or deadline.passed(pytest.main(["-q", "--tier=quick", *paths], plugins=[deadline]))
        output, _ = lint.communicate()
    print(output if lint.returncode else "Lint and import contracts pass.")
    left_out = [
        *deadline.left_out(),
        *(f"{name}, which has no tests of its own" for name in names if not tests_for(name)),
    ]
    print("Left out:", *left_out, "types, and the tests of all other folders: `make test`", sep="\n  ")
    return 0 if passed and not lint.returncode else 1


if __name__ == "__main__":
    sys.exit(main())
