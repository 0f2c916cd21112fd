"""Updates a worker's cached state from the files that the keeper publishes.

Keys and endpoints are read with the policy's help. So a new policy rebuilds both.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from muster_gateway.admission import image_signatures, webhooks
from muster_gateway.authorisation import knowledge
from muster_gateway.endpoints import hints
from muster_gateway.policies import approvals, compiled_policies
from muster_gateway.principals import authentications, trust_stores
from muster_gateway.principals.possession import used_tokens
from muster_gateway.principals.principals import Credentials, Principal
from muster_gateway.workers import private_keys
from muster_gateway.workers.state_files import Topic

NO_KEYS: Mapping[str, Any] = {}


@dataclass(slots=True, eq=False)
class Revocations:
    """Pods that have ended, whose tokens end with them, and tokens that are used up."""

    used: used_tokens.UsedTokens
    uids: frozenset[str] = frozenset()
    request_id: str = ""

    def has_pod_ended(self, uid: str) -> bool:
        """Return whether a pod has ended."""
        return uid in self.uids

    def take(self, name: str, until: float, now: float) -> None:
        """Return if what counts once is used for the first time; raise `UnknownPrincipal` afterwards."""
        self.used.take(name, until, now, self.request_id)


@dataclass(slots=True, eq=False)
class PublishedKnowledge:
    """Loads the keeper's latest files into a worker's `Knowledge`.

    Attributes
    ----------
    hints : Hints or None
        None until endpoints were published.
    keys_until : float
        When the last keys are too old to count.
    admits_only_gateways : bool
        Whether the worker's ports require a gateway's client certificate.
    """

    hooks: webhooks.Webhooks
    revocations: Revocations
    known: knowledge.Knowledge = field(default_factory=knowledge.Knowledge)
    hints: hints.Hints | None = None
    keys_until: float = 0.0
    admits_only_gateways: bool = False
    _bundles: Mapping[str, Any] = field(default_factory=lambda: NO_KEYS)
    _view: Mapping[str, Any] | None = None
    _remembered_tenants: frozenset[str] | None = None  # while they are unknown, every labelled pod is private

    @property
    def is_settled(self) -> bool:
        """Return whether endpoints were published, and keys if the policy needs any."""
        if self.hints is None or self.known.policy is None:
            return False
        trust = self.known.policy.document.spec.trust
        return self._bundles is not NO_KEYS or not (trust.trust_domains or trust.issuers)

    def listeners(self) -> dict[Topic, Callable[[Any], None]]:
        """Return who takes over each topic; the policy first."""
        return {
            "policy": self._take_policy,
            "trust": self._take_bundles,
            "endpoints": self._take_endpoints,
            "pods": self._take_pods,
            "approvals": self._take_approvals,
            "budgets": self.known.budgets,
            "keys": self._take_private_keys,
            "tenants": self._take_tenants,
        }

    def _take_private_keys(self, value: dict[str, str]) -> None:
        self.known.receipts.key = private_keys.receipts_key(value)

    def _take_tenants(self, names: list[str]) -> None:
        self._remembered_tenants = frozenset(names)
        self._choose()

    def _take_policy(self, value: Mapping[str, Any]) -> None:
        self.known.policy = self.hooks.policy = compiled_policies.load(value["file"], value["text"])
        self._trust()
        self._choose()

    def _take_bundles(self, value: Mapping[str, Any]) -> None:
        self._bundles = value
        self.hooks.signatures = image_signatures.ImageSignatures.published(value)
        self._trust()

    def _take_endpoints(self, value: Mapping[str, Any]) -> None:
        self._view = value
        self.hooks.load(value)
        self._choose()

    def _take_pods(self, value: Mapping[str, Any]) -> None:
        self.revocations.uids = frozenset(value)

    def _take_approvals(self, value: Mapping[str, Mapping[str, Any]]) -> None:
        self.known.approvals = approvals.Approvals.load(value)

    def _trust(self) -> None:
        """Recognise by the present policy and keys."""
        if self.known.policy is None:
            return
        trust, revocations = self.known.policy.document.spec.trust, self.revocations
        store = trust_stores.TrustStore.load(trust, self._bundles, self.admits_only_gateways)

        def authenticate(credentials: Credentials, now: float) -> Principal:
            own = Revocations(revocations.used, revocations.uids, credentials.request_id)
            return authentications.authenticate(store, credentials, own, now)

        self.known.authenticate, self.keys_until = authenticate, store.until

    def _choose(self) -> None:
        """Choose endpoints by the present policy and view."""
        if self.known.policy is not None and self._view is not None:
            spec = self.known.policy.document.spec
            remembered = self._remembered_tenants
            tenants = None if remembered is None else remembered | {tenant.name for tenant in spec.tenants}
            self.hints = hints.Hints.load(self._view, spec.pools, tenants)
            self.known.hint = self.hints.choice
