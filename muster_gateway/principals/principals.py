"""The authenticated client of a request, in one form for every kind of credential."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

Kind = Literal["workload", "service-account", "user", "api-key", "anonymous"]
EVIDENCE = ("x509-svid", "forwarded-certificate", "jwt-svid", "service-account-token", "user-token", "api-key")


NO_CLAIMS: Mapping[str, Any] = {"groups": [], "roles": [], "scopes": [], "namespace": "", "name": ""}
"""Claims that every principal has: lists of a user, texts of a service account. So a rule has an answer for all who are known."""


@dataclass(frozen=True, slots=True)
class Principal:
    """An authenticated client.

    Attributes
    ----------
    id : str
        ``spiffe://example.org/ns/agents/sa/planner``, ``system:serviceaccount:agents:planner``, or issuer and subject
        of a user, joined by ``#``.
    evidence : str
        What proved it, one of `EVIDENCE`.
    actors : tuple of str
        Who acts for the principal, the present one first. Only the first counts for access; the others are history.
    pod_uid : str
        Of the pod to which a token is bound, "" where there is none.
    expires : float
        When the evidence ends, in seconds since 1970; 0 where that is not known.
    claims : mapping
        Further claims that rules may read, those of `NO_CLAIMS` and those that its issuer names. Never the credential itself.
    """

    id: str
    kind: Kind
    evidence: str = ""
    actors: tuple[str, ...] = ()
    pod_uid: str = ""
    expires: float = 0.0
    claims: Mapping[str, Any] = field(default_factory=lambda: NO_CLAIMS, hash=False)

    @property
    def has_token(self) -> bool:
        """Return whether a token was the evidence."""
        return self.evidence.endswith("token") or self.evidence in ("jwt-svid", "api-key")

    @property
    def digest(self) -> str:
        """Return 16 characters that stand for the principal where its name must not be written."""
        return hashlib.sha256(self.id.encode()).hexdigest()[:16]


ANONYMOUS = Principal("", "anonymous")
"""Who shows no credential at all. Rules may still allow it something."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The certificate, token and proof that came with a request.

    Attributes
    ----------
    peer : str
        Identity in the client certificate that the gateway has verified, "" where there is none.
    certificate : str
        That certificate as URL-encoded PEM, where the gateway passes it on. Only this shows the second URI of a certificate.
    authorization : str
        The header of that name.
    forwarded : str
        The header ``x-forwarded-client-cert``.
    proof : str
        The header ``dpop``: a text signed with the key to which the token is bound.
    target : tuple of str
        Method, host and path of the request, for which the proof has to be.
    is_described : bool
        Whether the last element of that header is about the client of the gateway that asks, as over HTTP; there is no `peer`
        then.
    verified : mapping
        Claims of a token that the gateway has verified itself and not passed on.
    request_id : str
        Made by the gateway, and the same in each retry of one check; "" if the gateway makes none.
    gateway_key : str
        The API key by which the caller proves that it is a gateway.
    """

    peer: str = ""
    certificate: str = ""
    authorization: str = field(default="", repr=False)
    forwarded: str = ""
    proof: str = field(default="", repr=False)
    target: tuple[str, str, str] = field(default=("", "", ""), compare=False)
    is_described: bool = False
    verified: Mapping[str, Any] = field(default_factory=dict)
    request_id: str = field(default="", compare=False)
    gateway_key: str = field(default="", repr=False, compare=False)

    @property
    def relies_on_gateway(self) -> bool:
        """Return whether the client is identified by something that only the gateway has verified."""
        return bool(self.peer or (self.is_described and self.forwarded) or (self.verified and not self.authorization))


class UnknownPrincipal(ValueError):
    """Raised for invalid credentials.

    Attributes
    ----------
    reason : str
        One word for metrics, such as ``expired``; the message says more and never holds a credential.
    token_error : str
        What OAuth calls it (RFC 6750, 3.1); "" where the client's token is not the reason.
    key_owner : str
        The issuer or trust domain whose known keys lack the token's; "" for other reasons.
    """

    def __init__(self, reason: str, message: str, key_owner: str = "") -> None:
        super().__init__(message)
        self.reason = reason
        self.token_error = ""
        self.key_owner = key_owner
