"""Plans do not wait behind the statuses of a long queue, and the writes of one record keep their order."""

import asyncio

from scheduler.controller.writer import write_order

QUEUE = [f"gang-{number}" for number in range(3 * write_order.AT_ONCE)]


class Writes:
    """Writes that last until `answers` is set, unless they are `quick`."""

    def __init__(self):
        self.order, self.begun, self.answers, self.tasks = write_order.WriteOrder(), [], asyncio.Event(), {}

    async def add(self, key, what, quick=False):
        async def write():
            async with self.order.turn(key, urgent=what == "plan"):
                self.begun.append((key, what))
                if not quick:
                    await self.answers.wait()

        self.tasks[key, what] = asyncio.create_task(write())
        for _ in range(5):
            await asyncio.sleep(0)

    async def end(self):
        self.answers.set()
        await asyncio.gather(*self.tasks.values(), return_exceptions=True)
        assert not (self.order._records or self.order._waiting or self.order._admitted)


async def test_a_plan_overtakes_the_statuses_of_other_gangs_but_not_its_own():
    writes = Writes()
    for key in QUEUE:
        await writes.add(key, "status")
    await writes.add("last", "status", quick=True)
    await writes.add("last", "forecast", quick=True)
    await writes.add("last", "plan")
    first = [(key, "status") for key in QUEUE[: write_order.AT_ONCE]]
    assert writes.begun == [*first, ("last", "status"), ("last", "forecast"), ("last", "plan")]
    await writes.end()
    assert [key for key, _ in writes.begun if key != "last"] == QUEUE


async def test_cancelled_writes_give_their_slots_back():
    writes = Writes()
    for key in QUEUE:
        await writes.add(key, "status")
    for key in QUEUE[:-1]:
        writes.tasks[key, "status"].cancel()
    await writes.add("last", "status")
    assert set(writes.begun[-2:]) == {(QUEUE[-1], "status"), ("last", "status")}
    await writes.end()
