"""When a cluster ends that several tests share."""

import pytest

pytest_plugins = "pytester"

FIXTURES = """
import pytest
from tests.testbed.fixtures import pytest_runtest_teardown

def pytest_configure(config):
    config.option.loadgroup = True

@pytest.fixture(scope="session")
def cluster_session():
    yield
    print("ended")

@pytest.fixture
def cluster(cluster_session):
    return cluster_session
"""
TESTS = """
import pytest

@pytest.mark.xdist_group("a")
@pytest.mark.parametrize("number", range(2))
def test_shared(cluster, number):
    print("used")

@pytest.mark.xdist_group("a")
def test_last_without_the_cluster():
    print("unused")

@pytest.mark.xdist_group("b")
def test_other():
    print("other")
"""


def test_a_cluster_ends_with_the_last_test_of_its_group(pytester: pytest.Pytester) -> None:
    pytester.makeconftest(FIXTURES)
    pytester.makepyfile(TESTS)
    ran = pytester.runpytest_inprocess("-s", "-q", "-p", "no:hypothesispytest", "-p", "no:asyncio", "-W", "ignore")
    ran.assert_outcomes(passed=4)
    expected = ["used", "used", "unused", "ended", "other"]
    assert [line.strip(".") for line in ran.outlines if line.strip(".") in expected] == expected
