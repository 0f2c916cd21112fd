"""One policy, its authorities, and questions to it."""

from dataclasses import dataclass, field, replace

from cryptography import x509

from muster_gateway.principals import api_keys, authentications
from muster_gateway.principals.principals import Credentials, Principal, UnknownPrincipal
from muster_gateway.principals.trust_documents import Trust
from muster_gateway.principals.trust_stores import TrustStore
from tests.gateway.principals.authorities import NOW, Domain, Issuer

HOME, OTHER = Domain("example.org"), Domain("other.example")
CLUSTER, PEOPLE = Issuer("https://kubernetes.default.svc"), Issuer("https://login.example.org")
GATEWAY = "spiffe://example.org/ns/gateway/sa/edge"
PLANNER = "spiffe://example.org/ns/agents/sa/planner"
GATEWAY_KEY, CLIENT_KEY, EXPIRED_KEY = "sk-muster-envoy", "sk-muster-client", "sk-muster-former"

NOWHERE = {"file": "/nowhere"}
TRUST = Trust.model_validate(
    {
        "trustDomains": [{"name": domain.name, "bundle": NOWHERE} for domain in (HOME, OTHER)],
        "issuers": [
            {"issuer": CLUSTER.name, "kind": "ServiceAccount", "keys": NOWHERE},
            {"issuer": PEOPLE.name, "kind": "User", "keys": NOWHERE, "audiences": ["agents"]},
        ],
        "apiKeys": [
            {"name": "envoy", "sha256": api_keys.digest(GATEWAY_KEY)},
            {"name": "envoy", "sha256": api_keys.digest(EXPIRED_KEY), "expires": NOW - 1},
            {"name": "client", "sha256": api_keys.digest(CLIENT_KEY)},
        ],
        "gateways": [GATEWAY, "api-key:envoy"],
        "delegationDepth": 2,
    }
)
STATE = {
    "trustDomains": {domain.name: domain.state() for domain in (HOME, OTHER)},
    "issuers": {issuer.name: issuer.state() for issuer in (CLUSTER, PEOPLE)},
}


@dataclass
class Pods:
    """Pods that have ended, and tokens that are used up."""

    gone: set[str] = field(default_factory=set)
    used: set[str] = field(default_factory=set)

    def has_pod_ended(self, uid: str) -> bool:
        return uid in self.gone

    def take(self, name: str, until: float, now: float) -> None:
        if name in self.used:
            raise UnknownPrincipal("replayed", "the token or its proof is single-use, and was used already")
        self.used.add(name)


def certificate(chain: str) -> x509.Certificate:
    """Return the certificate of the workload itself."""
    return x509.load_pem_x509_certificates(chain.encode())[0]


def store(admits_only_gateways: bool = False) -> TrustStore:
    return TrustStore.load(TRUST, STATE, admits_only_gateways)


def principal(credentials: Credentials, now: float = NOW, pods: Pods | None = None) -> Principal:
    """Return who is behind credentials that the gateway passes on."""
    return authentications.authenticate(store(), replace(credentials, gateway_key=GATEWAY_KEY), pods or Pods(), now)


def refusal(credentials: Credentials, now: float = NOW, pods: Pods | None = None) -> str:
    """Return the reason why credentials prove nothing; "" if they prove somebody."""
    try:
        principal(credentials, now, pods)
    except UnknownPrincipal as error:
        return error.reason
    return ""


def bearer(token: str, **others: str) -> Credentials:
    return Credentials(authorization=f"Bearer {token}", **others)
