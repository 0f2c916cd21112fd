"""Two gangs that each fit alone but not together, again and again, under the eyes of a witness."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import racks, teams, witness, work
from tests.support import loads

MACHINES = 4
SIZES = [sizes for sizes in itertools.product(range(1, MACHINES + 1), repeat=2) if sum(sizes) > MACHINES]
ROUNDS = loads.size(len(SIZES), large=200)
"""One for each pair of sizes; `make test-live` takes 200."""
ROUND_S = 30.0


@pytest.fixture
async def small(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team for which only one rack of four machines of eight GPUs is open."""
    async with racks.cordoned(team, "e2e-b00-r01", MACHINES):
        yield team


def pair(number: int) -> dict[str, list[JsonDict]]:
    """Return two gangs of which each has room in the rack, but not both."""
    width, other = SIZES[number % len(SIZES)]
    return {f"g{number}-{name}": work.gang(f"g{number}-{name}", size) for name, size in (("a", width), ("b", other))}


@pytest.mark.timeout(900)
async def test_of_two_gangs_one_runs_whole_and_the_other_waits_whole(small: teams.Team) -> None:
    draw = random.Random(7)
    async with witness.Witness.watching(small.api, small.name) as seen:
        for number in range(ROUNDS):
            await one_round(small, pair(number), draw)
    faults = list(seen.faults())
    assert not faults, faults[:5]
    assert len(seen.seen) > ROUNDS * MACHINES, "the witness saw little"


async def one_round(team: teams.Team, gangs: dict[str, list[JsonDict]], draw: random.Random) -> None:
    """Create both at once in any order; when one runs whole, end it, and the other has to run whole."""
    pods = [pod for gang in gangs.values() for pod in gang]
    draw.shuffle(pods)
    await asyncio.gather(*(team.create([pod]) for pod in pods))
    first = await team.bound_of(*gangs, within_s=ROUND_S)
    [other] = set(gangs) - {first}
    names = {pod["metadata"]["name"] for pod in gangs[other]}
    waiting = [pod for pod in await team.pods() if pod["metadata"]["name"] in names]
    assert len(waiting) == len(names) and not any(pod["spec"].get("nodeName") for pod in waiting)
    await end(team, gangs[first])
    assert await team.bound_of(other, within_s=ROUND_S) == other
    await end(team, gangs[other])


async def end(team: teams.Team, gang: list[JsonDict]) -> None:
    await asyncio.gather(
        *(team.api.delete(team.path("v1", "pods", pod["metadata"]["name"]), grace_s=0) for pod in gang)
    )
