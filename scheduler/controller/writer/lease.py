"""Leader election with a Lease, following client-go's rules.

A candidate measures on its own clock how long the Lease has been unchanged, so clocks need not agree. The official
Python client's election is not used, because it runs in threads and does not expose `leaseTransitions`, which is the
term number that fences plans.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import structlog

from scheduler.common.apiserver import client, errors, paths, timestamps

LEASE_S = 15
RENEW_S = 10.0
"""A leader steps down if it can't renew for this long, five seconds before another replica may take over."""

RETRY_S = 2.0

SOON_S = 0.5
"""The minimum delay before retrying a busy API server, regardless of its Retry-After."""

log = structlog.get_logger()


class Lost(Exception):
    """This process has lost the Lease and is no longer the leader."""


@dataclass(slots=True, eq=False)
class Lease:
    """A candidate in the leader election for one Lease.

    Parameters
    ----------
    identity : str
        The unique name of this process.

    Attributes
    ----------
    term : int
        The Lease's `leaseTransitions` when this process became the leader. It exceeds that of every previous leader.
    until : float
        The time of `clock` after which no write is allowed, unless the Lease is renewed first.
    uid : str
        The UID of the Lease when this process last wrote it.
    """

    api: client.Client
    namespace: str
    name: str
    identity: str
    lease_s: int = LEASE_S
    renew_s: float = RENEW_S
    retry_s: float = RETRY_S
    clock: Callable[[], float] = time.monotonic
    term: int = 0
    until: float = 0.0
    holder: str = ""
    _record: tuple[Any, ...] = ()
    _seen: float = field(default=0.0)
    _version: str = ""
    uid: str = field(default="", init=False)
    _transitions: int = field(default=0, init=False)
    _missing_since: float = field(default=-math.inf, init=False)
    sleep: Callable[[float], Awaitable[None]] = field(default=asyncio.sleep, kw_only=True)

    async def acquire(self) -> int:
        """Wait until this process leads, and return the number of its leadership term."""
        while True:
            try:
                before = self.clock()
                if await self._try():
                    self.until = before + self.renew_s
                    log.info("leading", lease=f"{self.namespace}/{self.name}", term=self.term)
                    return self.term
            except errors.FAILED as error:
                log.warning("lease not read", lease=f"{self.namespace}/{self.name}", problem=str(error))
            await self.sleep(self.retry_s)

    def is_held(self) -> bool:
        """Return whether this process still holds the Lease by its local clock, which keeps running while it is paused."""
        return self.clock() < self.until

    async def latest(self, term: int) -> bool:
        """Read the Lease from the API server, and return whether this process still holds it with term number `term`."""
        spec = (await self.api.get(self._path())).get("spec") or {}
        return (spec.get("holderIdentity"), spec.get("leaseTransitions")) == (self.identity, term)

    async def keep(self, check: Callable[[], None] = lambda: None) -> None:
        """Renew the Lease until cancelled.

        A renewal normally takes one request, and is retried sooner if the server is busy.

        Parameters
        ----------
        check : callable
            Called before each renewal. It raises `Lost` if this process should step down.

        Raises
        ------
        Lost
            Another process holds the Lease, or it could not be renewed in time.
        """
        renewed, pause_s = self.clock(), self.retry_s
        while True:
            await self.sleep(pause_s)
            pause_s = self.retry_s
            if self.clock() - renewed > self.renew_s:
                raise Lost(f"not renewed for {self.renew_s:g} s")
            check()
            try:
                # As in client-go, an unanswered request leaves time for another.
                async with asyncio.timeout(max(0.1, min(self.renew_s / 2, self.renew_s - (self.clock() - renewed)))):
                    before = self.clock()
                    if not (await self._write(self.term) or await self._try()):
                        self.until = 0.0
                        raise Lost(f"{self.holder} holds the lease")
                    renewed, self.until = before, before + self.renew_s
            except errors.FAILED as error:
                log.warning("lease not renewed", problem=f"{type(error).__name__}: {error}")
                if isinstance(error, TimeoutError):
                    pause_s = min(pause_s, SOON_S)
                elif isinstance(error, errors.ApiError) and error.retry_after_s is not None:
                    pause_s = min(pause_s, max(error.retry_after_s, SOON_S))

    async def release(self) -> None:
        """Give up the Lease, so that another replica can lead at once.

        A cancelled renewal may still have been written, so the Lease is read again after a conflict.
        """
        self.until = 0.0
        if self.holder != self.identity:
            return
        try:
            await self.api.replace(self._path(), self._body(self.term, is_leader=False))
        except errors.Conflict:
            item = await self.api.get(self._path())
            spec = item.get("spec") or {}
            if (spec.get("holderIdentity"), spec.get("leaseTransitions")) == (self.identity, self.term):
                self._version = item["metadata"]["resourceVersion"]
                await self.api.replace(self._path(), self._body(self.term, is_leader=False))
        self.holder = ""

    async def _try(self, again: bool = False) -> bool:
        """Read the Lease, acquire or renew it if that is allowed, and return whether this process now holds it.

        A renewal can conflict with itself, because the HTTP client retries after a lost response. The Lease is then
        read once more.
        """
        try:
            item = await self.api.get(self._path())
        except errors.NotFound:
            if self._version:  # it existed at the last read or write
                self._version, self._record, self._missing_since = "", (), self.clock()
            return await self._create()
        spec = item.get("spec") or {}
        self.holder, self._version = spec.get("holderIdentity") or "", item["metadata"]["resourceVersion"]
        record = self.holder, spec.get("renewTime"), spec.get("leaseTransitions")
        if record != self._record:
            self._record, self._seen = record, self.clock()
        transitions = self._transitions = int(spec.get("leaseTransitions") or 0)
        mine = self.holder == self.identity and self.term == transitions
        expired = self.clock() - self._seen > float(spec.get("leaseDurationSeconds") or self.lease_s)
        if not (mine or expired or not self.holder):
            return False
        term = transitions if mine else transitions + 1
        if await self._write(term):
            return True
        return mine and not again and await self._try(again=True)

    async def _create(self) -> bool:
        """Create the Lease and return whether that worked.

        A deleted Lease must expire first, because its holder may still lead, and a renewal restores it.
        """
        expired = self.clock() - self._missing_since > self.lease_s
        return expired and await self._write(max(self.term, self._transitions) + 1, create=True)

    async def _write(self, term: int, create: bool = False) -> bool:
        """Take or renew the Lease; return False if another candidate wrote first."""
        send = self.api.create if create else self.api.replace
        try:
            item = await send(self._path(collection=create), self._body(term))
        except errors.Conflict, errors.AlreadyExists:
            return False
        self.term, self.holder, self._version = term, self.identity, item["metadata"]["resourceVersion"]
        self.uid = item["metadata"].get("uid", "")
        return True

    def _body(self, term: int, is_leader: bool = True) -> dict[str, Any]:
        now = timestamps.micro_timestamp()
        metadata: dict[str, Any] = {"name": self.name, "namespace": self.namespace}
        if self._version:
            metadata["resourceVersion"] = self._version
        spec: dict[str, Any] = {
            "holderIdentity": self.identity if is_leader else "",
            "leaseDurationSeconds": self.lease_s,
            "renewTime": now,
            "leaseTransitions": term,
        }
        if is_leader:
            spec["acquireTime"] = now
        return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec}

    def _path(self, collection: bool = False) -> str:
        return paths.of("coordination.k8s.io/v1", "leases", self.namespace, "" if collection else self.name)
