"""Where `make test` runs a test: in which stage, and on one worker with which others."""

import inspect
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
COMPUTING = (
    *("architecture/", "bench/", "forecast/", "gang/", "model/", "placement/", "record/", "simulator/", "snapshot/"),
    "service/replica/test_starvation.py",  # in virtual time
)
"""Tests that wait for nothing: they pass however little of a core they get."""
TIMED = ("simulator/test_cli.py", "simulator/test_workers.py")
"""Those among them that interrupt programs, and give them a time to end."""


def assign(item: pytest.Item) -> None:
    """Mark a test that only computes, and keep a test of the testbed with those that share its module's fixtures."""
    if not isinstance(item, pytest.Function) or not item.path.is_relative_to(TESTS):
        return
    name = item.path.relative_to(TESTS).as_posix()
    if item.get_closest_marker("testbed") or item.get_closest_marker("installation"):
        if not item.get_closest_marker("xdist_group") and (shared := _shared(item)):
            item.add_marker(pytest.mark.xdist_group("-".join([name, *filter(None, shared)])))
    elif name.startswith(COMPUTING) and name not in TIMED and not inspect.iscoroutinefunction(item.obj):
        item.add_marker(pytest.mark.computing)


def _shared(item: pytest.Function) -> list[str]:
    """Return the parameter of each fixture that lasts for the module, "" for none: each worker would start its own cluster."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    fixtures = item._fixtureinfo.name2fixturedefs
    return [str(parameters.get(name, "")) for name, each in fixtures.items() if each[-1].scope == "module"]
