"""The result of an authorisation, independent of the protocol in which it is sent."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from muster_gateway.principals.principals import ANONYMOUS, Principal

type Outcome = Literal["allowed", "unauthenticated", "denied", "awaits-approval", "limited", "unavailable"]

type Cause = Literal[
    "", "unknown-pool", "no-ready-pod", "other-tenants", "faulty-gpus", "long-hint", "unconfirmed-pick"
]
"""Why no endpoint may serve a request that the rules allow."""

type Remedy = Literal["log-in", "request-scopes", "await-approval", "retry", "none"]

REMEDIES: Mapping[Outcome, Remedy] = {
    "unauthenticated": "log-in",
    "awaits-approval": "await-approval",
    "limited": "retry",
    "unavailable": "retry",
}

STATUS: Mapping[Outcome, int] = {
    "allowed": 200,
    "unauthenticated": 401,
    "denied": 403,
    "awaits-approval": 403,
    "limited": 429,
    "unavailable": 503,
}
"""HTTP status of each outcome."""


@dataclass(frozen=True, slots=True)
class Decision:
    """Whether a request may pass, with the reason and the headers' values.

    Attributes
    ----------
    id : str
        Joins all records of the request.
    rule : str
        Of the policy; "" where it came to none.
    reason : str
        Why it is not allowed.
    retry_after_s : float
        When another try makes sense; 0 if that is not known.
    ticket : str
        What a person has to agree to.
    endpoints : str
        Header that shows the endpoint picker where the request may go; "" where the route leads to no pool, and where the
        header would be too long, so that ``ext_proc`` has to send it.
    known : str
        Set if the picker needs no hint: the endpoints that Envoy need not have confirmed.
    subset : tuple of str
        Set in place of `endpoints` for a gateway that reads the hint from the decision's metadata.
    cause : str
        Set if it is refused for lack of an endpoint.
    challenges : str
        Header ``www-authenticate``: which credentials would help, and what is wrong with the token.
    login, login_scopes : tuple of str
        Issuers at which a client without a valid token can log in, and the scopes to request there.
    scopes : tuple of str
        Of a token with which it would be allowed. They include the present ones, since a new token replaces the old one.
    is_too_large : bool
        It is refused for the size of its body.
    details : mapping
        What the ticket covers beside the fields that rules read.
    is_final : bool
        It is unavailable for a reason that all replicas share.
    key_owner : str
        The issuer or trust domain whose known keys lack that of the token.
    slot : int
        The slot of time in which it was allowed, by which reports are reconciled.
    estimated_input : int or None
        Tokens of an allowed request with media, in case its response states none.
    receipt : str
        Proves to the access log's reader that the request was allowed; see `receipts`.
    """

    id: str
    outcome: Outcome
    principal: Principal = ANONYMOUS
    tenant: str = ""
    pool: str = ""
    rule: str = ""
    reason: str = ""
    priority: int = 0
    objective: str = ""
    retry_after_s: float = 0.0
    ticket: str = ""
    endpoints: str = ""
    challenges: str = ""
    login: tuple[str, ...] = ()
    is_too_large: bool = False
    details: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)
    slot: int = 0
    estimated_input: int | None = None
    known: str = ""
    is_final: bool = False
    key_owner: str = ""
    login_scopes: tuple[str, ...] = ()
    scopes: tuple[str, ...] = ()
    subset: tuple[str, ...] = ()
    cause: Cause = ""
    receipt: str = field(default="", repr=False)

    @property
    def status(self) -> int:
        """Return the HTTP status."""
        return 413 if self.is_too_large else STATUS[self.outcome]

    @property
    def is_retriable(self) -> bool:
        """Return whether another replica may be able to decide."""
        return self.outcome == "unavailable" and not self.is_final

    @property
    def remedy(self) -> Remedy:
        """Return what the client can do about a refusal."""
        return "request-scopes" if self.scopes else REMEDIES.get(self.outcome, "none")

    def sentence(self) -> str:
        """Return the reason, with the names by which a person can look it up."""
        names = (("ticket", self.ticket), ("rule", self.rule), ("decision", self.id))
        return f"{self.reason} ({', '.join(f'{kind} {name}' for kind, name in names if name)})"

    def accounting(self) -> dict[str, str]:
        """Return what the access log has to bring back for the accounts, and for the rounds of an approved call."""
        values = {"slot": self.slot, "input": self.estimated_input, "ticket": self.ticket, "receipt": self.receipt}
        return {name: str(value) for name, value in values.items() if value}

    def explanation(self) -> dict[str, str]:
        """Return what the client reads: a word, the reason, the remedy, the rule and the decision's id."""
        fields = {
            "error": "" if self.outcome == "allowed" else self.outcome,
            "message": self.reason,
            "remedy": "" if self.outcome == "allowed" else self.remedy,
            "rule": self.rule,
            "ticket": self.ticket,
            "decision": self.id,
        }
        return {name: text for name, text in fields.items() if text}
