"""A leader keeps its Lease while its event loop is busy, and loses it when that loop hangs."""

import asyncio
import contextlib
import threading

import pytest

from scheduler.common.apiserver import errors, side_threads
from scheduler.controller.writer import lease
from scheduler.programs.service.replica import elections
from tests.patience import patient


class Server(contextlib.AbstractAsyncContextManager):
    """One Lease, and a clock that its holder moves by sleeping. The clock stands until the test's event loop does."""

    def __init__(self, busy_s):
        self.now, self.busy_s, self.holders = 0.0, busy_s, []
        self.blocked, self.over = threading.Event(), threading.Event()

    async def __aexit__(self, *_):
        pass

    async def connect(self):
        return self

    async def get(self, path):
        raise errors.ApiError(404, "NotFound", path)

    async def create(self, path, item):
        self.holders.append(item["spec"]["holderIdentity"])
        return {"metadata": {"resourceVersion": str(len(self.holders))}}

    replace = create

    async def sleep(self, seconds):
        assert await asyncio.to_thread(self.blocked.wait, patient(20))
        if self.now > self.busy_s:
            await asyncio.Event().wait()
        self.now += seconds
        if self.now > self.busy_s:
            asyncio.get_running_loop().call_soon(self.over.set)


@contextlib.asynccontextmanager
async def busy(server):
    async with side_threads.connected(server.connect) as thread:
        own = lease.Lease(thread.api, "default", "muster", "one", clock=lambda: server.now, sleep=server.sleep)
        leader = elections.ThreadedLease(own, thread)
        await leader.acquire()
        keeping = asyncio.create_task(leader.keep())
        server.blocked.set()
        assert server.over.wait(patient(20))
        yield leader, keeping
    assert "side connection" not in [each.name for each in threading.enumerate()]


async def test_a_step_that_outlasts_the_lease_does_not_end_the_term():
    server = Server(3 * lease.LEASE_S)
    async with busy(server) as (leader, keeping):
        assert leader.is_held() and not keeping.done()
        keeping.cancel()
        await asyncio.gather(keeping, return_exceptions=True)
        await leader.release()
        assert not leader.is_held() and server.holders[-2:] == ["one", ""]


async def test_a_leader_that_hangs_makes_way():
    async with busy(Server(elections.STUCK_S)) as (_, keeping):
        with pytest.raises(lease.Lost, match="more than 60 s"):
            await asyncio.wait_for(keeping, patient(20))
