"""Adds this replica's usage reports to the shared ledger, and tells its workers which tenants are over budget."""

import asyncio
import contextlib
import math
import secrets
import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson
import prometheus_client
import structlog

from muster_gateway.costs import (
    account_metrics,
    accounts,
    budgets,
    ledger_stores,
    ledgers,
    open_requests,
    served_requests,
)
from muster_gateway.endpoints import pool_pods
from muster_gateway.policies.policy_documents import PolicySpec
from scheduler.common.apiserver import errors

INTERVAL_S = ledgers.INTERVAL_S
EXCHANGE_S = 2.0
ANSWER_S = 10.0
ATTEMPTS = 5
MOST = 500_000
"""Reports that wait while the ledger can't be written. Further requests count as lost."""

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class GpuAccounts:
    """Collects this replica's usage, and exchanges it with the shared ledger.

    Attributes
    ----------
    file : Path
        Budgets of release f5088670. Without a usable `store`, the ledger lies beside it.
    publish : callable
        Gets topic ``budgets`` and when it was true.
    replicas : int
        How many there should be; only for warnings.
    endpoints : mapping
        The published view of the pools' endpoints.
    writer : str
        Name of this replica in the ledger.
    may_charge : bool
        False until the pods are known, and while the replica stops, when nobody would read its metrics any more.
    tenants : set of str
        The tenants of all policies so far. Each exchange merges them with those in the ledger.
    has_read_ledger : bool
        Whether `tenants` includes those that other replicas know.
    """

    registry: prometheus_client.CollectorRegistry
    file: Path
    publish: Callable[[Mapping[str, Any], float], None]
    replicas: int = 1
    endpoints: Mapping[str, Any] = field(default_factory=lambda: {"pools": {}})
    delay_s: float = 60.0
    writer: str = "only"
    store: ledger_stores.Store | None = None
    may_charge: bool = True
    tenants: set[str] = field(default_factory=set)
    has_read_ledger: bool = False
    _metrics: account_metrics.AccountMetrics = field(init=False)
    _own: ledger_stores.File = field(init=False)
    _former: budgets.Budgets = field(init=False)
    _heard: ledgers.Batch = field(default_factory=ledgers.Batch)
    _sent: ledgers.Batch | None = None  # in a write that is not confirmed
    _charged: list[accounts.Booking] = field(default_factory=list)  # by that write
    _counted: list[served_requests.Report] = field(default_factory=list)  # by that write
    _known: bytes = b""
    _exchanged: float | None = None
    _problem: str = ""
    _lost: open_requests.Losses = field(default_factory=open_requests.Losses)  # found by the write of `_sent`

    def __post_init__(self) -> None:
        self._metrics = account_metrics.AccountMetrics(self.registry)
        self._own = ledger_stores.File(self.file.with_name("accounts"))
        self._former = budgets.Budgets.read(self.file)

    async def run(
        self, folder: Path, spec: Callable[[], PolicySpec], workers: asyncio.Task[None] | None = None
    ) -> None:
        """Listen to the workers and exchange the accounts again and again, until cancelled.

        Then wait for the end of `workers`, who hear of requests while they stop, and hand everything over.
        """
        path = folder / served_requests.SOCKET
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        listener.bind(str(path))
        listener.setblocking(False)
        transport, uses = await asyncio.get_running_loop().create_datagram_endpoint(lambda: _Uses(self), sock=listener)
        with contextlib.closing(transport):
            try:
                while True:
                    await self.exchange(time.time(), spec())
                    await asyncio.sleep(EXCHANGE_S)
            finally:
                if workers is not None:
                    await asyncio.wait([workers])
                self.may_charge = False
                with contextlib.suppress(BlockingIOError):
                    while True:
                        uses.datagram_received(listener.recv(1 << 20), None)
                if self._sent is not None:  # a write that was interrupted is repeated by itself
                    await self.exchange(time.time(), spec())
                if not self._heard.is_empty:
                    await self.exchange(time.time(), spec())

    def allowed(self, counts: Iterable[tuple[str, int, int]]) -> None:
        """Take note of how many requests were allowed, each number after its pool and slot."""
        for pool, slot, count in counts:
            self._heard.allowed[pool, slot] += count

    def used(self, uses: Iterable[Sequence[Any]], now: float | None = None) -> None:
        """Take note of requests; each has the fields of `served_requests.Report`."""
        now = time.time() if now is None else now
        reports = self._heard.reports
        reports += [served_requests.Report(*use)._replace(heard=now) for use in uses][: MOST - len(reports)]

    def close(self, now: float, spec: PolicySpec) -> None:
        """Book what was used in the ledger on this replica's disk, and say whose budget is used up."""
        changed = self._changed(self._own.load(), now, spec)
        if changed is not None and self._own.save(changed):
            self._confirm(changed, spec)
        self._show(now, spec)

    async def exchange(self, now: float, spec: PolicySpec) -> None:
        """Book what was used in the shared ledger, and say whose budget is used up, also if the ledger is out of reach."""
        try:
            async with asyncio.timeout(ANSWER_S):
                try:
                    if await self._write(self.store or self._own, now, spec):
                        self._exchanged, self._problem = now, ""
                except ledger_stores.Unusable as error:
                    self._warn("this replica counts by itself, so accounts are right only with one replica", error)
                    await self._write(self._own, now, spec)
        except (*errors.FAILED, ValueError) as error:
            self._warn("the ledger can't be updated; until it can, budgets see only this replica's new use", error)
        self._show(now, spec)

    async def _write(self, store: ledger_stores.Store, now: float, spec: PolicySpec) -> bool:
        """Return whether the ledger is up to date; False if other replicas were first each time."""
        for _ in range(ATTEMPTS):
            changed = self._changed(await store.read(), now, spec)
            if changed is None:
                return True
            if await store.write(changed):
                self._confirm(changed, spec)
                return True
        return False

    def _changed(self, data: bytes, now: float, spec: PolicySpec) -> bytes | None:
        """Return a stored ledger with what this replica has to add, None if that is nothing."""
        ledger = ledgers.decode(data)
        self._known, self.has_read_ledger = data, True
        self.tenants.update(ledger.tenants)
        last_batch, written = ledger.writers.get(self.writer, ("", float("-inf")))
        if self._sent is not None and self._sent.name == last_batch:  # only the answer to the write was lost
            self._confirm(data, spec)
        if self._sent is None:
            if self._heard.is_empty and now - written < INTERVAL_S and self.tenants == set(ledger.tenants):
                return None
            self._sent, self._heard = self._heard, ledgers.Batch()
            self._sent.name = secrets.token_hex(8)
        ledger.import_days(self.writer, self._former.days)
        ledger.tenants = sorted(self.tenants)
        self._counted = ledger.add(self._sent, self._servers(), spec.tenants, now)
        ledger.sign(self.writer, self._sent.name, now)
        charges = self.may_charge and now >= ledger.charge_from
        self._charged = ledger.charge(now - self.delay_s, now) if charges else []
        self._lost = ledger.charge_lost(spec.tenants, now) if charges else open_requests.Losses()
        while len(changed := ledgers.encode(ledger)) > ledgers.LARGEST and len(ledger.gpu_time.open) > 1:
            self._charged += ledger.charge(ledger.gpu_time.open[0].end / accounts.MICRO, now)  # early, but not never
        return changed

    def _confirm(self, data: bytes, spec: PolicySpec) -> None:
        assert self._sent is not None
        self._metrics.served(self._counted, len(self._sent.reports) - len(self._counted), spec)
        self._metrics.charged(self._charged, spec)
        self._metrics.lost(self._lost)
        self._known, self._sent, self._counted, self._charged, self._lost = data, None, [], [], open_requests.Losses()

    def _show(self, now: float, spec: PolicySpec) -> None:
        """Publish the last known ledger, with what it still lacks of this replica."""
        ledger = ledgers.decode(self._known)
        for batch in (self._sent, self._heard):
            if batch is not None and not batch.is_empty:
                ledger.add(batch, self._servers(), spec.tenants, now)
        view = ledger.view(spec.tenants, now)
        self.publish(view, now)
        self._exchanged = now if self._exchanged is None else self._exchanged
        self._metrics.budgets(view, spec, ledger.replicas(now))
        self._metrics.health(ledger.unreported, self._exchanged, now)

    def _warn(self, message: str, error: Exception) -> None:
        problem = str(error) or type(error).__name__
        if problem != self._problem:
            self._problem = problem
            log.warning(message, problem=problem, replicas=self.replicas)

    def _servers(self) -> dict[str, accounts.Server]:
        """Return the pods of all pools with their GPUs, by UID."""
        return {
            uid: accounts.Server(pod.pool, pod.gpu_milli, pod.since, pod.until or math.inf, pod.leader)
            for uid, pod in pool_pods.load(self.endpoints).items()
        }


class _Uses(asyncio.DatagramProtocol):
    """Reads what the workers send."""

    def __init__(self, owner: GpuAccounts) -> None:
        self._owner = owner

    def datagram_received(self, data: bytes, addr: Any) -> None:
        message = orjson.loads(data)
        if isinstance(message, dict):
            self._owner.allowed(message["allowed"])
        else:
            self._owner.used(message)
