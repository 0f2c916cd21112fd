"""Virtual time for tests whose cluster is a fixture."""

import inspect
from collections.abc import AsyncIterator

import pytest


@pytest.fixture
async def virtual_time(request: pytest.FixtureRequest) -> AsyncIterator[None]:
    """Let an asynchronous test and its other fixtures wait no real seconds; whatever they wait for must run on their loop.

    A whole module can use it: tests that make their own loop, and those on a real cluster, keep their time.
    """
    if not inspect.iscoroutinefunction(request.function) or request.node.get_closest_marker("testbed"):
        yield
        return
    from tests.support import clocks  # it loads the whole scheduler, which most tests do not need

    with pytest.MonkeyPatch.context() as patched, clocks.taking_over(patched):
        yield
