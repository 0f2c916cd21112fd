"""The simulator decides what a live scheduler did on the embedded API server; tests/live has the same at full length."""

import asyncio
import random
from pathlib import Path

import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.record import replays
from tests.record import arrivals
from tests.support import clocks, live

pytestmark = pytest.mark.slow

GANGS, ALIVE = 60, 9
FLEET = "hgx-h100=4"


async def live_run(home: live.Cluster, gangs: int, pause_s: float) -> None:
    """Let gangs of one to four pods come, and the oldest that runs go once there are many; the last ones go too."""
    dice, pauses, alive = random.Random(11), random.Random(12), list[tuple[str, int]]()

    async def first_that_runs() -> tuple[str, int] | None:
        pods = await home.pods()
        return next((gang for gang in alive if pods[f"{gang[0]}-0"]["spec"].get("nodeName")), None)

    async def one_goes() -> None:
        name, size = await home.until(first_that_runs)
        alive.remove((name, size))
        await asyncio.sleep(pause_s * pauses.random())  # equal ones would let due times tie
        for i in range(size):
            await home.api.delete(f"/api/v1/namespaces/default/pods/{name}-{i}", grace_s=0)

    for number in range(gangs):
        name, size, claim = f"g{number}", dice.randint(1, 4), dice.choice(("one", "two", "four", "eight"))
        declared = {"expected_seconds": str(pause_s / 40)} if pause_s else {}  # so that deadlines pass
        await home.create(*(live.pod(f"{name}-{i}", name, size, claim, **declared) for i in range(size)))
        alive.append((name, size))
        while len(alive) > ALIVE:
            await one_goes()
    while alive:
        await one_goes()

    async def empty() -> bool:
        assert home.scheduler and home.scheduler.loop
        loop = home.scheduler.loop
        return not await home.claims() and not loop.tracked and not any(loop.machine.foreign.all_charged_grants())

    await home.until(empty, 120)


async def logged(tmp_path: Path, gangs: int, pause_s: float = 0.0) -> arrivals.Log:
    """Return the log of a live run in which each gang takes up to `pause_s` to go."""
    async with live.cluster(tmp_path, FLEET) as home:
        # A gang that waits for a better place starts when a timer rings, and no trace says how late that was.
        await home.start(audit_folder=str(tmp_path / "audit"), least_bandwidth=0)
        await live_run(home, gangs, pause_s)
        await home.stop()
    again = replays.replay(tmp_path / "audit")
    assert again.difference is None
    assert again.starts == gangs and again.refusals > 5, "gangs had to wait"
    return arrivals.read(tmp_path / "audit")


@pytest.mark.proof
async def test_the_simulator_decides_what_a_live_run_did(tmp_path: Path) -> None:
    log = await logged(tmp_path, GANGS)
    assert arrivals.simulated(log, log.machine.scoring) == log.decided()


@clocks.virtual
async def test_it_does_so_too_where_the_time_alone_had_the_queue_served(tmp_path: Path) -> None:
    log = await logged(tmp_path, 22, pause_s=120)
    machine, changed = decision_machine.Machine(log.machine.scoring, log.machine.config), []
    for entry in log.entries:
        before = machine.reservations.of_starving_gangs
        machine.handle(entry.event, entry.now)
        changed += [entry.event] * (machine.reservations.of_starving_gangs != before)
    assert events.QueueAged() in changed, "the timer reserved nothing"
    assert arrivals.simulated(log, log.machine.scoring) == log.decided()
