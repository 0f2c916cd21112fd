"""Tokens that are bound to a key, and their DPoP proofs."""

import json
from typing import Any

from muster_gateway.principals.possession import key_proofs
from muster_gateway.principals.trust_documents import Trust
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals.authorities import NOW, Signer
from tests.gateway.principals.setups import PEOPLE, STATE, TRUST

CLIENT = Signer()
"""Has the key to which tokens are bound."""


def public(signer: Signer) -> dict[str, str]:
    return {name: value for name, value in signer.published().items() if name != "kid"}


def thumbprint(signer: Signer) -> str:
    return key_proofs.digest(json.dumps(public(signer), sort_keys=True, separators=(",", ":")).encode())


def token(**claims: Any) -> str:
    return PEOPLE.signer.sign(PEOPLE.user(jti="t1") | claims)


def proof(access: str, signer: Signer = CLIENT, header: dict[str, Any] | None = None, **claims: Any) -> str:
    said = {"jti": "p1", "htm": "POST", "htu": "https://models.example.org/v1/chat", "iat": NOW}
    said |= {"ath": key_proofs.digest(access.encode())} | claims
    return signer.sign(said, **({"typ": "dpop+jwt", "kid": None, "jwk": public(signer)} | (header or {})))


def trusting(bearer: str) -> TrustStore:
    """Return the policy's trust with a setting for all tokens."""
    document = TRUST.model_dump(by_alias=True)
    for item in (*document["trustDomains"], *document["issuers"]):
        item["bearerTokens"] = bearer
        for keys in ("bundle", "keys"):
            if keys in item:
                item[keys] = {"file": "/nowhere"}
    return TrustStore.load(Trust.model_validate(document), STATE, admits_only_gateways=True)
