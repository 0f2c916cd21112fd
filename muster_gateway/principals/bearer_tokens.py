"""Tokens: JWT-SVIDs, tokens of service accounts, tokens of users.

The subject decides the kind: a SPIFFE ID is proved only by the keys of its trust domain, whatever the token names as issuer.
"""

import dataclasses
from collections.abc import Mapping
from typing import Any

from muster_gateway.principals import key_sets, signed_tokens, spiffe_ids, token_claims
from muster_gateway.principals.possession import key_proofs
from muster_gateway.principals.principals import NO_CLAIMS, Principal, UnknownPrincipal
from muster_gateway.principals.proofs import Proof
from muster_gateway.principals.trust_stores import KnownIssuer, TrustStore

SERVICE_ACCOUNT = "system:serviceaccount:"

JWT_SVID_HEADERS = {"alg", "kid", "typ"}
JWT_SVID_TYPES = ("JWT", "JOSE")


def verify(store: TrustStore, text: str, now: float) -> Proof:
    """Return whom a token proves.

    Raises
    ------
    UnknownPrincipal
    """
    token = signed_tokens.parse(text)
    return _proof(store, token.claims, token, now)


def believe(store: TrustStore, claims: Mapping[str, Any], now: float) -> Proof:
    """Return whom the claims of a token prove whose signature the gateway has verified.

    Raises
    ------
    UnknownPrincipal
    """
    return _proof(store, claims, None, now)


def _proof(store: TrustStore, claims: Mapping[str, Any], token: signed_tokens.SignedToken | None, now: float) -> Proof:
    proof = _recognised(store, claims, token, now)
    number = claims.get("jti")
    return dataclasses.replace(proof, keys=key_proofs.bound(claims), number=number if isinstance(number, str) else "")


def _recognised(
    store: TrustStore, claims: Mapping[str, Any], token: signed_tokens.SignedToken | None, now: float
) -> Proof:
    if spiffe_ids.is_meant(token_claims.text(claims, "sub")):
        return _jwt_svid(store, claims, token, now)
    issuer = store.issuer(token_claims.text(claims, "iss"))
    end = token_claims.expiry(claims, now)
    audiences = token_claims.check_audience(claims, issuer.audiences)
    if token is not None:
        issuer.keys.verify(token, now)
    until = min(end + token_claims.SKEW_S, issuer.keys.until)
    if issuer.issuer.kind == "ServiceAccount":
        return Proof(_service_account(claims, end), until, bearer=issuer.issuer.bearer_tokens, audiences=audiences)
    return Proof(
        _user(claims, issuer, store.delegation_depth, end),
        until,
        bearer=issuer.issuer.bearer_tokens,
        audiences=audiences,
    )


def _jwt_svid(
    store: TrustStore, claims: Mapping[str, Any], token: signed_tokens.SignedToken | None, now: float
) -> Proof:
    workload = spiffe_ids.parse(claims["sub"])
    domain = store.domain(workload.trust_domain)
    keys = domain.tokens
    end = token_claims.expiry(claims, now)
    audiences = token_claims.check_audience(claims, store.audiences)
    if token is not None:
        if not token.header.keys() <= JWT_SVID_HEADERS:
            raise UnknownPrincipal("malformed", "a JWT-SVID has no other headers than alg, kid and typ")
        if token.header.get("typ", "JWT") not in JWT_SVID_TYPES:
            raise UnknownPrincipal("wrong-type", "a JWT-SVID is of type JWT or JOSE")
        if token.algorithm in key_sets.EDWARDS:
            raise UnknownPrincipal("bad-algorithm", f"a JWT-SVID is not signed with {token.algorithm}")
        keys.verify(token, now, tries_all=True)  # the standard lets it leave out the name of its key
    actors = token_claims.actors(claims, str(workload), store.delegation_depth)
    principal = Principal(str(workload), "workload", "jwt-svid", actors, expires=end)
    return Proof(
        principal, min(end + token_claims.SKEW_S, keys.until), bearer=domain.bearer_tokens, audiences=audiences
    )


def _service_account(claims: Mapping[str, Any], end: float) -> Principal:
    """Return the account, if all that the token says of it agrees."""
    bound = claims.get("kubernetes.io")
    account = bound.get("serviceaccount") if isinstance(bound, dict) else None
    if not isinstance(bound, dict) or not isinstance(account, dict):
        raise UnknownPrincipal("bad-claim", "the token says nothing of a service account (kubernetes.io)")
    namespace, name = token_claims.text(bound, "namespace"), token_claims.text(account, "name")
    if claims["sub"] != f"{SERVICE_ACCOUNT}{namespace}:{name}":
        raise UnknownPrincipal(
            "bad-claim", "the token's subject is another service account than the one that it is bound to"
        )
    pod = bound.get("pod")
    if pod is not None and not isinstance(pod, dict):
        raise UnknownPrincipal("bad-claim", "the token is bound to a pod that it does not name")
    return Principal(
        claims["sub"],
        "service-account",
        "service-account-token",
        pod_uid="" if pod is None else token_claims.text(pod, "uid"),
        expires=end,
        claims={**NO_CLAIMS, "namespace": namespace, "name": name},
    )


def _user(claims: Mapping[str, Any], issuer: KnownIssuer, deepest: int, end: float) -> Principal:
    name = issuer.issuer.issuer
    further = {
        **NO_CLAIMS,
        "groups": token_claims.texts(claims.get("groups")),
        "roles": token_claims.texts(claims.get("roles")),
        "scopes": token_claims.scopes(claims.get("scope") or claims.get("scp")),
    }
    for claim, path in issuer.issuer.claims.items():
        value = token_claims.at(claims, path)
        if claim == "scopes":
            further[claim] = token_claims.scopes(value)
        elif claim in NO_CLAIMS or isinstance(value, list):
            further[claim] = token_claims.texts(value)
        elif isinstance(value, bool | float) or token_claims.texts(value):
            further[claim] = value
        elif isinstance(value, int):
            further[claim] = value if abs(value) < 2**63 else str(value)
    return Principal(
        f"{name}#{claims['sub']}",
        "user",
        "user-token",
        token_claims.actors(claims, name, deepest),
        expires=end,
        claims=further,
    )
