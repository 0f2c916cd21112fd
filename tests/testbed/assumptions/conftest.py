"""A namespace for each test, on the control plane of each version."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from scheduler.common.apiserver import client
from tests.testbed import clusters
from tests.testbed.assumptions import world


@pytest.fixture
async def here(assumed: clusters.Cluster) -> AsyncIterator[world.World]:
    """A namespace of one test, with a client."""
    async with await client.Client.connect(assumed.kubeconfig) as api, world.World.open(assumed, api) as opened:
        yield opened
