"""What all tests share: Hypothesis profiles and the folder of published traces."""

import gc
import os
import sys

os.environ["PYTHONDONTWRITEBYTECODE"] = ""  # each program that a test starts would compile its imports, for seconds
os.environ.setdefault(
    "GRPC_ENABLE_FORK_SUPPORT", "0"
)  # before gRPC is loaded: its handlers abort children that only exec
os.environ.setdefault("GOGC", "400")  # Kubernetes' programs collect garbage less often: cores are scarcer than memory

from collections.abc import Iterator
from pathlib import Path

import hypothesis
import pytest
import structlog

from scheduler.common import heap
from tests.failures import pytest_configure  # noqa: F401  a hook
from tests.support.virtual_time import virtual_time  # noqa: F401  a fixture
from tests.testbed.fixtures import (  # noqa: F401  fixtures and hooks of the testbed
    api,
    assumed,
    cluster,
    cluster_session,
    control_plane,
    controlled,
    here,
    kubernetes_version,
    pytest_runtest_makereport,
    pytest_runtest_teardown,
    real_nodes,
    real_session,
    simulated,
    space,
)

pytest_plugins = ["tests.stages"]

gc.set_threshold(100_000)  # early, so that it also holds while thousands of tests are collected
sys.dont_write_bytecode = False  # this process keeps its own too
UNHURRIED = hypothesis.settings(deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow])
hypothesis.settings.register_profile("dev", UNHURRIED, max_examples=50)
hypothesis.settings.register_profile("ci", UNHURRIED, max_examples=100, derandomize=True)
hypothesis.settings.register_profile("nightly", UNHURRIED, max_examples=2000, print_blob=True)
hypothesis.settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "dev"))


@pytest.fixture(scope="session", autouse=True)
def rare_collections() -> Iterator[None]:
    """Keep the garbage collector off the thousands of tests and modules: it took a third of the time of a scheduler's test."""
    gc.freeze()
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(heap, "settle", lambda: None)  # each start of a scheduler would walk over them all
        yield


@pytest.fixture(autouse=True)
def own_logging() -> Iterator[None]:
    """Undo the logging setup of a command that runs in the test's process. Its level would hide the logs of later tests."""
    before = structlog.get_config()
    yield
    structlog.configure(**before)


@pytest.fixture(scope="session")
def traces() -> Path:
    """Return the folder of the published traces: ``$MUSTER_TRACES``, or ``../shared/traces`` beside the checkout.

    Without one the tests that need it are skipped; a folder that was named and is not there is a failure.
    """
    beside = Path(__file__).resolve().parents[2] / "shared" / "traces"
    folder = Path(os.environ.get("MUSTER_TRACES", beside))
    if not folder.is_dir():
        end = pytest.fail if "MUSTER_TRACES" in os.environ else pytest.skip
        end(f"no published traces at {folder}; set MUSTER_TRACES to their folder")
    return folder


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Name a long value by its length: workers send the names of all tests to each other, and one had 16 MB."""
    return f"{argname}-{len(val)}" if isinstance(val, str | bytes) and len(val) > 200 else None
