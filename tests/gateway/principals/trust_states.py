"""Follows the sources of trust, and collects what is published."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from typing import Any

from muster_gateway.principals import trust_sources
from muster_gateway.principals.trust_documents import Trust
from scheduler.common.apiserver import client
from tests.patience import until

USERS = "https://login.example.org"


class States:
    """What was published, to be waited for."""

    def __init__(self) -> None:
        self.seen: list[Any] = []

    def publish(self, state: Any) -> None:
        self.seen.append(json.loads(json.dumps(state)))

    async def until(self, holds: Callable[[Any], bool]) -> Any:
        """Return the last state once it is as expected."""
        await until(lambda: self.seen and holds(self.seen[-1]))
        return self.seen[-1]

    async def keys(self, *names: str, kind: str = "issuers", owner: str = USERS) -> None:
        """Return once an owner has exactly these keys."""
        await self.until(
            lambda state: [key.get("kid") for key in state[kind].get(owner, {}).get("keys", ())] == list(names)
        )


@contextlib.asynccontextmanager
async def following(trust: Trust, api: client.Client | None = None, **more: Any) -> AsyncIterator[States]:
    states = States()
    task = asyncio.create_task(trust_sources.follow(trust, api, states.publish, **more))
    try:
        yield states
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
