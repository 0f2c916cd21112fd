"""Poll API discovery, so that CRDs installed later are noticed within seconds.

One small request covers all kinds. Watching CRDs instead would need permission to read all of them.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field

from scheduler.common.apiserver import client, errors
from scheduler.common.tasks import wait_for_event

LOOK_S = 3.0
"""The polling interval."""

HURRY_S = 20.0
"""How long missing kinds are retried at the polling interval after the served versions change.

The kinds of a new API version appear one by one, and at a different moment on each API server.
"""


@dataclass(slots=True, eq=False)
class ServedVersions:
    """The group versions that the API server serves, polled every `look_s` seconds."""

    api: client.Client
    look_s: float = LOOK_S
    _versions: frozenset[str] | None = None
    _installed: asyncio.Event = field(default_factory=asyncio.Event)
    _hurry_until: float = 0.0

    async def run(self) -> None:
        """Poll `/apis` until cancelled, and wake waiters whenever the served versions change."""
        while True:
            try:
                groups = (await self.api.get("/apis"))["groups"]
                versions = frozenset(version["groupVersion"] for group in groups for version in group["versions"])
            except (*errors.FAILED, KeyError, TypeError):
                self._versions = None  # unknown, so callers probe each kind
            else:
                if versions != self._versions:
                    if self._versions is not None:
                        self._hurry_until = asyncio.get_running_loop().time() + HURRY_S
                    self._versions = versions
                    self._installed.set()
                    self._installed = asyncio.Event()
            await asyncio.sleep(self.look_s)

    def may_have(self, versions: Iterable[str]) -> bool:
        """Return whether any of `versions`, such as `batch/v1`, is served. Return True while discovery has no result."""
        return self._versions is None or any(version == "v1" or version in self._versions for version in versions)

    async def wait(self, retry_s: float) -> None:
        """Wait until the served versions change, for at most `retry_s`, or `look_s` shortly after a change."""
        hurries = asyncio.get_running_loop().time() < self._hurry_until
        await wait_for_event(self._installed, min(self.look_s, retry_s) if hurries else retry_s)
