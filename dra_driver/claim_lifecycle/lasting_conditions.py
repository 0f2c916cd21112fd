"""Deduplicates Events about ongoing problems of the node, so that a retry does not record another one."""

import time
from collections.abc import Awaitable, Callable
from typing import Any

import structlog

from dra_driver.claim_lifecycle import claim_owner

AGAIN_S = 1800.0  # an Event is kept for an hour

type RecordEvent = Callable[[str, str], None]
"""Takes reason and message of an Event about the node."""

log = structlog.get_logger()


class LastingConditions:
    """The node's current problems, keyed by their subject."""

    def __init__(self, record: RecordEvent) -> None:
        self._record = record
        self._now: dict[str, tuple[str, float]] = {}

    def begin(self, what: str, reason: str, message: str) -> None:
        """Record that something is wrong, if it is new, or its last Event is old."""
        before, at = self._now.get(what, ("", 0.0))
        if before != message or time.monotonic() - at > AGAIN_S:
            self._now[what] = message, time.monotonic()
            log.error("not in order", what=what, reason=reason, error=message)
            self._record(reason, message)

    def end(self, what: str) -> None:
        """Log that it is over."""
        if self._now.pop(what, None) is not None:
            log.info("in order again", what=what)

    async def attempt(self, what: str, reason: str, work: Awaitable[Any], text: str = "{}") -> bool:
        """Do something that may fail in an expected way, which is recorded; return whether it was done.

        Parameters
        ----------
        text : str
            The message, around the error.
        """
        try:
            await work
        except claim_owner.EXPECTED_ERRORS as error:
            self.begin(what, reason, text.replace("{}", str(error) or type(error).__name__))
            return False
        self.end(what)
        return True
