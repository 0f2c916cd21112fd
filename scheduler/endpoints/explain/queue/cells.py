"""The columns of the queue's tables, for both `kubectl muster queue` and the console. Rows are as the API returns them."""

from collections.abc import Mapping
from typing import Any

from scheduler.common import short_times
from scheduler.common.apiserver import timestamps

NONE = "-"

type Row = Mapping[str, Any]


def name(row: Row) -> str:
    """Return a row's workload in the form that kubectl takes."""
    return f"{row['kind'].lower()}/{row['name']}"


def waiting(row: Row, now: str) -> dict[str, str]:
    """Return the cells of a waiting row by their headings."""
    seconds, starts = (row["runTime"] or {}).get("seconds"), row["starts"]
    is_rejected = row["state"] == "Rejected"
    return _common(row, row["gpus"]) | {
        "WAIT": short_times.age(row["since"], now),
        "RUNTIME": "" if seconds is None else short_times.duration(seconds) + doubt(row),
        "START": "never" if is_rejected else _start(starts, now) if starts else "",
        "REASON": row["reason"],
    }


def running(row: Row, now: str, with_seconds: bool = True) -> dict[str, str]:
    """Return the cells of a running row. Its GPUs and nodes are those of all its gangs, if the scheduler reports them."""
    return _common(row, row.get("totalGpus") or row["gpus"]) | {
        "NODES": str(row.get("totalNodes") or row["nodes"]),
        "ELAPSED": short_times.age(row["since"], now, with_seconds),
        "LEFT": row["ends"] and short_times.age(now, row["ends"], with_seconds) + doubt(row),
        "STATUS": row["reason"],
    }


def finished(row: Row, now: str, with_seconds: bool = True) -> dict[str, str]:
    """Return the cells of a finished row."""
    return _common(row, row["gpus"]) | {
        "RAN": short_times.age(row["since"], row["ends"]),
        "AGO": short_times.age(row["ends"], now, with_seconds),
        "STATUS": row["reason"],
    }


def _common(row: Row, gpus: float | None) -> dict[str, str]:
    return {
        "WORKLOAD": name(row) + (f"[x{row['count']}]" if row["count"] > 1 else ""),
        "TENANT": row["tenant"],
        "PRIORITY": str(row["priority"]) + ("" if row.get("ownPriority") is None else "*"),
        "GPUS": NONE if gpus is None else f"{round(gpus, 2):g}",
    }


def _start(starts: Row, now: str) -> str:
    if not starts["median"] or "" < starts["latest"] <= now:
        return ""
    minutes = int(timestamps.seconds(starts["median"]) - timestamps.seconds(now)) // 60
    return f"~{short_times.duration(60 * minutes)}" if minutes > 0 else "soon"


def doubt(row: Row) -> str:
    return "?" if row["runTime"]["source"] == "Guess" else ""
