"""API keys. A policy holds only their SHA-256: a key has 256 random bits, so a slow hash would add nothing."""

import hashlib
import re
import secrets
from collections.abc import Mapping

from muster_gateway.principals.principals import NO_CLAIMS, Principal, UnknownPrincipal
from muster_gateway.principals.proofs import Proof
from muster_gateway.principals.trust_documents import ApiKey

PREFIX = "api-key:"
"""Of the principal's id."""

UNKNOWN = "unknown-api-key"
_FORM = re.compile(r"[\w~+/=-]{1,512}", re.ASCII)


def new() -> str:
    """Return a new key."""
    return f"sk-muster-{secrets.token_urlsafe(32)}"


def digest(key: str) -> str:
    """Return what a policy holds of a key."""
    return hashlib.sha256(key.encode()).hexdigest()


def is_meant(token: str) -> bool:
    """Return whether a bearer token has the form of a key; signed tokens have dots."""
    return _FORM.fullmatch(token) is not None


def verify(known: Mapping[str, ApiKey], key: str, now: float) -> Proof:
    """Return whom a key proves; `known` is by digest.

    Raises
    ------
    UnknownPrincipal
    """
    entry = known.get(digest(key))
    if entry is None:
        raise UnknownPrincipal(UNKNOWN, "the API key is not one of the policy's")
    until = entry.expires.timestamp() if entry.expires else float("inf")
    if now >= until:
        raise UnknownPrincipal("expired", "the API key has expired")
    claims = {**NO_CLAIMS, "groups": entry.groups}
    return Proof(Principal(f"{PREFIX}{entry.name}", "api-key", "api-key", claims=claims), until)
