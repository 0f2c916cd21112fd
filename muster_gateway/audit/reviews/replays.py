"""Recorded requests, decided again by the policy of their time.

Rates, budgets, approvals and endpoints are no part of a policy, so only what its rules say can come out differently.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from muster_gateway.audit import logs, records
from muster_gateway.policies import compiled_policies
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Principal

Replayer = Callable[[Mapping[str, Any], str], str | None]
"""Gets a record and the text of its policy, and returns the outcome; None where the policy alone does not decide it."""


@dataclass(slots=True)
class Replay:
    """What became of the records.

    Attributes
    ----------
    same, undecided : int
        Records with the outcome that they had, and those that can't be decided again.
    different : list of (dict, str)
        Other records, with their present outcomes.
    """

    same: int = 0
    undecided: int = 0
    different: list[tuple[dict[str, Any], str]] = field(default_factory=list)


def policies(opened: Iterable[logs.Log]) -> dict[str, str]:
    """Return the texts of all policies that were in force, by digest."""
    sign = f'"hook":"{records.POLICY}"'.encode()
    entries = ((log, entry) for log in opened for _, entry in log.all() if sign in entry)
    kept = (log.record(entry) for log, entry in entries)
    return {record["policy"]: record["document"] for record in kept if record["hook"] == records.POLICY}


def by_rules(record: Mapping[str, Any], policy: str) -> str | None:
    """Return the outcome of a request by the rules of its policy."""
    principal, request = record["principal"], record["request"]
    who = Principal(
        principal["id"],
        principal["kind"],
        principal.get("evidence", ""),
        tuple(principal.get("actors") or ()),
        claims=principal.get("claims") or {},
    )
    if record.get("rule") == compiled_policies.FOREIGN_POOL:
        return "denied"
    verdict = _compiled(policy).verdict(who, GatewayRequest(**{name: request[name] for name in _READ & request.keys()}))
    before: str = record["outcome"]
    if verdict.reason:
        return "unauthenticated" if who.kind == "anonymous" else "denied"
    if before == "unauthenticated" or verdict.rule.approval is not None:
        return None  # the credential was no good, or a person decided
    return "allowed" if before == "denied" else before


_READ = frozenset(
    {"method", "host", "path", "pool", "model", "tool", "action", "ambiguous", "unread", "is_whole", "context"}
)


@functools.lru_cache(32)
def _compiled(policy: str) -> compiled_policies.CompiledPolicy:
    return compiled_policies.load("policy of the log", policy)


def replay(opened: Sequence[logs.Log], replayer: Replayer = by_rules, decision: str = "") -> Replay:
    """Decide all recorded requests again, or those of one decision."""
    texts = policies(opened)
    result = Replay()
    for record in _requests(opened, decision):
        text = texts.get(record["policy"])
        outcome = None if text is None else replayer(record, text)
        if outcome is None:
            result.undecided += 1
        elif outcome == record["outcome"]:
            result.same += 1
        else:
            result.different.append((record, outcome))
    return result


def _requests(opened: Iterable[logs.Log], decision: str) -> Iterable[dict[str, Any]]:
    """Return the records of decisions that a policy made."""
    for log in opened:
        for _, entry in log.all():
            if b'"policy":"' in entry and b'"request":{' in entry:
                record = log.record(entry)
                if record.get("policy") and not (decision and record.get("decision") != decision):
                    yield record
