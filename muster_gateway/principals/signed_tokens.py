"""Signed tokens as text (compact JWS, RFC 7515), split and decoded but not yet verified.

Decoders that forgive let one token have many texts, or mean one thing here and another at the next server. So base64 has to be
canonical, and a name appears once in an object.
"""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from muster_gateway.principals.principals import UnknownPrincipal

LIMIT = 16 * 1024

KEY_OF_THE_SENDER = "jwk"
"""No issuer sends its key along. Addresses of keys and certificates (``jku``, ``x5u``, ``x5c``), which some do send, are ignored:
following them means to trust every sender."""

NOT_UNDERSTOOD = ("crit", "b64", "zip", "enc", "cty")

TYPES = ("jwt", "jose", "at+jwt")
"""Tokens for access. Others (``logout+jwt``, ``dpop+jwt``, ``wit+jwt``) prove something else, or not alone (RFC 8725, 3.11)."""


@dataclass(frozen=True, slots=True)
class SignedToken:
    """Parts of a token; `signed` is what the signature is over."""

    header: Mapping[str, Any]
    claims: Mapping[str, Any]
    signed: bytes
    signature: bytes

    @property
    def algorithm(self) -> str:
        return str(self.header["alg"])

    @property
    def key_id(self) -> str:
        """Return the name of the key, "" where the header names none."""
        return str(self.header.get("kid", ""))


def parse(text: str) -> SignedToken:
    """Return the parts of a token for access.

    Raises
    ------
    UnknownPrincipal
    """
    token = split(text)
    _check(token.header)
    return token


def split(text: str) -> SignedToken:
    """Return the parts of any signed token.

    Raises
    ------
    UnknownPrincipal
    """
    if len(text) > LIMIT:
        raise UnknownPrincipal("too-large", f"the token is larger than {LIMIT // 1024} KiB")
    parts = text.split(".")
    if len(parts) == 5:
        raise UnknownPrincipal("encrypted", "the token is encrypted (JWE); only signed ones are read")
    if len(parts) != 3:
        raise _malformed("it does not have three parts")
    header, claims = _object(parts[0], "header"), _object(parts[1], "claims")
    if not isinstance(header.get("alg"), str):
        raise _malformed("its header names no algorithm")
    if "kid" in header and not (isinstance(header["kid"], str) and header["kid"]):
        raise _malformed("its header names a key by something else than text")
    return SignedToken(header, claims, f"{parts[0]}.{parts[1]}".encode(), _decoded(parts[2], "signature"))


def _check(header: Mapping[str, Any]) -> None:
    if KEY_OF_THE_SENDER in header:
        raise UnknownPrincipal("own-key", f"the token brings its own key ({KEY_OF_THE_SENDER})")
    for name in NOT_UNDERSTOOD:
        if name in header:
            raise UnknownPrincipal("not-understood", f"the token has the header {name}, which is not supported")
    kind = header.get("typ", "JWT")
    if not isinstance(kind, str) or kind.lower().removeprefix("application/") not in TYPES:
        raise UnknownPrincipal("wrong-type", "the token is not an access token")


def _object(part: str, name: str) -> Mapping[str, Any]:
    """Return a JSON object whose names are unique."""
    try:
        value = json.loads(str(_decoded(part, name), "utf-8"), object_pairs_hook=_unique, parse_constant=_no_number)
    except (ValueError, RecursionError) as error:
        if isinstance(error, UnknownPrincipal):
            raise
        raise _malformed(f"its {name} is not JSON") from None
    if not isinstance(value, dict):
        raise _malformed(f"its {name} is not a JSON object")
    return value


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(pairs)
    if len(value) < len(pairs):
        raise _malformed("a name appears twice in an object")
    return value


def _no_number(text: str) -> None:
    raise _malformed(f"{text} is no JSON")


def _decoded(part: str, name: str) -> bytes:
    """Return the bytes of canonical base64url without padding."""
    try:
        value = base64.urlsafe_b64decode(part + "=" * (-len(part) % 4))
    except ValueError:
        value = b""
    if base64.urlsafe_b64encode(value).rstrip(b"=") != part.encode(errors="replace") or not part:
        raise _malformed(f"its {name} is no canonical base64url")
    return value


def _malformed(what: str) -> UnknownPrincipal:
    return UnknownPrincipal("malformed", f"the token can't be read: {what}")
