"""A worker that meets an unknown key ID asks the keeper to read the issuer's keys again, and holds the request meanwhile."""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from muster_gateway import shared_tables
from muster_gateway.authorisation.knowledge import Knowledge
from muster_gateway.principals import outside_texts

WAIT_S, POLL_S = 0.9, 0.05
"""The wait is shorter than the one second after which many gateways give up on a check."""


@dataclass(slots=True, eq=False)
class KeyRequests:
    """Holds a worker's requests while the keeper fetches an issuer's keys."""

    folder: Path
    known: Knowledge
    _asked: dict[str, float] = field(default_factory=dict)

    def hold(self, owner: str, again: Callable[[], None]) -> bool:
        """Return whether an owner's keys are being fetched. If so, call `again` on new keys, or when the wait is over."""
        if time.monotonic() - self._asked.get(owner, -math.inf) >= outside_texts.REQUESTED_S:
            self._asked[owner] = time.monotonic()
            with contextlib.suppress(OSError):
                _path(self.folder, owner).touch()
        until, former = self._asked[owner] + WAIT_S, self.known.authenticate
        if time.monotonic() >= until:
            return False
        loop = asyncio.get_running_loop()

        def poll() -> None:
            if self.known.authenticate is former and time.monotonic() < until:
                loop.call_later(POLL_S, poll)
            else:
                again()

        loop.call_later(POLL_S, poll)
        return True


def take(folder: Path, owner: str) -> bool:
    """Return whether a worker has asked for an owner's keys since the last call."""
    try:
        _path(folder, owner).unlink()
    except OSError:
        return False
    return True


def _path(folder: Path, owner: str) -> Path:
    return folder / f"keys-wanted-{shared_tables.number(owner)}"
