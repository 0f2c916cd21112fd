"""The ledger that all replicas share: GPU time not charged yet, each tenant's usage, and each replica's last write.

Each replica reads the ledger, adds what only it has heard, charges the GPU time that is old enough, and writes the ledger back
unless another replica was first. So every second of a GPU is charged once, by whichever replica gets there, and no replica is
special. A leader would need an election, a channel between the replicas, and a handover of what it alone has heard.
"""

import zlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from muster_gateway.costs import accounts, budgets, open_requests, reported_requests, served_requests
from muster_gateway.policies import policy_documents

VERSION = 1
INTERVAL_S = 10.0
"""GPU time is shared out among tenants in intervals of this length. Each replica also writes at least this often."""

WRITER_TIMEOUT_S = 3 * INTERVAL_S
DAY_S = 86_400.0
LARGEST = 700_000
"""Bytes; a ConfigMap holds 1 MiB."""


@dataclass(slots=True)
class Batch:
    """The usage that a replica has collected and not yet written to the ledger.

    Attributes
    ----------
    name : str
        Stays the same while a write is repeated, so that one whose answer was lost is not added twice.
    allowed : Counter
        The allowed requests, by pool ("" for routes without one) and slot.
    reports : list of Report
        They are not added up, because only the ledger knows which of them another replica has had already.
    """

    name: str = ""
    allowed: Counter[tuple[str, int]] = field(default_factory=Counter)
    reports: list[served_requests.Report] = field(default_factory=list)

    @property
    def is_empty(self) -> bool:
        """Return whether it has nothing for the ledger."""
        return not (self.allowed or self.reports)


class Ledger(msgspec.Struct):
    """The usage of all replicas; times are seconds since 1970.

    Attributes
    ----------
    gpu_days, token_days : dict
        By day and tenant, as in `budgets.Budgets`.
    levels : dict
        By tenant, the tokens that count against its limit per minute, and when they did. They drain at the limit's rate.
    writers : dict
        By replica, its last batch and when it wrote.
    imported : list of str
        Replicas whose file of budgets from before the ledger was added.
    unreported : dict
        By pool, when the first and the last request was allowed since the access log last reported one.
    charge_from : float
        After an outage, nothing is charged until the other replicas have had time to add what they have heard.
    tenants : list of str
        The tenants of all policies so far. Their pods stay private after they have been removed from the policy.
    unsigned_until : float
        Only replicas of 0.8.0 read it. Without it, they would accept reports that have no receipt.
    """

    version: int = VERSION
    gpu_time: accounts.State = msgspec.field(default_factory=accounts.State)
    gpu_days: dict[str, dict[str, int]] = {}
    token_days: dict[str, dict[str, int]] = {}
    levels: dict[str, tuple[float, float]] = {}
    writers: dict[str, tuple[str, float]] = {}
    imported: list[str] = []
    unreported: dict[str, tuple[float, float]] = {}
    charge_from: float = 0.0
    requests: open_requests.OpenRequests = msgspec.field(default_factory=open_requests.OpenRequests)
    reported: reported_requests.ReportedRequests = msgspec.field(default_factory=reported_requests.ReportedRequests)
    tenants: list[str] = []
    unsigned_until: float = 0.0

    def add(
        self,
        batch: Batch,
        servers: Mapping[str, accounts.Server],
        tenants: Iterable[policy_documents.Tenant],
        now: float,
    ) -> list[served_requests.Report]:
        """Add a batch, and return its reports that are not repeated. `servers` are the present model servers, by pod."""
        gpu_time = accounts.Accounts(state=self.gpu_time)
        if self.gpu_time.last is None or now - self.gpu_time.last / accounts.MICRO > DAY_S:
            self.gpu_time.last = round(now * accounts.MICRO)
        reports, changes = self.reported.add(batch.reports, now), open_requests.Changes(batch.allowed.copy())
        tokens: Counter[str] = Counter()
        for use in self._follow(reports, changes, tokens):
            gpu_time.add(use)
        gpu_time.extend((now // INTERVAL_S + 1) * INTERVAL_S, servers)
        tokens.subtract(self.requests.add(changes, now))
        self._add_tokens(tokens, tenants, now)
        reported = {report.pool for report in reports}
        for pool, _ in batch.allowed:
            self.unreported[pool] = (self.unreported.get(pool, (now, now))[0], now)
        self.unreported = {
            pool: times for pool, times in self.unreported.items() if pool not in reported and now - times[1] < 3600
        }
        return reports

    def _follow(
        self, reports: Iterable[served_requests.Report], changes: open_requests.Changes, tokens: Counter[str]
    ) -> Iterator[accounts.Use]:
        """Note the reports in `changes` and `tokens`, and yield the GPU time that no earlier report has covered."""
        for report in reports:
            before = changes.running.get(report.decision) or self.requests.running.get(report.decision)
            start = max(report.start, before.until) if before else report.start
            if report.is_running:
                counts = report.input_tokens, report.output_tokens
                changes.running[report.decision] = open_requests.Running(
                    report.pool, report.slot, report.tenant, *counts, report.heard, max(start, report.end)
                )
            else:
                if used := report.input_tokens + report.output_tokens:
                    tokens[report.tenant] += used
                changes.balances[report.pool, report.slot] -= 1
                changes.running.pop(report.decision, None)
                if report.decision:
                    changes.ended.add(report.decision)
            for server, end in ((report.server, report.end), (report.prefill, report.prefill_end)):
                if server:
                    yield accounts.Use(server, report.tenant, start, end)

    def sign(self, writer: str, batch: str, now: float) -> None:
        """Note who writes."""
        if self.writers and now - max(when for _, when in self.writers.values()) > WRITER_TIMEOUT_S:
            self.charge_from = now + INTERVAL_S
        self.writers = {name: last for name, last in self.writers.items() if now - last[1] < DAY_S}
        self.writers[writer] = (batch, now)

    def charge(self, until: float, now: float) -> list[accounts.Booking]:
        """Charge the GPU time before `until`, and return it."""
        bookings = accounts.Accounts(state=self.gpu_time).book(until)
        used = budgets.Budgets(self.gpu_days)
        used.add(bookings, now)
        self.gpu_days = used.days
        return bookings

    def charge_lost(self, tenants: Iterable[policy_documents.Tenant], now: float) -> open_requests.Losses:
        """Charge the requests whose end was never reported, as far as their tokens are known, and return them."""
        losses = self.requests.expire(now)
        self._add_tokens(_by_tenant(losses.running), tenants, now)
        return losses

    def import_days(self, writer: str, days: Mapping[str, Mapping[str, int]]) -> None:
        """Add, once, what a replica had counted by itself."""
        if days and writer not in self.imported:
            self.imported.append(writer)
            for day, amounts in days.items():
                self.gpu_days[day] = dict(Counter(self.gpu_days.get(day)) + Counter(amounts))

    def replicas(self, now: float) -> int:
        """Return how many replicas write, at least one."""
        return max(1, sum(now - when < WRITER_TIMEOUT_S for _, when in self.writers.values()))

    def view(self, tenants: list[policy_documents.Tenant], now: float) -> dict[str, Any]:
        """Return topic ``budgets``. GPU time and running requests count against a budget before they are charged."""
        used = budgets.Budgets(_copied(self.gpu_days), _copied(self.token_days))
        used.add_tokens(_by_tenant(self.requests.running.values()), now)
        used.add(accounts.bookings(self.gpu_time.open), now)
        states = used.view(tenants, now)
        for tenant in tenants:
            if (limit := tenant.tokens_per_minute) and (excess := self._level(tenant.name, limit, now) - limit) > 0:
                state = states.setdefault(tenant.name, {"refuse": False})
                state["limited_until"] = now + excess / limit * 60
        return states

    def _add_tokens(self, tokens: Counter[str], tenants: Iterable[policy_documents.Tenant], now: float) -> None:
        budgets.Budgets(tokens=self.token_days).add_tokens(tokens, now)
        limits = {tenant.name: tenant.tokens_per_minute for tenant in tenants if tenant.tokens_per_minute}
        self.levels = {name: (self._level(name, limit, now) + tokens[name], now) for name, limit in limits.items()}

    def _level(self, tenant: str, per_minute: int, now: float) -> float:
        level, when = self.levels.get(tenant, (0.0, now))
        return max(0.0, level - max(0.0, now - when) * per_minute / 60)


def _copied(days: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
    return {day: dict(amounts) for day, amounts in days.items()}


def _by_tenant(requests: Iterable[open_requests.Running]) -> Counter[str]:
    tokens: Counter[str] = Counter()
    for request in requests:
        tokens[request.tenant] += request.tokens
    return +tokens


_DECODER = msgspec.msgpack.Decoder(Ledger)


def encode(ledger: Ledger) -> bytes:
    """Return a ledger as it is stored."""
    return zlib.compress(msgspec.msgpack.encode(ledger), 1)


def decode(data: bytes) -> Ledger:
    """Return a stored ledger; a new one for no data.

    Raises
    ------
    ValueError
    """
    try:
        ledger = _DECODER.decode(zlib.decompress(data)) if data else Ledger()
    except zlib.error as error:
        raise ValueError(f"the ledger is damaged: {error}") from None
    if ledger.version != VERSION:
        raise ValueError(f"the ledger has version {ledger.version}, which is not known")
    return ledger
