"""Assigns each test to exactly one stage. docs/testing.md has the rules in words.

``pytest --stage=NAME`` runs the stages whose names begin so: ``--stage=quick`` is the pytest part of `make test`.
"""

import collections
import fnmatch
import inspect
import os
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path

import pytest

from tests import durations
from tests.testbed import build, fixtures

TESTS = Path(__file__).parent
STAGES = ("quick-waiting", "quick-computing", "waiting", "computing", "testbed", "installation")
"""Those of CI. The stage ``nightly`` has the tests of `NIGHTLY`, and the cases of `unsampled`."""
COMPUTING = (
    *("architecture/", "bench/", "claims/", "cluster/", "forecast/", "gang/", "kueue/", "lifecycle/", "messages/"),
    *("model/", "node_rules/", "objects/", "placement/", "record/", "scenarios/", "simulator/", "snapshot/"),
    *("workloads/", "writer/test_pins.py", "service/replica/test_starvation.py"),
)
"""Tests that wait for nothing, so they pass however little of a core they get. Asynchronous ones run in virtual time."""
REAL_TIME = (
    "bench/cluster/test_live.py",
    "kueue/test_kueue_records.py",
    "record/test_simulated.py",
    "simulator/test_cli.py",
    "simulator/test_workers.py",
)
"""The exceptions in those folders: they wait for other processes, or for real time to pass."""
NIGHTLY = (
    # They test pinned programs and how the testbed starts them, so no change to Muster alters their result.
    "testbed/assumptions/",
    "testbed/lifecycle/",
    "testbed/test_controllers.py",
    # It takes several times as long as the same installation with uv, which CI runs.
    "release/test_artefacts.py::*[[]pip",
    # CI runs them on the newest Kubernetes, and the driver's main path on the oldest too.
    "driver/on_nodes/test_floor.py::test_a_pair_",
    "driver/on_nodes/test_floor.py::test_a_reboot_",
    "driver/on_nodes/test_floor.py::test_an_upgrade_",
    "driver/on_nodes/test_floor.py::test_killed_",
    "driver/on_nodes/test_floor.py::test_slices_",
    "driver/on_nodes/test_limits.py::*[[]1.34",
    "driver/publish/test_first_fit_live.py::*[[]1.34",
    # CI upgrades from the second release on real nodes, and from the first on a control plane.
    "installation_on_nodes/test_upgrade.py::test_fifty_gangs_",
    # Long runs and large loads, of code that shorter tests cover too.
    "bench/test_bounds.py::test_gangs_wait_as_long_",
    "driver/on_nodes/test_live.py::test_an_upgrade_under_a_storm_",
    "service/replica/test_starvation.py::test_in_replays",
    "service/replica/test_starvation.py::test_on_a_cluster_where_",
    "simulator/queueing/test_queue_modes.py::test_logs_are_equal_under_any_hash_seed",
    "simulator/queueing/test_queueing.py::test_mmck_",
    "simulator/queueing/test_queueing.py::test_the_replay_itself_",
    "simulator/test_workers.py::test_openb_table_",
)
"""Patterns for the beginning of a test's ID. Those that match are left to `make nightly`, unless they are quick."""
SAMPLED = (
    "driver/on_nodes/test_kill.py::test_killed_at_every_write_",
    "driver/on_nodes/test_kill_points.py::test_killed_at_a_write_",
    "driver/probe/test_optional_calls.py",
    "writer/test_killed.py",
    "writer/test_recovery.py",
)
"""Of these functions and of those that only compute, CI runs one case in `SAMPLE`. Quick tests run all their cases."""
SAMPLE = 3
EXTERNAL_FIXTURES = {"page", "traces"}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stage", choices=("quick", *STAGES, "nightly"), help="run the tests of one stage")


def stage_of(item: pytest.Item) -> str:
    """Return the stage of a test."""
    marks = {mark.name for mark in item.iter_markers()}
    kind = "computing" if "computing" in marks else "waiting"
    if not marks & {"slow", "external", "testbed", "installation"}:
        return f"quick-{kind}"
    if "unsampled" in marks or _matches(item, NIGHTLY):
        return "nightly"
    return "installation" if "installation" in marks else "testbed" if "testbed" in marks else kind


def unsampled(items: Iterable[pytest.Item]) -> Iterator[pytest.Item]:
    """Yield the cases that CI leaves out unless they are quick. The first of each function is never among them."""
    seen: collections.Counter[str] = collections.Counter()
    for item in items:
        if _matches(item, SAMPLED) or any(mark.name == "computing" for mark in item.iter_markers()):
            function = durations.function_of(item.nodeid)
            if seen[function] % SAMPLE:
                yield item
            seen[function] += 1


def _matches(item: pytest.Item, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(item.nodeid, f"tests/{pattern}*") for pattern in patterns)


def _only_computes(path: Path) -> bool:
    name = path.relative_to(TESTS).as_posix() if path.is_relative_to(TESTS) else ""
    return name.startswith(COMPUTING) and name not in REAL_TIME


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the import of files that can have no test of the stage: each worker collects for itself."""
    stage = config.getoption("--stage") or ""
    if collection_path.suffix == ".py" and stage.endswith(("computing", "waiting")):
        return _only_computes(collection_path) != stage.endswith("computing") or None
    return None


@pytest.hookimpl(tryfirst=True)  # before marks select tests, and groups distribute them
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    fixtures.pytest_collection_modifyitems(items)
    for item in items:
        _mark(item)


@pytest.hookimpl(specname="pytest_collection_modifyitems", trylast=True)
def pytest_select_stage(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of other stages, after every conftest has set its marks."""
    if stage := config.getoption("--stage"):
        for item in unsampled(items):
            item.add_marker(pytest.mark.unsampled)
        config.hook.pytest_deselected(items=[item for item in items if not stage_of(item).startswith(stage)])
        items[:] = [item for item in items if stage_of(item).startswith(stage)]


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
        if stage_of(item).startswith("quick"):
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
