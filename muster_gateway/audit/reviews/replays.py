"""Evaluates recorded requests again, each with the policy that applied at its time.

Approvals are checked against the answers in the log. The log has no credentials, and no state of rates, budgets or
endpoints, so a refusal for one of those stands.
"""

import collections
import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from muster_gateway.audit import logs, records
from muster_gateway.policies import compiled_policies
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Principal

type Replayer = Callable[[Mapping[str, Any], str], str | None]
"""Gets a record and the text of its policy, and returns the outcome; None where the policy alone does not decide it."""


@dataclass(slots=True)
class Replay:
    """The result of a replay: which decisions were the same, different or undecidable.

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
    return {record["policy"]: record["document"] for record in _of_hook(opened, records.POLICY)}


def _of_hook(opened: Iterable[logs.Log], hook: str) -> Iterable[dict[str, Any]]:
    sign = f'"hook":"{hook}"'.encode()
    kept = (log.record(entry) for log in opened for _, entry in log.all() if sign in entry)
    return (record for record in kept if record["hook"] == hook)


class _Answers:
    """What people answered, and the requests that have used each answer so far."""

    def __init__(self, opened: Sequence[logs.Log]) -> None:
        self._is_whole = not any(log.first for log in opened)
        self._answers: dict[str, list[dict[str, Any]]] = collections.defaultdict(list)
        self._uses: dict[tuple[str, float], set[str]] = collections.defaultdict(set)
        for answer in sorted(_of_hook(opened, "approval"), key=lambda answer: -answer["time"]):
            self._answers[answer["ticket"]].append(answer)

    def outcome(self, record: Mapping[str, Any]) -> str | None:
        """Return the outcome of a request that needs approval; None if its answer may have been trimmed from the log."""
        before: str = record["outcome"]
        ticket = record.get("ticket", "")
        # An Approval can be deleted at any time. Refusals for a size or a limit have no ticket.
        if before == "awaits-approval" or (before != "allowed" and not ticket):
            return before
        valid = (each for each in self._answers[ticket] if each["time"] <= record["time"] < each["until"])
        answer = next((each for each in valid if _action(each) == _action(record)), None)
        if answer is None:
            return "awaits-approval" if self._is_whole else None
        if answer["outcome"] != "approved":
            return "denied"
        if before != "allowed" or record["request"].get("is_later_round"):  # the uses may be in another replica's log
            return before
        uses = self._uses[ticket, answer["until"]]
        uses.add(record.get("request_id") or record["decision"])  # a retry of the gateway is no further use
        return "allowed" if len(uses) <= answer["uses"] else "denied"


def _action(record: Mapping[str, Any]) -> tuple[str, str]:
    return record["principal"]["id"], record.get("rule", "")


def by_rules(record: Mapping[str, Any], policy: str) -> str | None:
    """Return the outcome of a request by the rules of its policy, or None where a person decides."""
    before: str = record["outcome"]
    if before == "unavailable" or (before == "unauthenticated" and not record.get("rule")):
        return before
    principal, request = record["principal"], record["request"]
    who = Principal(
        principal["id"],
        principal["kind"],
        principal.get("evidence", ""),
        tuple(principal.get("actors") or ()),
        claims=principal.get("claims") or {},
    )
    verdict = _compiled(policy).verdict(who, GatewayRequest(**{name: request[name] for name in _READ & request.keys()}))
    if verdict.reason:
        return "unauthenticated" if who.kind == "anonymous" else "denied"
    if before == "denied" and record.get("rule") == compiled_policies.FOREIGN_POOL:
        return before
    if verdict.rule.approval is not None:
        return None
    return before if before == "limited" else "allowed"


_READ = frozenset(
    {"method", "host", "path", "pool", "model", "tool", "action", "ambiguous", "unread", "is_whole", "context"}
)


@functools.lru_cache(32)
def _compiled(policy: str) -> compiled_policies.CompiledPolicy:
    return compiled_policies.load("policy of the log", policy)


def replay(opened: Sequence[logs.Log], replayer: Replayer = by_rules, decision: str = "") -> Replay:
    """Decide all recorded requests again, or those of one decision."""
    texts, answers = policies(opened), _Answers(opened)
    result = Replay()
    for log in opened:
        texts |= log.kept_policies()
    for record in _requests(opened):
        is_meant = decision in ("", record.get("decision"))
        if not (is_meant or record.get("ticket")):  # other requests can use an approval up
            continue
        text = texts.get(record["policy"])
        outcome = None if text is None else replayer(record, text) or answers.outcome(record)
        if not is_meant:
            continue
        if outcome is None:
            result.undecided += 1
        elif outcome == record["outcome"]:
            result.same += 1
        else:
            result.different.append((record, outcome))
    return result


def _requests(opened: Iterable[logs.Log]) -> Iterable[dict[str, Any]]:
    """Return the records of decisions that a policy made."""
    for log in opened:
        for _, entry in log.all():
            if (b'"policy":"' in entry and b'"request":{' in entry) or records.beside(entry):
                record = log.record(entry)
                if record.get("policy") and "request" in record:
                    yield record
