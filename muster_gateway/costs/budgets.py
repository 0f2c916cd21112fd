"""Each tenant's usage by day, so that a budget's period can change without losing earlier usage.

They are part of the ledger. Release f5088670 had a file for each replica, which is imported once::

    {"version": 1, "days": {"2026-12-23": {"research": 7200000000000}}}

Amounts are thousandths of a GPU times microseconds, as in `accounts`. Days are those of UTC.
"""

import datetime
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
import structlog

from muster_gateway.costs import accounts
from muster_gateway.policies import policy_documents
from scheduler.common import files

VERSION = 1
GPU_HOUR = 3600 * accounts.GPU_SECOND
KEPT_DAYS = 62
"""Two of the longest periods."""

log = structlog.get_logger()


class _File(msgspec.Struct):
    version: int
    days: dict[str, dict[str, int]]


@dataclass(slots=True, eq=False)
class Budgets:
    """Use of GPUs and of tokens, by day and tenant."""

    days: dict[str, dict[str, int]] = field(default_factory=dict)
    tokens: dict[str, dict[str, int]] = field(default_factory=dict)

    @classmethod
    def read(cls, path: Path) -> Budgets:
        """Read the file. One that makes no sense is set aside, so that requests are answered and nothing is overwritten."""
        try:
            state = msgspec.json.decode(path.read_bytes(), type=_File)
            if state.version != VERSION:
                raise ValueError(f"version {state.version} is not known")
        except FileNotFoundError:
            return cls()
        except ValueError as error:  # those of msgspec too
            aside = path.with_name(f"{path.name}.unread")
            path.replace(aside)
            log.error(
                "budgets restart from zero: their file can't be read", file=str(path), kept=str(aside), error=str(error)
            )
            return cls()
        return cls(state.days)

    def write(self, path: Path) -> None:
        """Replace the file; after a crash it is there as it was before or after."""
        files.replace(path, msgspec.json.encode(_File(VERSION, self.days)))

    def add(self, bookings: Iterable[accounts.Booking], now: float) -> None:
        """Add what tenants have used by `now`."""
        today = _day(now)
        for booking in bookings:
            if booking.tenant != accounts.IDLE:
                day = self.days.setdefault(today.isoformat(), {})
                day[booking.tenant] = day.get(booking.tenant, 0) + booking.amount
        oldest = (today - datetime.timedelta(days=KEPT_DAYS)).isoformat()
        self.days = {day: amounts for day, amounts in self.days.items() if day >= oldest}

    def add_tokens(self, tokens: Mapping[str, int], now: float) -> None:
        """Add the tokens that tenants have used by `now`."""
        for tenant, count in tokens.items():
            day = self.tokens.setdefault(_day(now).isoformat(), {})
            day[tenant] = day.get(tenant, 0) + count
        oldest = (_day(now) - datetime.timedelta(days=KEPT_DAYS)).isoformat()
        for name in [name for name in self.tokens if name < oldest]:
            del self.tokens[name]

    def used_gpu_hours(self, tenant: str, period: str, now: float) -> float:
        """Return what a tenant has used since the period of `now` began."""
        return _used(self.days, tenant, period, now) / GPU_HOUR

    def view(self, tenants: Iterable[policy_documents.Tenant], now: float, replicas: int = 1) -> dict[str, Any]:
        """Return what is published as topic ``budgets``: by tenant its use, and whether and until when requests are refused.

        Parameters
        ----------
        replicas : int
            For a use that is only one of so many equal parts of the whole.
        """
        states = {}
        for tenant in tenants:
            if tenant.budget is None:
                continue
            budget = tenant.budget
            amounts = {
                "gpu_hours": (self.used_gpu_hours(tenant.name, budget.period, now), budget.gpu_hours),
                "tokens": (_used(self.tokens, tenant.name, budget.period, now), budget.tokens),
            }
            state: dict[str, Any] = {"until": period_end(budget.period, now), "refuse": False}
            for unit, (used, whole) in amounts.items():
                if whole is not None:
                    state |= {f"used_{unit}": used, unit: whole / replicas}
                    state["refuse"] |= budget.over == "refuse" and used >= whole / replicas
            states[tenant.name] = state
        return states


def _used(days: Mapping[str, Mapping[str, int]], tenant: str, period: str, now: float) -> int:
    first = _begin(period, _day(now)).isoformat()
    return sum(amounts.get(tenant, 0) for day, amounts in days.items() if day >= first)


def period_end(period: str, now: float) -> float:
    """Return when a period ends, in seconds since 1970.

    Examples
    --------
    >>> [(period_end(period, 0.0) / 86_400) for period in ("day", "week", "month")]
    [1.0, 4.0, 31.0]
    """
    today = _day(now)
    following = {"day": today, "week": today + datetime.timedelta(days=6 - today.weekday())}.get(period)
    if following is None:
        following = (today.replace(day=28) + datetime.timedelta(days=4)).replace(day=1) - datetime.timedelta(days=1)
    midnight = datetime.datetime.combine(following + datetime.timedelta(days=1), datetime.time(), datetime.UTC)
    return midnight.timestamp()


def _begin(period: str, today: datetime.date) -> datetime.date:
    if period == "week":
        return today - datetime.timedelta(days=today.weekday())
    return today if period == "day" else today.replace(day=1)


def _day(now: float) -> datetime.date:
    return datetime.datetime.fromtimestamp(now, datetime.UTC).date()
