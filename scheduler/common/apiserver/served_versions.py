"""Which API versions a server has, so that kinds which are installed later are found within seconds.

One small request for all such kinds. Definitions could be watched instead, with a right to read all of them.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field

from scheduler.common.apiserver import client, errors
from scheduler.common.tasks import wait_for_event

LOOK_S = 3.0
"""Between two looks."""

HURRY_S = 20.0
"""An API version that is new gets its kinds one after the other, on each server at another moment: they are asked for so long
as often as the versions.
"""


@dataclass(slots=True, eq=False)
class ServedVersions:
    """The API versions of a server, as of the last look.

    Attributes
    ----------
    look_s : float
        Between two looks.
    """

    api: client.Client
    look_s: float = LOOK_S
    _versions: frozenset[str] | None = None
    _installed: asyncio.Event = field(default_factory=asyncio.Event)
    _hurry_until: float = 0.0

    async def run(self) -> None:
        """Look until cancelled."""
        while True:
            try:
                groups = (await self.api.get("/apis"))["groups"]
                versions = frozenset(version["groupVersion"] for group in groups for version in group["versions"])
            except (*errors.FAILED, KeyError, TypeError):
                self._versions = None  # each kind is asked for then
            else:
                if versions != self._versions:
                    if self._versions is not None:
                        self._hurry_until = asyncio.get_running_loop().time() + HURRY_S
                    self._versions = versions
                    self._installed.set()
                    self._installed = asyncio.Event()
            await asyncio.sleep(self.look_s)

    def may_have(self, versions: Iterable[str]) -> bool:
        """Return whether the server has one of some versions, such as ``batch/v1``, as far as is known."""
        return self._versions is None or any(version == "v1" or version in self._versions for version in versions)

    async def wait(self, absent_s: float) -> None:
        """Wait until a kind that the server did not have may be there: for a change of the versions, or so long at most."""
        hurries = asyncio.get_running_loop().time() < self._hurry_until
        await wait_for_event(self._installed, min(self.look_s, absent_s) if hurries else absent_s)
