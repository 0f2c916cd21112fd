"""Collects the requests of a task from the audit log, and sums their tokens and GPU time.

A model server handles many requests at once. Each moment of its GPUs is divided equally among the requests that it has then,
so the costs of all tasks add up to the time for which the server was busy, as the tenants' bills do.
"""

import collections
import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from muster_gateway.audit.reviews import searches
from muster_gateway.audit.reviews.searches import Match, Query

type Select = Callable[[Query], Iterable[Match]]

LONGEST_REQUEST_S = 3600.0
"""A request's last record is written when it ends. This is how long after a time range such records are looked for."""


@dataclass(frozen=True, slots=True)
class Cost:
    """The sums over some requests.

    Attributes
    ----------
    estimated : int
        Requests whose tokens are estimates.
    unmeasured : int
        Requests to a pool whose GPU time is missing from the sum: they still run, their report was lost, or the record
        is of an earlier release.
    """

    requests: int
    refused: int
    input_tokens: int
    output_tokens: int
    gpu_seconds: float
    estimated: int
    unmeasured: int

    def document(self) -> dict[str, float]:
        """Return the sums for a program."""
        return dataclasses.asdict(self)

    def sentence(self) -> str:
        """Return the sums for a person."""
        notes = {
            "refused": self.refused,
            "with estimated tokens": self.estimated,
            "of unknown GPU time": self.unmeasured,
        }
        noted = ", ".join(f"{count} {what}" for what, count in notes.items() if count)
        counted = f"{self.requests} request{'s' * (self.requests != 1)}{f' ({noted})' if noted else ''}"
        return (
            f"Total: {counted}, {self.input_tokens} + {self.output_tokens} tokens, {self.gpu_seconds:.3f} GPU-seconds"
        )


def requests(select: Select, query: Query) -> list[Match]:
    """Return all records of the requests that a query selects. A request counts at the time at which it was decided."""
    decided = [match.record for match in select(query) if "request" in match.record and "policy" in match.record]
    if not decided:
        return []
    times = [record["time"] for record in decided]
    ids = frozenset(record["decision"] for record in decided)
    # The gateway's clock sets the time of a served record, and may be behind.
    return searches.ordered(
        select(Query(ids, since=min(times) - searches.DISORDER_S, until=max(times) + LONGEST_REQUEST_S))
    )


def of(select: Select, matches: Sequence[Match]) -> Cost:
    """Return the cost of the requests among some records; `select` finds the other requests to their servers."""
    records = [match.record for match in matches]
    served = {record["decision"]: record for record in records if record.get("hook") == "served"}
    attempts: dict[str, list[Mapping[str, Any]]] = collections.defaultdict(list)
    for record in records:
        if record.get("hook") in ("authorisation", "evaluation"):  # a check that Envoy repeats has several records
            attempts[record.get("request_id") or record["decision"]].append(record)
    allowed = [own for own in attempts.values() if any(record.get("outcome") == "allowed" for record in own)]
    unreported = [
        own
        for own in allowed
        if (own[0].get("request") or {}).get("pool") and not any(record["decision"] in served for record in own)
    ]
    untimed = [each for each in served.values() if each.get("pool") and each.get("endpoint") and "busy" not in each]
    return Cost(
        requests=max(len(attempts), len(served)),
        refused=len(attempts) - len(allowed),
        input_tokens=sum(record.get("input_tokens", 0) for record in served.values()),
        output_tokens=sum(record.get("output_tokens", 0) for record in served.values()),
        gpu_seconds=round(_gpu_seconds(select, served), 6),
        estimated=sum(record.get("tokens_from") == "estimate" for record in served.values()),
        unmeasured=len(unreported) + len(untimed),
    )


def _gpu_seconds(select: Select, served: Mapping[str, Mapping[str, Any]]) -> float:
    own = [server for record in served.values() for server in searches.servers(record) if "busy" in server]
    if not own:
        return 0.0
    gpus = {server["pod_uid"]: server["gpu_milli"] / 1000 for server in own}
    start, end = min(server["busy"][0] for server in own), max(server["busy"][1] for server in own)
    spans: dict[str, list[tuple[float, float, bool]]] = collections.defaultdict(list)
    for server in own:
        spans[server["pod_uid"]].append((server["busy"][0], server["busy"][1], True))
    seen = set(served)  # a log may be given twice, as a folder and as its copy in a bucket
    for match in select(Query(pods=frozenset(gpus), since=start, until=end + LONGEST_REQUEST_S)):
        if match.record["decision"] not in seen:
            seen.add(match.record["decision"])
            for server in searches.servers(match.record):
                if "busy" in server and server["pod_uid"] in gpus and server["busy"][0] < end:
                    spans[server["pod_uid"]].append((server["busy"][0], server["busy"][1], False))
    return float(sum(gpus[uid] * _share_s(each) for uid, each in spans.items()))


def _share_s(spans: Iterable[tuple[float, float, bool]]) -> float:
    """Return the seconds of one server that belong to the spans marked True.

    Examples
    --------
    >>> _share_s([(0, 4, True), (2, 6, False)])
    3.0
    """
    changes = sorted((time, step, is_own) for start, end, is_own in spans for time, step in ((start, 1), (end, -1)))
    total, before, running, own = 0.0, 0.0, 0, 0
    for time, step, is_own in changes:
        if running > 0:
            total += (time - before) * own / running
        before, running, own = time, running + step, own + step * is_own
    return total
