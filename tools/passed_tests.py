"""Records which tests have passed, so that an interrupted or failed run resumes. It is also a pytest plugin."""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Generator, Sequence
from pathlib import Path

import pytest

RECORDS = Path("build/passed")
ALL, EARLIER = "all.txt", "earlier.txt"
"""The second is a copy from the start of the run, because all workers have to select the same tests."""
IN_ORDER = ("testbed", "installation")
"""The markers of tests that may build on those before them in their file."""
_PASSED = pytest.StashKey[bool]()


def open_record(command: Sequence[object]) -> Path | None:
    """Return the folder for the passes of a command on exactly these sources, or None outside a Git checkout."""
    try:
        commit, changes = _git("rev-parse", "HEAD"), _git("diff", "--binary", "--no-ext-diff", "HEAD")
        untracked = map(Path, os.fsdecode(_git("ls-files", "-z", "--others", "--exclude-standard")).split("\0"))
        contents = [(path, hashlib.sha256(path.read_bytes()).digest()) for path in untracked if path.is_file()]
    except OSError, subprocess.CalledProcessError:
        return None
    settings = sorted(
        each for each in os.environ.items() if each[0].startswith(("MUSTER_", "HYPOTHESIS_", "PYTEST_ADD"))
    )
    key = repr((commit, changes, contents, settings, sys.version, command))
    record = RECORDS / hashlib.sha256(key.encode()).hexdigest()[:16]
    record.mkdir(parents=True, exist_ok=True)
    (record / ALL).touch()
    shutil.copy(record / ALL, record / EARLIER)
    return record


def earlier(record: Path) -> set[str]:
    """Return the tests that passed in their last attempt before this run."""
    results = {line[1:]: line[0] for line in (record / EARLIER).read_text().splitlines()}
    return {name for name, result in results.items() if result == "+"}


def _git(*words: str) -> bytes:
    return subprocess.run(["git", *words], capture_output=True, check=True).stdout


def _name(item: pytest.Item) -> str:
    """Return a test's ID without the group that xdist appends in its workers."""
    return f"{item.listchain()[-2].nodeid}::{item.name}"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--passed", type=lambda text: Path(text).resolve(), help="the folder from `open_record`")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Deselect the tests that have passed, after all other plugins have made their selection."""
    yield
    passed = earlier(config.getoption("--passed"))
    remaining = {item for item in items if _name(item) not in passed}
    in_order = [item for item in items if any(map(item.get_closest_marker, IN_ORDER))]
    unfinished = {item.path for item in remaining.intersection(in_order)}
    remaining.update(item for item in in_order if item.path in unfinished)
    config.hook.pytest_deselected(items=[item for item in items if item not in remaining])
    items[:] = [item for item in items if item in remaining]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Record whether a test has passed with its teardown. A skipped one has not: its part may be there next time."""
    report = yield
    item.stash[_PASSED] = item.stash.get(_PASSED, True) and report.passed
    if report.when == "teardown":
        with (item.config.getoption("--passed") / ALL).open("a") as file:
            file.write(f"{'+' if item.stash[_PASSED] else '-'}{_name(item)}\n")
    return report
