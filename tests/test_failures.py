"""What a run of tests says of its failures before its summary."""

import pytest

pytest_plugins = "pytester"

TESTS = """
import pytest

@pytest.fixture
def broken():
    raise OSError("no cluster")

def test_good():
    pass

def test_bad():
    raise ValueError("too late\\nand more")

def test_unprepared(broken):
    pass

def test_last():
    print("the last test runs")
"""


def test_a_failure_is_named_before_the_next_test_runs(pytester: pytest.Pytester) -> None:
    pytester.makeconftest("from tests.failures import pytest_configure")
    pytester.makepyfile(test_some=TESTS)
    ran = pytester.runpytest_inprocess("-s", "-q", "-p", "no:hypothesispytest", "-p", "no:asyncio", "-W", "ignore")
    assert ran.outlines[:5] == [
        ".F",
        "failed in call: test_some.py::test_bad - ValueError: too late",
        "E",
        "failed in setup: test_some.py::test_unprepared - OSError: no cluster",
        "the last test runs",
    ]
