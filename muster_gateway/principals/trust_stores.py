"""A worker's table of trusted issuers and trust domains with their current public keys.

The topic is ``{"trustDomains": {NAME: SET}, "issuers": {ISSUER: SET}}``, and a set ``{"keys": [JWK, ...], "until": SECONDS}``:
after that time (since 1970) the keys are too old to count. It has more, which `trust_sources` and `image_signatures` read.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from cryptography import x509

from muster_gateway.principals import api_keys, audiences, key_sets
from muster_gateway.principals.audiences import Server
from muster_gateway.principals.principals import UnknownPrincipal
from muster_gateway.principals.proofs import Proofs
from muster_gateway.principals.trust_documents import ApiKey, Bearer, Issuer, Trust

UNKNOWN = key_sets.KeySet({}, 0.0)


@dataclass(frozen=True, slots=True)
class KnownDomain:
    """A SPIFFE trust domain: keys of its tokens, and its root certificates."""

    tokens: key_sets.KeySet = UNKNOWN
    roots: tuple[x509.Certificate, ...] = ()
    bearer_tokens: Bearer = "always"


@dataclass(frozen=True, slots=True)
class KnownIssuer:
    """An issuer, its keys, and the audiences that its tokens may have."""

    issuer: Issuer
    keys: key_sets.KeySet
    audiences: frozenset[str]


@dataclass(frozen=True, slots=True, eq=False)
class TrustStore:
    """Trust domains and issuers by name.

    Attributes
    ----------
    proofs : Proofs
        What was verified with these keys; a new store begins without.
    gateway_keys : mapping of str to ApiKey
        The API keys that ``trust.gateways`` names, by digest.
    admits_only_gateways : bool
        Whether the servers require a gateway's client certificate, so that a gateway needs no key.
    """

    audiences: frozenset[str]
    gateways: frozenset[str]
    delegation_depth: int
    domains: Mapping[str, KnownDomain]
    issuers: Mapping[str, KnownIssuer]
    proofs: Proofs = field(default_factory=Proofs)
    api_keys: Mapping[str, ApiKey] = field(default_factory=dict)
    servers: Mapping[str, Server] = field(default_factory=dict)
    gateway_keys: Mapping[str, ApiKey] = field(default_factory=dict)
    admits_only_gateways: bool = False

    @classmethod
    def load(cls, trust: Trust, bundles: Mapping[str, Any], admits_only_gateways: bool = False) -> TrustStore:
        """Join a policy and the published keys; who has none yet is known, but can prove nothing."""
        domains, issuers = {}, {}
        for domain in trust.trust_domains:
            keys, until = _published(bundles, "trustDomains", domain.name)
            tokens = key_sets.KeySet.load(keys, until, ("jwt-svid",), domain.name)
            domains[domain.name] = KnownDomain(tokens, tuple(key_sets.roots(keys)), domain.bearer_tokens)
        for issuer in trust.issuers:
            keys, until = _published(bundles, "issuers", issuer.issuer)
            accepted = frozenset((*trust.audiences, *issuer.audiences))
            issuers[issuer.issuer] = KnownIssuer(
                issuer, key_sets.KeySet.load(keys, until, (None, "sig"), issuer.issuer), accepted
            )
        # No certificate may pass for a gateway by bearing the name of its key.
        gateways = frozenset(name for name in trust.gateways if not name.startswith(api_keys.PREFIX))
        gateway_keys = {key.sha256: key for key in trust.api_keys if api_keys.PREFIX + key.name in trust.gateways}
        by_digest = {key.sha256: key for key in trust.api_keys}
        return cls(
            frozenset(trust.audiences),
            gateways,
            trust.delegation_depth,
            domains,
            issuers,
            api_keys=by_digest,
            servers=audiences.servers(trust),
            gateway_keys=gateway_keys,
            admits_only_gateways=admits_only_gateways,
        )

    @property
    def until(self) -> float:
        """Return when the last keys are too old to count; never if no keys are needed to recognise somebody."""
        sets = [
            *(domain.tokens for domain in self.domains.values()),
            *(issuer.keys for issuer in self.issuers.values()),
        ]
        return max(keys.until for keys in sets) if sets and not self.api_keys else float("inf")

    def domain(self, name: str) -> KnownDomain:
        """Return a trust domain of the policy.

        Raises
        ------
        UnknownPrincipal
        """
        if name not in self.domains:
            raise UnknownPrincipal("unknown-trust-domain", "the policy does not trust this SPIFFE trust domain")
        return self.domains[name]

    def issuer(self, name: str) -> KnownIssuer:
        """Return an issuer of the policy.

        Raises
        ------
        UnknownPrincipal
        """
        if name not in self.issuers:
            raise UnknownPrincipal("unknown-issuer", "the policy does not trust the issuer of this token")
        return self.issuers[name]


def _published(bundles: Mapping[str, Any], kind: str, name: str) -> tuple[key_sets.JwkSet, float]:
    state = bundles.get(kind, {}).get(name, {})
    return state.get("keys", ()), state.get("until", 0.0)
