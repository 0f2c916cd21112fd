"""Leader election over the embedded API server, in a time of its own: no test depends on how quick the machine is."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.controller.writer import lease
from tests.support import sleepers
from tests.testbed import embedded


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[client.Client]:
    async with (
        embedded.Server("1.37") as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as connected,
    ):
        yield connected


@pytest.fixture
def time() -> sleepers.VirtualTime:
    return sleepers.VirtualTime()


def candidate(api: client.Client, name: str, time: sleepers.VirtualTime) -> lease.Lease:
    return lease.Lease(api, "default", "muster", name, clock=time.clock, sleep=time.sleep)


async def end(*tasks: asyncio.Task[Any]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_one_leads_and_the_next_takes_over_when_it_is_given_back(
    api: client.Client, time: sleepers.VirtualTime
) -> None:
    first, second = candidate(api, "first", time), candidate(api, "second", time)
    assert await first.acquire() == 1
    waiting, keeping = time.start(second.acquire()), time.start(first.keep())
    await time.sleep(10 * lease.LEASE_S)
    assert not waiting.done() and not keeping.done(), "a lease that is renewed does not expire"
    await end(keeping)
    await first.release()
    given_back = time.now
    assert await time.until(waiting) == 2
    assert time.now - given_back <= lease.RETRY_S


async def test_a_leader_that_is_paused_learns_that_it_was_replaced(
    api: client.Client, time: sleepers.VirtualTime
) -> None:
    first, second = candidate(api, "first", time), candidate(api, "second", time)
    await first.acquire()
    assert await second.acquire() == 2
    assert not first.is_held()
    with pytest.raises(lease.Lost, match="second holds"):
        await first.keep()


async def test_a_renewal_that_is_sent_twice_is_no_loss(
    api: client.Client, time: sleepers.VirtualTime, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The HTTP client repeats a PUT whose answer was lost; the repetition is a conflict."""
    leader = candidate(api, "first", time)
    await leader.acquire()
    replace, sent = client.Client.replace, 0

    async def twice(self: client.Client, path: str, item: Mapping[str, Any], **params: str) -> Any:
        nonlocal sent
        sent += 1
        if sent == 1:
            await replace(self, path, item, **params)
        return await replace(self, path, item, **params)

    monkeypatch.setattr(client.Client, "replace", twice)
    keeping = time.start(leader.keep())
    await time.sleep(lease.LEASE_S)
    assert not keeping.done() and leader.is_held() and sent > 2
    await end(keeping)


@pytest.mark.parametrize("taken", [False, True], ids=["still-ours", "taken-by-another"])
async def test_a_lease_is_given_back_although_its_last_renewal_was_cancelled(
    api: client.Client, time: sleepers.VirtualTime, taken: bool
) -> None:
    """The renewal was written, and nobody read the answer."""
    leader = candidate(api, "first", time)
    await leader.acquire()
    version = leader._version
    assert await leader._try()
    leader._version = version
    if taken:
        assert await candidate(api, "second", time).acquire() == 2
    await leader.release()
    given_back = time.now
    assert await candidate(api, "third", time).acquire() == (3 if taken else 2)
    assert (time.now - given_back > lease.LEASE_S) is taken


async def test_a_busy_server_costs_nobody_the_lease(
    api: client.Client, time: sleepers.VirtualTime, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It refuses two of three requests, as it does under load to those without a priority level of their own."""
    leader = candidate(api, "first", time)
    await leader.acquire()
    request, sent = client.Client.request, 0

    async def refuse(self: client.Client, *args: Any, **more: Any) -> bytes:
        nonlocal sent
        sent += 1
        if sent % 3:
            raise errors.ApiError(429, "TooManyRequests", "try again later", retry_after_s=1.0)
        return await request(self, *args, **more)

    monkeypatch.setattr(client.Client, "request", refuse)
    keeping = time.start(leader.keep())
    await time.sleep(10 * lease.LEASE_S)
    assert not keeping.done() and leader.is_held()
    await end(keeping)


async def test_a_leader_that_cannot_renew_stops_before_any_other_may_begin(
    api: client.Client, time: sleepers.VirtualTime, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = candidate(api, "first", time), candidate(api, "second", time)
    await first.acquire()

    async def refused(*_: object, **more: object) -> None:
        raise OSError("no route")

    with monkeypatch.context() as cut:
        cut.setattr(client.Client, "request", refused)
        with pytest.raises(lease.Lost, match="not renewed"):
            await first.keep()
    assert not first.is_held() and time.now < lease.LEASE_S
    assert await second.acquire() == 2
    assert time.now > lease.LEASE_S


async def test_a_name_that_comes_back_is_another_leader(api: client.Client, time: sleepers.VirtualTime) -> None:
    await candidate(api, "first", time).acquire()
    again = candidate(api, "first", time)
    acquiring = time.start(again.acquire())
    await time.sleep(lease.LEASE_S - lease.RETRY_S)
    assert again.term == 0, "the record of its former life has to expire first"
    assert await time.until(acquiring) == 2


async def test_of_many_one_leads(api: client.Client, time: sleepers.VirtualTime) -> None:
    tasks = [time.start(candidate(api, f"c{number}", time).acquire()) for number in range(8)]
    await time.sleep(lease.LEASE_S - lease.RETRY_S)
    assert sum(task.done() for task in tasks) == 1
    await end(*tasks)


async def test_a_standby_leads_after_the_lease_of_a_dead_leader_was_deleted(
    api: client.Client, time: sleepers.VirtualTime
) -> None:
    """It can't tell that the leader is dead, so it waits as for any other change; and its term is a later one."""
    assert await candidate(api, "first", time).acquire() == 1
    waiting = time.start(candidate(api, "second", time).acquire())
    await time.sleep(lease.RENEW_S)
    await api.delete("/apis/coordination.k8s.io/v1/namespaces/default/leases/muster")
    await time.sleep(lease.LEASE_S - lease.RETRY_S)
    assert not waiting.done()
    await time.sleep(4 * lease.RETRY_S)
    led = waiting.done() and waiting.result()
    await end(waiting)
    assert led == 2


@pytest.mark.usefixtures("virtual_time")
async def test_one_unanswered_renewal_does_not_lose_the_lease(
    api: client.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = lease.Lease(api, "default", "muster", "first", clock=asyncio.get_running_loop().time)
    await own.acquire()

    async def hang_once(*_: Any) -> None:
        monkeypatch.undo()
        await asyncio.Event().wait()

    monkeypatch.setattr(client.Client, "replace", hang_once)
    keeping = asyncio.create_task(own.keep())
    for _ in range(lease.LEASE_S):
        await asyncio.sleep(1)
        assert own.is_held()
    await end(keeping)
