"""Assigns each test to one tier and one stage. docs/contributing/testing.md has the rules in words.

The tier decides which commands run a test. The stage decides in which process it runs, and beside what.
"""

import functools
import inspect
import os
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests import durations, testbed_checks
from tests.testbed import build, fixtures

TESTS = Path(__file__).parent
TIERS = ("quick", "ci", "long")
STAGES = ("computing", "waiting", "testbed", "installation")
COMPUTING = (
    *("architecture/", "benchmarks/", "core/", "inputs/", "record/", "scenarios/", "simulator/"),
    *("controller/kueue/", "controller/lifecycle/", "controller/messages/"),
    *("controller/writer/test_killed.py", "controller/writer/test_pins.py"),
    "programs/service/replica/test_starvation.py",
)
"""Tests that wait for nothing, so they pass however little of a core they get. Asynchronous ones run in virtual time."""
REAL_TIME = (
    "benchmarks/cluster/test_live.py",
    "benchmarks/cluster/test_takeovers.py",
    "controller/kueue/test_kueue_records.py",
    "record/test_simulated.py",
    "simulator/test_cli.py",
    "simulator/test_workers.py",
)
"""The exceptions in those folders: they wait for other processes, or for real time to pass."""
IN_CI = ("tests/architecture/", "tests/tools/manual/test_reference.py", "tests/released/", "tests/scenarios/episodes/")
"""CI always runs the slow tests below these paths, unless they need real parts: they are rules, or regressions."""
ON_REAL_PARTS = ("external", "testbed", "installation")
EXTERNAL_FIXTURES = {"page", "traces"}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, action="append", help="run the tests of this tier; may be repeated")
    parser.addoption(
        "--in-ci", action="append", default=[], metavar="PATH", help="add the slow tests below this path to the tier ci"
    )
    parser.addoption("--stage", choices=STAGES, help="run the tests of this stage")
    parser.addoption(
        "--half", choices=("computing", "rest"), help="import only the files in `COMPUTING`, or the others"
    )
    parser.addoption(
        "--stage-files",
        type=Path,
        metavar="FOLDER",
        help="with --collect-only, add the files of each stage to its list there; with --stage, import only the listed files",
    )


def tier_of(item: pytest.Item) -> str:
    marks = {mark.name for mark in item.iter_markers()}
    if "long" in marks or item.nodeid.startswith(testbed_checks.passed()):
        return "long"
    if not marks & {"slow", *ON_REAL_PARTS}:
        return "quick"
    listed = item.nodeid.startswith((*IN_CI, *item.config.getoption("--in-ci"))) and marks.isdisjoint(ON_REAL_PARTS)
    return "ci" if listed or marks & {"proof", "regression"} else "long"


def stage_of(item: pytest.Item) -> str:
    return next(filter(item.get_closest_marker, ("installation", "testbed", "computing")), "waiting")


@functools.cache
def _only_computes(path: Path) -> bool:
    name = path.relative_to(TESTS).as_posix() if path.is_relative_to(TESTS) else ""
    return name.startswith(COMPUTING) and name not in REAL_TIME


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the import of modules that have no test to run."""
    if collection_path.suffix != ".py":
        return None
    if (half := config.getoption("--half")) and _only_computes(collection_path) != (half == "computing"):
        return True
    stage, folder = config.getoption("--stage"), config.getoption("--stage-files")
    if stage and folder:
        return collection_path not in _listed(folder / f"{stage}.files") or None
    return not (collection_path.name.startswith("test_") or b">>> " in collection_path.read_bytes()) or None


@pytest.hookimpl(wrapper=True)
def pytest_collect_file(file_path: Path) -> Generator[None, list[pytest.Collector], list[pytest.Collector]]:
    """Search only those modules for doctests that have one."""
    collectors = yield
    if len(collectors) > 1 and b">>> " not in file_path.read_bytes():
        return [each for each in collectors if type(each) is pytest.Module]
    return collectors


@functools.cache
def _listed(file: Path) -> frozenset[Path]:
    return frozenset(map(Path, file.read_text().splitlines()))


def pytest_collection_finish(session: pytest.Session) -> None:
    if session.config.getoption("--collect-only") and (folder := session.config.getoption("--stage-files")):
        files = {(stage_of(item), item.path) for item in session.items}
        files |= {("parts", item.path) for item in session.items if any(map(item.get_closest_marker, ON_REAL_PARTS))}
        for name in (*STAGES, "parts"):
            with (folder / f"{name}.files").open("ab", buffering=0) as listed:  # in one piece, beside the other half
                listed.write("".join(f"{path}\n" for each, path in sorted(files) if each == name).encode())


@pytest.hookimpl(tryfirst=True)  # before marks select tests, and groups distribute them
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    fixtures.pytest_collection_modifyitems(items)
    for item in items:
        _mark(item)


@pytest.hookimpl(specname="pytest_collection_modifyitems", trylast=True)
def pytest_select(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of other tiers and stages, after every conftest has set its marks."""
    tiers, stage = config.getoption("--tier") or TIERS, config.getoption("--stage")
    others = {item for item in items if tier_of(item) not in tiers or stage not in (None, stage_of(item))}
    config.hook.pytest_deselected(items=list(others))
    items[:] = [item for item in items if item not in others]


def _mark(item: pytest.Item) -> None:
    """Set the marks that follow from a test's path, fixtures and cost; group the tests that share a cluster."""
    if item.get_closest_marker("testbed") or item.get_closest_marker("installation"):
        if (
            isinstance(item, pytest.Function)
            and not item.get_closest_marker("xdist_group")
            and (shared := _shared(item))
        ):
            name = item.path.relative_to(TESTS).as_posix()
            item.add_marker(pytest.mark.xdist_group("-".join([name, *filter(None, shared)])))
        return
    if _only_computes(item.path):
        item.add_marker(pytest.mark.computing)
    if EXTERNAL_FIXTURES.intersection(getattr(item, "fixturenames", ())):
        item.add_marker(pytest.mark.external)
    if durations.function_of(item.nodeid) in durations.slow_functions():
        item.add_marker(pytest.mark.slow)


def _shared(item: pytest.Function) -> list[str]:
    """Return the parameter of each fixture that lasts for the module, "" for none: each worker would start its own cluster."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    fixtures = item._fixtureinfo.name2fixturedefs
    return [str(parameters.get(name, "")) for name, each in fixtures.items() if each[-1].scope == "module"]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Fail a quick test that asks for a part of the testbed, also on a machine that has the part already."""
    with pytest.MonkeyPatch.context() as patched:
        if tier_of(item) == "quick":
            for name in ("_made", "wheel"):
                patched.setattr(build, name, _refuse)
        return (yield)


def _refuse(*_: object, **__: object) -> None:
    pytest.fail("`make test` builds no part of the testbed: mark this test with pytest.mark.external")


@pytest.fixture(autouse=True)
def processor_time(request: pytest.FixtureRequest) -> Iterator[None]:
    """Add the processor time of a test and its child processes to the JUnit report: wall time depends on the load."""
    before = sum(os.times()[:4])
    yield
    spent = {"function": durations.function_of(request.node.nodeid), "cpu_s": f"{sum(os.times()[:4]) - before:.2f}"}
    request.node.user_properties.extend(spent.items())


@pytest.fixture(autouse=True)
def time_of_stage(request: pytest.FixtureRequest) -> None:
    """Run an asynchronous test of a computing stage in virtual time, from before its first fixture."""
    if request.node.get_closest_marker("computing") and inspect.iscoroutinefunction(getattr(request.node, "obj", None)):
        request.getfixturevalue("virtual_time")
