"""Rules for the claims of every token: time, audience, text, and who acts for whom."""

from collections.abc import Mapping, Set
from typing import Any

from muster_gateway.principals import spiffe_ids
from muster_gateway.principals.principals import UnknownPrincipal

SKEW_S = 60.0
"""How far the clocks of issuer and gateway may be apart."""

LONGEST = 2048


def text(claims: Mapping[str, Any], name: str) -> str:
    """Return a claim that has to be there as text; it goes into headers and logs, so it holds printable signs only."""
    value = claims.get(name)
    if isinstance(value, str) and 0 < len(value) <= LONGEST and value.isprintable():
        return value
    raise UnknownPrincipal(
        "bad-claim", f"the token's claim {name} is not a string of 1 to {LONGEST} printable characters"
    )


def texts(value: Any) -> list[str]:
    """Return a claim that is a list of texts, or one text where the list has one entry; what is no text is left out."""
    values = value if isinstance(value, list) else [value]
    return [item for item in values if isinstance(item, str) and item and item.isprintable()]


def scopes(value: Any) -> list[str]:
    """Return scopes, which OAuth separates by spaces. Names of groups and roles can contain spaces."""
    return texts(value.split(" ") if isinstance(value, str) else value)


def at(claims: Any, path: str) -> Any:
    """Return the claim of a name, or else that at a dotted path; None where there is none.

    Examples
    --------
    >>> at({"realm_access": {"roles": ["a"]}}, "realm_access.roles"), at({"https://example.org/a": 1}, "https://example.org/a")
    (['a'], 1)
    """
    if not isinstance(claims, Mapping):
        return None
    if path in claims:
        return claims[path]
    first, dot, rest = path.partition(".")
    return at(claims.get(first), rest) if dot else None


def expiry(claims: Mapping[str, Any], now: float) -> float:
    """Return when the token ends, if it is valid now.

    Raises
    ------
    UnknownPrincipal
    """
    if "exp" not in claims:
        raise UnknownPrincipal("no-expiry", "the token has no expiry (exp)")
    end = _time(claims, "exp")
    if now >= end + SKEW_S:
        raise UnknownPrincipal("expired", "the token has expired")
    for name in ("nbf", "iat"):
        if name in claims and _time(claims, name) > now + SKEW_S:
            raise UnknownPrincipal("not-yet-valid", "the token is not valid yet")
    return end


def _time(claims: Mapping[str, Any], name: str) -> float:
    value = claims[name]
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) < 1e12:
        raise UnknownPrincipal("bad-claim", f"the token's claim {name} is not a time in seconds since 1970")
    return float(value)


def check_audience(claims: Mapping[str, Any], audiences: Set[str]) -> tuple[str, ...]:
    """Return those of `audiences` for which the token is made out, at least one.

    Raises
    ------
    UnknownPrincipal
    """
    value = claims.get("aud")
    named = [value] if isinstance(value, str) else value
    if not isinstance(named, list) or not named or not all(isinstance(name, str) for name in named):
        raise UnknownPrincipal("no-audience", "the token has no audience (aud)")
    if audiences.isdisjoint(named):
        raise UnknownPrincipal("wrong-audience", "the token is for another audience (aud)")
    return tuple(name for name in dict.fromkeys(named) if name in audiences)


def actors(claims: Mapping[str, Any], issuer: str, deepest: int) -> tuple[str, ...]:
    """Return who acts for the subject, the present one first (RFC 8693, 4.1).

    An actor is a SPIFFE ID, or issuer and subject joined by ``#``; the issuer is the token's own where `act` names none.

    Raises
    ------
    UnknownPrincipal
    """
    chain: list[str] = []
    while (act := claims.get("act")) is not None:
        if not isinstance(act, dict):
            raise UnknownPrincipal("bad-claim", "the token's claim act is not an object")
        if len(chain) == deepest:
            raise UnknownPrincipal(
                "delegation-too-deep", f"the token's delegation chain has more than {deepest} agents"
            )
        subject = text(act, "sub")
        if spiffe_ids.is_meant(subject):
            spiffe_ids.parse(subject)
        else:
            subject = f"{text(act, 'iss') if 'iss' in act else issuer}#{subject}"
        if subject in chain:
            raise UnknownPrincipal("repeated-actor", "an agent acts for itself in the token's claim act")
        chain.append(subject)
        claims = act
    return tuple(chain)
