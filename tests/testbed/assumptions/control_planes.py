"""A control plane of each version with three simulated nodes of eight devices; every fact is asked of each.

``tests/conftest.py`` offers the fixture to all tests. A module that imported it would get a control plane of its own.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.testbed import bodies, clusters, fixtures, versions
from tests.testbed.assumptions import world
from tests.testbed.parts import kwok

NODES = ("kw-0", "kw-1", "kw-2")


@pytest.fixture(scope="session", params=versions.ASSUMED)
def assumed(request: pytest.FixtureRequest) -> Iterator[clusters.Cluster]:
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=request.param)).start() as home:
        kwok.start(home)
        for name in NODES:
            home.kubectl("create", "-f", "-", stdin=world.text(world.node(name)))
        home.wait_ready(NODES)
        home.kubectl("create", "-f", "-", stdin=world.text(bodies.device_class("gpu.test", world.DRIVER)))
        for name in NODES:
            devices = [f"gpu-{index}" for index in range(8)]
            home.kubectl(
                "create", "-f", "-", stdin=world.text(bodies.resource_slice(f"{name}-s", world.DRIVER, name, devices))
            )
        yield home
