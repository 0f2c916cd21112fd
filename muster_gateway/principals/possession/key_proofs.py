"""Tokens that are bound to a key (``cnf``): who has stolen one can't use it without that key.

The key is that of the client certificate (RFC 8705), or one by which the client signs a proof for each request (DPoP, RFC 9449).
"""

import base64
import hashlib
import json
import math
import urllib.parse
from collections.abc import Mapping
from typing import Any

from muster_gateway.principals import key_sets, signed_tokens, token_claims
from muster_gateway.principals.principals import Credentials, UnknownPrincipal

CERTIFICATE, SIGNER = "x5t#S256", "jkt"
"""Names in ``cnf``: of a certificate's digest, and of that of a key for DPoP."""

PROOF_S = 60.0
"""How old a proof may be, and how far the clocks of client and gateway may be apart."""

MEMBERS = {"EC": ("crv", "kty", "x", "y"), "RSA": ("e", "kty", "n"), "OKP": ("crv", "kty", "x")}
"""What the digest of a key is over (RFC 7638)."""

PRIVATE = ("d", "p", "q", "k")


def bound(claims: Mapping[str, Any]) -> Mapping[str, str]:
    """Return the digests of the keys to which a token is bound, by their names in ``cnf``.

    Unknown names beside a known one are ignored (RFC 7800, 3.1). Alone they are not: the token would count for everybody.

    Raises
    ------
    UnknownPrincipal
        It is bound in a way that can't be proved here.
    """
    if "cnf" not in claims:
        return {}
    keys = claims["cnf"]
    known = [name for name in (CERTIFICATE, SIGNER) if isinstance(keys, dict) and name in keys]
    if not known:
        raise UnknownPrincipal(
            "needs-possession", f"the token is bound to a key (cnf) by other means than {CERTIFICATE} and {SIGNER}"
        )
    return {name: token_claims.text(keys, name) for name in known}


def digest(content: bytes) -> str:
    """Return the SHA-256 of a key or a certificate as ``cnf`` has it."""
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()


def check_certificate(keys: Mapping[str, str], shown: str) -> None:
    """Return if a token is not bound to a certificate, or to that whose digest is `shown`.

    Raises
    ------
    UnknownPrincipal
    """
    if keys.get(CERTIFICATE, shown) != shown:
        known = "another client certificate" if shown else "a client certificate, which the request does not show"
        raise UnknownPrincipal("needs-possession", f"the token is bound to {known}")


def check_proof(keys: Mapping[str, str], credentials: Credentials, now: float) -> tuple[str, float]:
    """Return the name of a proof, which counts once, and until when it counts.

    Raises
    ------
    UnknownPrincipal
        The proof is not for this request, or not signed with the token's key.
    """
    if not credentials.proof:
        raise UnknownPrincipal("needs-possession", "the token is bound to a key, and the request has no proof (DPoP)")
    proof = signed_tokens.split(credentials.proof)
    key = _key(proof, now)
    if key != keys[SIGNER]:
        raise _fault("is signed with another key than the token is bound to")
    claims, token = proof.claims, credentials.authorization.partition(" ")[2].lstrip(" ")
    if claims.get("ath") != digest(token.encode(errors="replace")):
        raise _fault("is for another token (ath)")
    method, host, path = credentials.target
    if claims.get("htm") != method or _place(token_claims.text(claims, "htu")) != _place(f"//{host}{path}"):
        raise _fault("is for another request (htm, htu)")
    made = claims.get("iat")
    if isinstance(made, bool) or not isinstance(made, int | float) or not abs(now - made) < PROOF_S:
        raise _fault("is too old, or from the future (iat)")
    return f"{key} {token_claims.text(claims, 'jti')}", made + PROOF_S


def _key(proof: signed_tokens.SignedToken, now: float) -> str:
    """Return the digest of the key that a proof brings along, if its signature is right."""
    header, entry = proof.header, proof.header.get("jwk")
    if str(header.get("typ")).lower() != "dpop+jwt" or "crit" in header:
        raise _fault("is of another type")
    if not isinstance(entry, dict) or any(name in entry for name in PRIVATE):
        raise _fault("has no public key")
    members = MEMBERS.get(str(entry.get("kty")), ())
    if not members or not all(isinstance(entry.get(name), str) for name in members):
        raise _fault("has no public key")
    known = {name: entry[name] for name in members}
    try:
        key_sets.KeySet.load([known | {"kid": proof.key_id}], math.inf, (None,)).verify(proof, now)
    except UnknownPrincipal:
        raise _fault("has a wrong signature") from None
    return digest(json.dumps(known, sort_keys=True, separators=(",", ":")).encode())


def _place(address: str) -> tuple[str, str]:
    """Return host and path of an address. A proxy before the gateway may change scheme and port."""
    try:
        parts = urllib.parse.urlsplit(address)
        return (parts.hostname or "").removesuffix("."), urllib.parse.unquote(parts.path) or "/"
    except ValueError:
        raise _fault("names no address (htu)") from None


def _fault(what: str) -> UnknownPrincipal:
    return UnknownPrincipal("bad-proof", f"the proof (DPoP) {what}")
