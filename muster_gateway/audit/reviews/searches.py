"""The way of one request through the log: what each hook decided, in order."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from muster_gateway.audit import cluster_records, integrations, logs

LINKS = ("placement", "ticket")
"""Fields that name other decisions: that by which the pod has its place that served a request, and what a person agreed to."""

ORDER = ("authorisation", "approval", "endpoints", "admission", "plan", "binding", "allocation", "device", "served")
"""Hooks as a request meets them, for records of the same time."""

UNSIGNED = -1
"""The index of a record that a crash has left in a journal. It enters the tree when its replica starts again."""


@dataclass(frozen=True, slots=True)
class Match:
    """A record and where it stands; `proof` comes with a record from another machine."""

    log: str
    index: int
    record: dict[str, Any]
    proof: dict[str, Any] | None = None


def find(opened: Sequence[logs.Log], decision: str) -> list[Match]:
    """Return the records of a decision, and of those on which it rests, in the order of time."""
    return follow(lambda decisions: search(opened, decisions), decision)


def search(opened: Sequence[logs.Log], decisions: Collection[str]) -> list[Match]:
    """Return the records that have one of these IDs as their decision or their ticket."""
    return [match for log in opened for match in _search(log, decisions)]


def follow(searched: Callable[[Collection[str]], Iterable[Match]], decision: str) -> list[Match]:
    """Do what `find` does, with a function that works like `search`."""
    matches = list(searched({decision}))
    records = [match.record for match in matches]
    if linked := {str(record[name]) for record in records for name in LINKS if record.get(name)} - {decision}:
        causes = (match for match in searched(linked) if match.record.get("decision") in linked)
        matches += [match for match in causes if _concerns(match.record, records)]
    return sorted(_without_copies(matches), key=_place)


def _concerns(record: Mapping[str, Any], served: Iterable[Mapping[str, Any]]) -> bool:
    """Return whether a record of a gang is about the pod or the claims that served a request."""
    pods = {str(other["pod"]) for other in served if other.get("pod")}
    claims = {claim for other in served for claim in other.get("claims") or ()}
    if "claim" in record:
        return not claims or record["claim"] in claims
    pod = record.get("pod")
    if record.get("hook") == "admission":  # most pods get the end of their names only afterwards
        return any(name.startswith(str(pod)) for name in pods)
    return pod is None or pod in pods


def _without_copies(records: Iterable[Match]) -> Iterable[Match]:
    """Return records without those that other replicas wrote about the same objects of the cluster."""
    witnesses: dict[str, dict[str, list[Match]]] = {}
    for match in records:
        if match.record.get("hook") in cluster_records.KINDS and "uid" in match.record:
            key, _ = cluster_records.identity(match.record)
            witnesses.setdefault(key, {}).setdefault(match.log, []).append(match)
        elif match.record.get("hook") == "approval":
            key = f"{match.record.get('ticket')} {match.record.get('until')}"
            witnesses.setdefault(key, {}).setdefault(match.log, [match])
        else:
            yield match
    for logged in witnesses.values():
        yield from max(logged.values(), key=len)


def _search(log: logs.Log, decisions: Iterable[str]) -> Iterable[Match]:
    signs = {decision: orjson.dumps(decision) for decision in decisions}
    left = integrations.left_behind(Path(log.files.name)) if isinstance(log.files, logs.Folder) else ()
    found = []
    for index, entry in itertools.chain(log.all(), ((UNSIGNED, entry) for entry in left)):
        if any(sign in entry for sign in signs.values()):
            record = log.record(entry)
            is_meant = record.get("decision") in signs or (record.get("ticket") or None) in signs
            if is_meant and not (index == UNSIGNED and record in found):
                found.append(record)
                yield Match(log.files.name, index, record)


def _place(entry: Match) -> tuple[float, int, int]:
    hook = entry.record.get("hook")
    return float(entry.record.get("time") or 0), ORDER.index(hook) if hook in ORDER else len(ORDER), entry.index
