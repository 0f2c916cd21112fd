"""Lets an admission webhook answer only at the paths with which it is registered.

The API server does not authenticate itself to webhooks. A webhook that is not registered has no legitimate caller, and one
whose path ends in a secret has only the callers that can read its registration.
"""

import asyncio
import hashlib
import math
import urllib.parse
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import errors
from scheduler.common.apiserver.json_objects import JsonObject

GRACE_S = 5.0
"""How long a path stays valid after it was replaced, because each API server learns of that through its own watch."""

PAUSE_S = 0.2
"""Between two reads, so that strangers cannot put load on the API server. It is well below the webhooks' timeouts."""

READ_S, STALE_S = 3.0, 60.0

REFUSAL = "this webhook answers only the API server, at the path in its webhook configuration"

log = structlog.get_logger()


def path_of(webhook: JsonObject) -> str:
    """Return the path at which the API server calls an entry of a webhook configuration."""
    config = webhook["clientConfig"]
    return str(
        config["service"].get("path", "") if config.get("service") else urllib.parse.urlsplit(config["url"]).path
    )


@dataclass(slots=True, eq=False)
class RegisteredPaths:
    """The paths of the webhooks that `read` returns. While it fails, the last known paths stay valid."""

    read: Callable[[], Awaitable[Iterable[JsonObject]]]
    _valid_until: dict[bytes, float] = field(default_factory=dict)  # by digest, so that no comparison leaks a prefix
    _reading: asyncio.Lock = field(default_factory=asyncio.Lock)
    _reads: int = 0
    _read_at: float = -math.inf
    _problem: str = ""

    async def includes(self, path: str) -> bool:
        """Return whether a path is registered. An unknown one is looked up, because the API server may be ahead."""
        key, clock = _digest(path), asyncio.get_running_loop().time
        if clock() >= min(self._valid_until.get(key, -math.inf), self._read_at + STALE_S):
            await self.refresh()
        return clock() < self._valid_until.get(key, -math.inf)

    async def refresh(self) -> None:
        """Wait for a read that begins after this call. Concurrent callers share it."""
        reads, clock = self._reads, asyncio.get_running_loop().time
        async with self._reading:
            if self._reads > reads:
                return
            await asyncio.sleep(max(0.0, self._read_at + PAUSE_S - clock()))
            self._reads, self._read_at = self._reads + 1, clock()
            try:
                async with asyncio.timeout(READ_S):
                    current = [_digest(path_of(webhook)) for webhook in await self.read()]
            except errors.FAILED as error:
                self._warn(str(error) or type(error).__name__)
                return
            now, self._problem = clock(), ""
            former = {key: min(until, now + GRACE_S) for key, until in self._valid_until.items() if until > now}
            self._valid_until = former | dict.fromkeys(current, math.inf)

    def _warn(self, problem: str) -> None:
        if problem != self._problem:
            self._problem = problem
            log.warning("the webhook configuration can't be read, so calls at new paths are refused", problem=problem)


def _digest(path: str) -> bytes:
    return hashlib.sha256(path.encode(errors="surrogatepass")).digest()
