"""Cordons and adds the machines of a rack."""

import contextlib
import dataclasses
from collections.abc import AsyncIterator

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import allocations, sites, teams, work
from tests.testbed.fleet import create, nodes, presets

RACK = "zone-a/e2e-b00/e2e-b00-r00"
"""The first rack, as refusals name it."""


@contextlib.asynccontextmanager
async def cordoned(team: teams.Team, rack: str, count: int) -> AsyncIterator[list[str]]:
    """Cordon machines of a rack; yields their names, and uncordons what still is cordoned."""
    names = sorted(node["metadata"]["name"] for node in await team.nodes() if in_rack(node, rack))[:count]
    for name in names:
        await cordon(team, name, True)
    try:
        yield names
    finally:
        for name in names:
            await cordon(team, name, False)


def in_rack(node: JsonDict, rack: str) -> bool:
    return node["metadata"]["labels"].get(work.RACK) == rack


async def cordon(team: teams.Team, name: str, shut: bool) -> None:
    await team.api.patch(paths.of("v1", "nodes", "", name), {"spec": {"unschedulable": shut}})


@contextlib.asynccontextmanager
async def fifth_machine(team: teams.Team) -> AsyncIterator[None]:
    """Add a machine to the first rack."""
    (first, *racks), *blocks = sites.FLEET.blocks
    larger = presets.Fleet(sites.FLEET.name, ((dataclasses.replace(first, nodes=5), *racks), *blocks))
    minor = team.site.home.kubernetes.minor
    before = {body.name for bodies in nodes.bodies(sites.FLEET, minor) for body in bodies}
    await create.create(team.api, larger, minor)
    try:
        yield
    finally:
        for body in [body for bodies in nodes.bodies(larger, minor) for body in bodies if body.name not in before]:
            await team.api.delete(f"{body.path}/{body.name}")


async def writers(team: teams.Team) -> set[str]:
    """Return who allocated the claims of a team."""
    claims = await team.list(paths.RESOURCE, "resourceclaims")
    return {manager for claim in claims for manager in allocations.writers(claim)}


def three_cordoned(*nodes: str) -> str:
    """Return the cause and the remedy for a gang that needs some of three cordoned nodes."""
    first, second, _ = sorted(nodes)
    return f"each of the nodes {first}, {second} and 1 more is cordoned; run kubectl uncordon NODE"
