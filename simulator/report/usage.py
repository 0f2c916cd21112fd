"""The account of GPU-hours of a replay, with the columns of ``kubectl muster usage``."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import polars as pl

from scheduler.core.accounting import accounts, statements
from simulator import outcomes
from simulator.report import sheet

SHOWN = 20

TITLES = {
    "used": "used",
    "lostToFailures": "lost to failures",
    "lostToEvictions": "lost to evictions",
    "reserved": "reserved",
    "unavailable": "unavailable",
    "free": "free",
}


def rows(outcome: outcomes.Outcome, by: Sequence[str]) -> list[dict[str, Any]]:
    """Return the account's rows for programs."""
    summed = statements.build_usage_statement(outcome.account or _of_jobs(outcome), by)
    unknown = {} if _knows_reserved(outcome) else {"reserved": None}
    return [
        {**dict(zip(statements.DIMENSIONS, names, strict=True)), "hours": {**hours, **unknown}}
        for names, hours in summed.rows.items()
    ]


def frame(outcome: outcomes.Outcome) -> pl.DataFrame:
    """Return one row for each tenant, workload and GPU model."""
    figures = [*map(str, accounts.State), "total"]
    schema = {name: pl.Float64 if name in figures else pl.String for name in (*statements.DIMENSIONS, *figures)}
    return pl.from_dicts([row | row["hours"] for row in rows(outcome, statements.DIMENSIONS)], schema=schema)


def by_tenant(outcome: outcomes.Outcome) -> sheet.Sheet:
    """Return the GPU-hours of the largest tenants, and of the whole cluster."""
    tenants = [row for row in rows(outcome, ["tenant"]) if row["tenant"]]
    tenants.sort(key=lambda row: -row["hours"]["total"])
    cells = [
        (row["tenant"] or "(cluster)", *(_cell(row["hours"][state]) for state in TITLES))
        for row in (*tenants[:SHOWN], *rows(outcome, []))
    ]
    note = "From the first arrival to the end. A trace does not show idle GPUs, so they count as used."
    note += "" if _knows_reserved(outcome) else " Compiled code counts reserved GPUs as free."
    note += f" The {SHOWN} largest of {len(tenants)} tenants." if len(tenants) > SHOWN else ""
    return sheet.sheet(f"GPU-hours, policy {outcome.policy}", "|".join(("<tenant", *TITLES.values())), cells, note)


def _knows_reserved(outcome: outcomes.Outcome) -> bool:
    return outcome.account is not None or not outcome.has_waits


def _cell(hours: float | None) -> str:
    return "n/a" if hours is None else f"{hours:,.1f}"


def _of_jobs(outcome: outcomes.Outcome) -> accounts.Account:
    """Return the account of a compiled replay, in which nothing is lost, and which does not record where jobs ran."""
    trace, first = outcome.trace, outcomes.arrivals(outcome.trace)[0]
    models = {gpu.model.name for node in outcome.topology.nodes for gpu in node.gpus}
    model = models.pop() if len(models) == 1 else ""
    account = accounts.Account(first, max(first, outcome.end_s), hourly=False)
    gpu_s = account.periods[first, math.inf].gpu_s
    used = np.bincount(trace.tenant, trace.gpus() * outcome.jobs.run_s, len(trace.tenants)).tolist()
    for tenant, seconds in zip(trace.tenants, used, strict=True):
        gpu_s[accounts.Key(tenant, accounts.OTHER, model, accounts.State.USED)] = seconds
    capacity = outcome.topology.total_gpus * (account.until - first)
    gpu_s[accounts.Key("", "", model, accounts.State.FREE)] = capacity - sum(used)
    return account
