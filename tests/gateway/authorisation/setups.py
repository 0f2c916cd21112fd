"""A decider with a policy, without processes or files of others."""

from dataclasses import dataclass, field

from muster_gateway.authorisation import deciders, knowledge
from muster_gateway.policies import approval_uses, compiled_policies, rate_limits
from muster_gateway.principals.principals import ANONYMOUS, Credentials, Principal, UnknownPrincipal

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust: {gateways: ["spiffe://example.org/gateway"]}
  tenants:
  - name: research
    principals: ["spiffe://example.org/ns/research/**"]
  rules:
  - {name: pay, when: request.tool == "pay", approval: {uses: 2}}
  - {name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}
  - name: chat
    when: principal.tenant == "research" && request.path.startsWith("/v1/")
    objective: interactive
    priority: -5
    rate: {requests: 2, perS: 10}
  - {name: health, when: request.path == "/health"}
"""
PEOPLE = {
    "Bearer planner": Principal("spiffe://example.org/ns/research/planner", "workload", "jwt-svid"),
    "Bearer stranger": Principal("spiffe://example.org/ns/sales/bot", "workload", "jwt-svid"),
    "Bearer gateway": Principal("spiffe://example.org/gateway", "workload", "jwt-svid"),
}
NOW = 1_800_000_000.0


def authenticate(credentials: Credentials, now: float) -> Principal:
    if not credentials.authorization:
        return ANONYMOUS
    if credentials.authorization not in PEOPLE:
        error = UnknownPrincipal("unknown", "the token is of nobody we know")
        error.token_error = "invalid_token"
        raise error
    return PEOPLE[credentials.authorization]


@dataclass
class Records:
    """A journal in memory."""

    kept: list = field(default_factory=list)
    failure: OSError | None = None

    async def append(self, record) -> None:
        if self.failure:
            raise self.failure
        self.kept.append(record)

    def write(self, record, written) -> None:
        if not self.failure:
            self.kept.append(record)
        written(self.failure)


def decider(folder, policy: str = POLICY, **named) -> deciders.Decider:
    known = knowledge.Knowledge(
        compiled_policies.load("policy.yaml", policy),
        authenticate,
        confirmed=dict.fromkeys(("trust", "endpoints", "pods"), float("inf")),
    )
    rates, uses = (rate_limits.RateTable(folder / name) for name in ("rates", "uses"))
    return deciders.Decider(known, Records(), rates, approval_uses.TableUses(uses), lambda *what: None, **named)
