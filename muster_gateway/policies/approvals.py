"""The answers that people gave to requests for approval, by ticket.

A ticket stands for one action of one principal under one rule. Equal requests have equal tickets, so an agent that asks again
makes no new one, and an agreement can't be used for anything else.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from muster_gateway.policies import request_details
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Principal

type State = Literal["open", "approved", "denied"]

FORMER_LENGTH = 22
"""Tickets of release f5088670 are the beginning of today's, if the request has no details. With so few bits a client could
search for two actions that share a ticket, so no new ones are issued."""


@dataclass(frozen=True, slots=True)
class Answer:
    """What a person answered.

    Attributes
    ----------
    until : float
        When the agreement ends, in seconds since 1970.
    """

    approved: bool
    by: str
    until: float
    uses: int


@dataclass(frozen=True, slots=True)
class Approvals:
    """The answers that a worker has cached, by ticket."""

    answers: Mapping[str, Answer] = field(default_factory=dict)

    @classmethod
    def load(cls, published: Mapping[str, Mapping[str, Any]]) -> Approvals:
        """Read what the keeper published."""
        return cls({ticket: Answer(**answer) for ticket, answer in published.items()})

    def name(self, ticket: str, now: float) -> str:
        """Return the name under which a ticket is answered: its own, unless an answer from before an upgrade holds."""
        former = ticket[:FORMER_LENGTH]
        return ticket if self.state(former, now) == "open" else former

    def state(self, ticket: str, now: float) -> State:
        """Return how a ticket stands; one whose agreement has ended is open again."""
        answer = self.answers.get(ticket)
        if answer is None or now >= answer.until:
            return "open"
        return "approved" if answer.approved else "denied"


def ticket(principal: Principal, rule: str, request: GatewayRequest, details: Mapping[str, str] | None = None) -> str:
    """Return the name of the ticket for an action; `details` are those of `request_details`, where they are known already."""
    parts = (
        principal.id,
        *principal.actors,
        rule,
        request.method,
        request.host,
        request.path,
        request.pool,
        request.model,
        request.tool,
        request.action,
        request.arguments,
    )
    encoded = [part.encode(errors="surrogatepass") for part in parts]
    text = b"".join(len(part).to_bytes(4) + part for part in encoded)
    if details := request_details.of(request) if details is None else details:
        text += b"\xff" * 4 + json.dumps(details, sort_keys=True).encode()  # no part has this length
    return "t-" + hashlib.sha256(text).hexdigest()[:32]
