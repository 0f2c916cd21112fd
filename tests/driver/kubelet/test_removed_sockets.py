"""Sockets that a killed instance leaves, and sockets that somebody removes under a running one."""

import asyncio
import os
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from dra_driver.kubelet import instances, sockets
from tests import patience
from tests.driver import host, objects
from tests.driver.conftest import Node

type MakeNode = Callable[..., Node]
KILLED, NEW, STARTING = (f"{i}1111111-0000-0000-0000-000000000001" for i in range(3))


def leave(path: Path, age_s: float) -> None:
    """Make a socket as a process leaves it that is killed."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(path))
        left.listen()
    made = path.stat().st_mtime - age_s
    os.utime(path, (made, made))


async def test_sockets_of_killed_instances_are_removed(make_node: MakeNode) -> None:
    node = make_node()
    killed, old, starting = (
        sockets.of_instance(host.DRIVER, node.registry, node.plugins, uid) for uid in (KILLED, "", STARTING)
    )
    for own, age_s in ((killed, 120.0), (old, 120.0), (starting, 1.0)):
        leave(own.plugin, age_s)
        leave(own.registration, age_s)
    other = node.registry / f"{host.DRIVER}-other-reg.sock"  # of a driver with a similar name
    leave(other, 120.0)
    async with node.driver(NEW) as running:
        sweeping = asyncio.create_task(running.run())
        await patience.until(lambda: not killed.plugin.exists() and not old.plugin.exists(), patience.patient(10))
        assert not killed.registration.exists() and not old.registration.exists()
        assert starting.plugin.exists() and starting.registration.exists() and other.exists()
        sweeping.cancel()


@pytest.mark.parametrize("removed", ["registration", "plugin", "both"])
async def test_sockets_that_are_removed_under_a_running_driver_are_made_anew(make_node: MakeNode, removed: str) -> None:
    node = make_node()
    parts = host.parts(node.root, node.machine, node.claims, hardware=node.hardware)
    own = sockets.of_instance(host.DRIVER, node.registry, node.plugins, NEW)
    running = instances.DriverInstance(parts, own, node.boot_id, settings=instances.Settings(mend_s=0.05))
    await running.start()
    keeping = asyncio.create_task(running.run())
    paths = [
        path for name, path in (("registration", own.registration), ("plugin", own.plugin)) if removed in (name, "both")
    ]
    for path in paths:
        path.unlink()
    await patience.until(lambda: own.plugin.exists() and own.registration.exists(), patience.patient(10))
    async with node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-0"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
    await running.stop()
    await asyncio.sleep(0.2)  # several looks at the sockets
    keeping.cancel()
    assert list(node.registry.iterdir()) == [] and not own.plugin.exists()
