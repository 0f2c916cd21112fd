"""A stopped driver with prepared claims, and what it publishes."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from scheduler.common.apiserver import paths
from tests.driver.victim import UP_S, Server, Victim, calling, prepared, serving, victim
from tests.driver.zygote import Zygote


async def devices(server: Server) -> set[str]:
    """Return the names of the devices that are published."""
    items, _ = await server.api.list(paths.of(paths.RESOURCE, "resourceslices"))
    return {device["name"] for item in items for device in item["spec"].get("devices") or ()}


@contextlib.asynccontextmanager
async def two_prepared(folder: Path, starter: Zygote) -> AsyncIterator[tuple[Server, Victim]]:
    """A node whose driver is stopped, with both claims of it prepared."""
    async with serving(folder) as server:
        with victim(folder / "n", server.kubeconfig, starter) as driver:
            assert await driver.come_up()
            async with calling(driver) as calls:
                assert await prepared(calls, server.claims["cut"], server.claims["whole"]) == ["", ""]
            await published(server, something=True)
            driver.kill()
            yield server, driver


async def published(server: Server, *, something: bool) -> None:
    async with asyncio.timeout(UP_S):
        while bool(await devices(server)) != something:
            await asyncio.sleep(0.02)
