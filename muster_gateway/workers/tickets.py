"""Passes requests that need approval from a worker to the keeper, as one file for each ticket."""

from dataclasses import dataclass, field
from pathlib import Path

from muster_gateway.authorisation.decisions import Decision
from muster_gateway.policies import policy_documents, request_details
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.workers import state_files

FOLDER = "tickets"
MOST = 10_000
"""Tickets that wait at once; beyond this no new ones are made."""


@dataclass(slots=True, eq=False)
class Tickets:
    """Writes tickets, each of them once."""

    folder: Path
    _written: set[str] = field(default_factory=set)

    def ask(self, decision: Decision, request: GatewayRequest, approval: policy_documents.Approval, now: float) -> None:
        """Write the ticket of a decision, unless it waits already."""
        path = self.folder / f"{decision.ticket}.json"
        if decision.ticket in self._written and path.exists():
            return
        if len(self._written) >= MOST:
            self._written = {name for name in self._written if (self.folder / f"{name}.json").exists()}
            if len(self._written) >= MOST:
                return
        ticket = {
            "ticket": decision.ticket,
            "asked": now,
            "principal": decision.principal.id,
            "actors": decision.principal.actors,
            "tenant": decision.tenant,
            "rule": decision.rule,
            "valid_s": approval.valid_s,
            "uses": approval.uses,
        }
        fields = ("method", "host", "path", "pool", "model", "tool", "action", "arguments")
        asked = {name: getattr(request, name) for name in fields} | dict(decision.details)
        ticket["request"] = {name: request_details.shown(text) for name, text in asked.items()}
        state_files.replace(path, ticket)
        self._written.add(decision.ticket)
