"""The output of ``kubectl muster usage``: prices, the table and CSV."""

import csv
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

import click

from scheduler.common import csv_cells, scheduler_client
from scheduler.kubectl import tables

COSTS = ("cost", "reservedCost")
"""Reserved hours have their own cost, because a gang that waits for them has had no use of them."""


def read_prices(given: Iterable[str]) -> dict[str, float]:
    """Parse the values of `--price` into prices by GPU model. The key "" stands for all other models."""
    prices = {}
    for text in given:
        model, _, number = text.rpartition("=")
        try:
            price = float(number)
        except ValueError:
            price = math.nan
        if not 0 <= price < math.inf:
            raise click.UsageError(f"--price {text}: give the price of a GPU-hour, such as 2.50 or MODEL=2.50")
        prices[model] = price
    return prices


def priced(answer: scheduler_client.Answer, prices: Mapping[str, float]) -> scheduler_client.Answer:
    """Add the `COSTS` of each row and of all. They are None where a model has no price."""
    rows, notes = [], list(answer["notes"])
    for row in answer["rows"]:
        price = prices.get(row["model"], prices.get(""))
        reserved = row["hours"]["reserved"]
        hours = zip(COSTS, (row["hours"]["total"] - reserved, reserved), strict=True)
        rows.append({**row, **{name: None if price is None else round(price * each, 4) for name, each in hours}})
    if unpriced := sorted({row["model"] for row in rows if row["cost"] is None}):
        notes.append(f"No --price is given for {', '.join(unpriced)}.")
    if unknown := sorted(prices.keys() - {"", *(row["model"] for row in rows)}):
        notes.append(f"--price names GPU models that have no hours in this period: {', '.join(unknown)}.")
    costs = {name: None if unpriced else round(math.fsum(row[name] for row in rows), 4) for name in COSTS}
    return {**answer, "rows": rows, "notes": notes, **costs}


def table(paper: tables.Paper, answer: scheduler_client.Answer, by: Sequence[str]) -> None:
    total = _figures({**answer, "hours": answer["total"]})
    columns = [name for name in total if name != "missing" or total[name]]
    rows = [([row[name] or "-" for name in by], _figures(row)) for row in answer["rows"]]
    rows.append((["(total)", *[""] * (len(by) - 1)], total))
    paper.line(f"GPU-hours from {answer['since']} to {answer['until']}")
    paper.table(
        [re.sub("([A-Z])", r"-\1", name).upper() for name in (*by, *columns)],
        ([*names, *("n/a" if own[each] is None else f"{own[each]:.2f}" for each in columns)] for names, own in rows),
        last_wraps=False,
    )
    for note in answer["notes"]:
        paper.line(note)


def as_csv(out: TextIO, answer: scheduler_client.Answer, by: Sequence[str]) -> None:
    """Write one line for each row. A figure that is missing is an empty cell."""
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(["since", "until", *by, *_figures({**answer, "hours": answer["total"]})])
    for row in answer["rows"]:
        names = answer["since"], answer["until"], *(row[name] for name in by)
        writer.writerow([*map(csv_cells.text, names), *_figures(row).values()])


def _figures(row: Mapping[str, Any]) -> dict[str, Any]:
    return {**row["hours"], **{name: row[name] for name in COSTS if name in row}}
