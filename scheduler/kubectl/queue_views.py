"""Prints the queue as tables that fit in 120 columns, and prints it again when it changes."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence

import click

from scheduler.common import scheduler_client
from scheduler.core.model import reasons
from scheduler.endpoints.explain.queue import cells
from scheduler.kubectl import tables
from scheduler.kubectl.views import Answer

WIDTH = 120
GAP = "  "

SHORTENED = {"WORKLOAD": 1, "NAMESPACE": 3, "TENANT": 3}
"""The columns that give way in a table that is too wide. The one with the largest width times this factor does."""

SECTIONS = ("waiting", "running", "finished")

POLL_S = 2.0
POLL_PAUSE = 10
"""A watch pauses at least this many times as long as an answer took, which bounds its load on the scheduler."""

WATCHED = ("namespace", "gang", "state", "reason", "priority", "gpus", "count", "position", "lastPosition")
"""The fields whose change a watch reports. The times change with every answer."""


def show(paper: tables.Paper, answer: Answer, namespace: str, wide: bool) -> None:
    """Print a table for each list that has rows. Without a `namespace`, they have a column for it."""
    now = answer["by"]["at"]
    if not answer["waiting"]:
        paper.line(f"No gangs are waiting{f' in namespace {namespace}' if namespace else ''}.")
    for section, details in zip(SECTIONS, (cells.waiting, cells.running, cells.finished), strict=True):
        rows = [
            ({"POS": _position(row, wide)} if section == "waiting" else {})
            | ({} if namespace else {"NAMESPACE": row["namespace"]})
            | details(row, now)
            | ({"GANG": row["gang"], "MESSAGE": row["why"]} if wide else {})
            for row in answer[section]
        ]
        if rows and section != "waiting":
            paper.line()
            paper.line(f"{section.capitalize()}:", "bold")
        if rows:
            head, *lines = _lines(rows, tables.PLAIN if wide else WIDTH)
            paper.line(head, "bold")
            paper.out.writelines(f"{line}\n" for line in lines)


def names(answer: Answer) -> list[str]:
    """Return each workload once, in the form that kubectl takes."""
    return list(dict.fromkeys(tables.clean(cells.name(row)) for section in SECTIONS for row in answer[section]))


def note(answer: Answer) -> str:
    """Return a sentence about what the tables leave out, or ""."""
    if answer["omitted"]:
        return f"{reasons.format_count(answer['omitted'], 'more row is', 'more rows are')} not shown; raise --limit."
    others = answer["queued"] - sum(row["count"] for row in answer["waiting"] if row["position"])
    return f"The cluster's queue has {reasons.format_count(others, 'other gang')}." if others > 0 else ""


def legend(answer: Answer) -> str:
    """Return sentences that explain the marks in the tables, or "" if they have none."""
    rows = [row for section in ("waiting", "running") for row in answer[section]]
    marks = {
        "A time with ? is a guess, because the workload declares no run time.": any(
            cells.doubt(row) for row in rows if row["runTime"]
        ),
        "[xN] marks a row that stands for N replicas or identical jobs.": any(row["count"] > 1 for row in rows),
    }
    return " ".join(words for words, is_shown in marks.items() if is_shown)


def changes(ask: Callable[[], scheduler_client.Answer]) -> Iterator[scheduler_client.Answer]:
    """Yield the first answer, and every later one that differs. Once it has begun, it outlasts a change of leader."""
    shown: object = None
    while True:
        began = time.monotonic()
        try:
            answer = ask()
        except scheduler_client.Unreachable as problem:
            if shown is None:
                raise
            if shown != str(problem):
                click.echo(f"kubectl-muster: {tables.clean(str(problem))}; trying again", err=True)
            shown, took_s = str(problem), 0.0
        else:
            took_s = time.monotonic() - began
            rows = [(*map(row.get, WATCHED), bool(row["starts"])) for section in SECTIONS for row in answer[section]]
            if rows != shown:
                shown = rows
                yield answer
        time.sleep(min(scheduler_client.TIMEOUT_S, max(POLL_S, POLL_PAUSE * took_s)))


def _position(row: Answer, wide: bool) -> str:
    first, last = row["position"], row["lastPosition"]
    return f"{first}-{last}" if wide and first != last else str(first or cells.NONE)


def _lines(rows: Sequence[Mapping[str, str]], most: int) -> list[str]:
    """Lay out a heading and rows in at most `most` columns."""
    texts = [
        {head: head for head in rows[0]},
        *({head: tables.clean(text) or cells.NONE for head, text in row.items()} for row in rows),
    ]
    widths = {head: max(len(row[head]) for row in texts) for head in rows[0]}
    for _ in range(sum(widths.values()) + len(GAP) * (len(widths) - 1) - most):
        able = (head for head in widths if widths[head] > len(head))
        widths[max(able, key=lambda head: (widths[head] * SHORTENED.get(head, 0), widths[head]))] -= 1
    return [GAP.join(_fitted(row[head], width) for head, width in widths.items()).rstrip() for row in texts]


def _fitted(text: str, width: int) -> str:
    """Pad a text, or cut out its middle: the names of related jobs differ at the end.

    >>> _fitted("job/llama-finetune-17", 14)
    'job/ll..une-17'
    """
    kept = width - 2
    return text.ljust(width) if len(text) <= width else f"{text[: kept // 2]}..{text[kept // 2 - kept :]}"
