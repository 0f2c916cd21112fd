"""Finds records in audit logs: those of one request from the gateway to its GPUs, or those of a trace, a principal or a time."""

import bisect
import itertools
import math
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from muster_gateway.audit import cluster_records, integrations, logs, records, trees

LINKS = ("placement", "ticket")
"""Fields that name other decisions: that by which the pod has its place that served a request, and what a person agreed to."""

ORDER = ("authorisation", "approval", "endpoints", "admission", "plan", "binding", "allocation", "device", "served")
"""Hooks as a request meets them, for records of the same time."""

UNSIGNED = -1
"""The index of a record that a crash has left in a journal. It enters the tree when its replica starts again."""

DISORDER_S = 600.0
"""A log is in the order of writing. A search by time reads this much more at both ends, for records that were written late."""

_ID = re.compile(rb'"(?:decision|ticket|pod_uid)":("(?:[^"\\]|\\.)*")')


@dataclass(frozen=True, slots=True)
class Query:
    """Selects records. A record has to meet every condition that is set.

    Attributes
    ----------
    decisions : frozenset of str
        Decision IDs and tickets.
    pods : frozenset of str
        UIDs of pods that served the request.
    trace : str
        A W3C trace ID.
    principal : str
        The client, or an agent that acted for it.
    since, until : float
        Seconds since 1970.
    """

    decisions: frozenset[str] = frozenset()
    pods: frozenset[str] = frozenset()
    trace: str = ""
    principal: str = ""
    since: float = -math.inf
    until: float = math.inf

    def selects(self, record: Mapping[str, Any]) -> bool:
        """Return whether a record meets the conditions."""
        who = record.get("principal") or {}
        return (
            self.since <= _time(record) <= self.until
            and (
                not self.decisions
                or not self.decisions.isdisjoint((record.get("decision"), record.get("ticket") or None))
            )
            and (not self.pods or any(server.get("pod_uid") in self.pods for server in servers(record)))
            and (not self.trace or str(record.get("traceparent")).split("-")[1:2] == [self.trace])
            and (not self.principal or self.principal in (who.get("id"), *(who.get("actors") or ())))
        )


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
    return list(select(opened, Query(frozenset(decisions)))) if decisions else []


def select(opened: Sequence[logs.Log], query: Query) -> Iterator[Match]:
    """Yield the records that a query selects, log by log."""
    for log in opened:
        yield from _search(log, query)


def servers(record: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the parts of a record that name a model server: the record itself, and its prefill server."""
    return [record, *filter(None, [record.get("prefill")])]


def follow(searched: Callable[[Collection[str]], Iterable[Match]], decision: str) -> list[Match]:
    """Do what `find` does, with a function that works like `search`."""
    matches = list(searched({decision}))
    named = [server for match in matches for server in servers(match.record)]
    links = [server.get(name) for server in named for name in LINKS]
    links += [placement for server in named for placement in (server.get("workers") or {}).values()]
    if linked := {str(link) for link in links if link} - {decision}:
        causes = [match for match in searched(linked) if match.record.get("decision") in linked]
        pods = _pods(named, [match.record for match in causes])
        claims = {claim for server in named for claim in server.get("claims") or ()}
        matches += [match for match in causes if _concerns(match.record, pods, claims)]
    return ordered(matches)


def ordered(matches: Iterable[Match]) -> list[Match]:
    """Return records in the order of time, without the copies that other replicas wrote."""
    return sorted(_without_copies(matches), key=_place)


def _pods(named: Sequence[Mapping[str, Any]], causes: Sequence[Mapping[str, Any]]) -> set[str]:
    """Return the pods of the servers, with the other pods of their gangs."""
    pods = {str(pod) for server in named for pod in (server.get("pod"), *(server.get("workers") or ())) if pod}
    bound = [record for record in causes if record.get("hook") == "binding" and record.get("gang")]
    gangs = {record["gang"] for record in bound if record.get("pod") in pods}
    return pods | {record["pod"] for record in bound if record["gang"] in gangs}


def _concerns(record: Mapping[str, Any], pods: Collection[str], claims: Collection[str]) -> bool:
    """Return whether a record of a placement is about the pods or the claims that served a request."""
    if "claim" in record:
        return not claims or record["claim"] in claims
    pod = record.get("pod")
    if record.get("hook") == "admission":  # most pods get the end of their names only afterwards
        return any(name.startswith(str(pod)) for name in pods)
    return pod is None or pod in pods


def _without_copies(matches: Iterable[Match]) -> Iterable[Match]:
    """Return records without those that other replicas wrote about the same objects of the cluster."""
    witnesses: dict[str, dict[str, list[Match]]] = {}
    for match in matches:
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


def _search(log: logs.Log, query: Query) -> Iterator[Match]:
    # Most entries are ruled out by their bytes, because parsing all of them would take several times as long.
    ids = {orjson.dumps(each) for each in query.decisions or query.pods}
    texts = [orjson.dumps(each)[1:-1] for each in (query.trace, query.principal) if each]
    texts += ids if len(ids) == 1 else ()
    left = integrations.left_behind(Path(log.files.name)) if isinstance(log.files, logs.Folder) else ()
    seen = set()
    for index, entry in itertools.chain(_entries(log, query), ((UNSIGNED, entry) for entry in left)):
        may_match = all(text in entry for text in texts) and (not ids or not ids.isdisjoint(_ID.findall(entry)))
        if not (may_match or (not query.decisions and records.beside(entry))):
            continue
        if query.selects(record := log.record(entry)):
            digest = hash(orjson.dumps(record, option=orjson.OPT_SORT_KEYS))
            if not (index == UNSIGNED and digest in seen):  # a journal keeps some entries that are in the tree
                seen.add(digest)
                yield Match(log.files.name, index, record)


def _entries(log: logs.Log, query: Query) -> Iterator[tuple[int, bytes]]:
    """Yield the entries of the tiles that can hold the query's time. A binary search finds the first and the last."""
    numbers = range(log.first // trees.TILE, -(-log.checkpoint.size // trees.TILE))

    def latest(number: int) -> float:
        _, entries = next(log.bundles(number * trees.TILE))
        return max((_time(orjson.loads(entry)) for entry in entries), default=-math.inf)

    first = bisect.bisect_left(numbers, query.since - DISORDER_S, key=latest) if query.since > -math.inf else 0
    last = bisect.bisect(numbers, query.until + DISORDER_S, key=latest) if query.until < math.inf else len(numbers)
    start, end = ((numbers.start + row) * trees.TILE for row in (first, last + 1))
    return itertools.takewhile(lambda entry: entry[0] < end, log.all(start))


def _time(record: Mapping[str, Any]) -> float:
    return float(record.get("time") or 0)


def _place(entry: Match) -> tuple[float, int, int]:
    hook = entry.record.get("hook")
    return _time(entry.record), ORDER.index(hook) if hook in ORDER else len(ORDER), entry.index
