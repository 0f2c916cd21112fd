"""Reads Slurm's detailed node lists: ``scontrol show nodes``, and the JSON of that command or of ``sinfo``."""

import re
from collections.abc import Mapping
from typing import Any

import numpy as np

from simulator.fleet import fleet_documents
from simulator.trace import content, tables

FACTS = {
    "NODELIST": ("NodeName", "name"),
    "GRES": ("Gres", "gres"),
    "CPUS": ("CPUTot", "cpus"),
    "MEMORY": ("RealMemory", "real_memory"),
    "STATE": ("State", "state"),
}
"""What ``sinfo`` calls a fact of a node, by its names in the text and in the JSON of ``scontrol``."""

RECORD = re.compile(r"^NodeName=", re.M)
PAIR = re.compile(r"(?:^|\s)([A-Za-z]\w*)=(.*?)(?=\s+[A-Za-z]\w*=|\s*$)", re.S)
JSON = re.compile(r'"(?:real_memory|sinfo)"\s*:')

type Item = Mapping[str, Any]


def is_list(head: str) -> bool:
    """Return whether a text begins as one of these lists."""
    return bool(RECORD.match(head.lstrip()) or (content.JSON.match(head) and JSON.search(head)))


def split(file: str, data: bytes) -> tables.Table:
    """Return the table that ``sinfo`` would write.

    Raises
    ------
    FleetError
    """
    text, lines = content.text(file, data), None
    if RECORD.match(text.lstrip()):
        starts = [match.start() for match in RECORD.finditer(text)]
        parts = [text[start:end] for start, end in zip(starts, [*starts[1:], len(text)], strict=True)]
        records = [dict(reversed(PAIR.findall(part))) for part in parts]  # of equal names the first counts
        lines = np.array([text.count("\n", 0, start) + 1 for start in starts], dtype=np.int64)
        rows = [{fact: record.get(name) for fact, (name, _) in FACTS.items()} for record in records]
    else:
        try:
            rows = [row for top in content.documents(file, text, fleet_documents.FleetError) for row in _rows(top)]
        except (KeyError, TypeError, AttributeError) as error:
            problem = f"a node has an unexpected form ({error!r})"
            raise fleet_documents.FleetError(problem, file=file, remedy="or write scontrol show nodes") from error
    columns = {fact: [row[fact] for row in rows] for fact in FACTS}
    return tables.rows_of(file, content.sha256(data), columns, 1, lines)


def _rows(top: Item) -> list[dict[str, str | None]]:
    if "sinfo" not in top:
        return [{fact: _text(node[name]) for fact, (_, name) in FACTS.items()} for node in top["nodes"]]
    return [
        {
            "NODELIST": ",".join(group["nodes"]["nodes"]),
            "GRES": group["gres"]["total"],
            "CPUS": _least(group["cpus"]),
            "MEMORY": _least(group["memory"]),
            "STATE": _text(group["node"]["state"]),
        }
        for group in top["sinfo"]
    ]


def _text(value: Any) -> str | None:
    """Write a value as ``sinfo`` does; states come as a list."""
    return "+".join(value) if isinstance(value, list) else str(value) or None


def _least(sizes: Item) -> str:
    """Write the size of nodes, with a + where some have more."""
    return f"{sizes['minimum']}{'+' * (sizes['maximum'] > sizes['minimum'])}"
