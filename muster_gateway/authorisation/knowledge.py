"""A worker's cache of the policy, keys, endpoints, approvals and budgets that the keeper process publishes."""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any, Protocol

from muster_gateway.costs import receipts
from muster_gateway.endpoints.hints import Choice
from muster_gateway.policies import approvals
from muster_gateway.policies.compiled_policies import CompiledPolicy
from muster_gateway.principals.principals import ANONYMOUS, Credentials, Principal, UnknownPrincipal


class Authenticate(Protocol):
    """A function that returns the principal for a request's credentials."""

    def __call__(self, credentials: Credentials, now: float) -> Principal:
        """Return the principal, or raise `UnknownPrincipal`."""


class Hint(Protocol):
    """A function that returns the endpoints of a pool that may serve a tenant."""

    def __call__(self, pool: str, tenant: str) -> Choice:
        """Return where a request may go."""


def nobody(credentials: Credentials, now: float) -> Principal:
    """Recognise only clients without credentials."""
    if credentials == Credentials():
        return ANONYMOUS
    raise UnknownPrincipal("no-keys", "no keys are known yet")


@dataclass(slots=True, eq=False)
class Knowledge:
    """The cached state on which a worker's decisions depend.

    Attributes
    ----------
    policy : CompiledPolicy or None
        None until the first one was read.
    over_budget : mapping of str to float
        Tenants that have used up a budget which refuses, and when its period ends.
    only_tokens : set of str
        Those of them that have no limit on GPU-hours, or are within it.
    over_rate : mapping of str to float
        Tenants that have used more than their tokens per minute, and when they are within the limit again.
    confirmed : dict of str to float
        By topic, until when its state is known to be true; the keeper renews that, unless the API server is away.
    """

    policy: CompiledPolicy | None = None
    authenticate: Authenticate = nobody
    hint: Hint | None = None
    approvals: approvals.Approvals = field(default_factory=approvals.Approvals)
    over_budget: Mapping[str, float] = field(default_factory=dict)
    confirmed: dict[str, float] = field(default_factory=dict)
    over_rate: Mapping[str, float] = field(default_factory=dict)
    only_tokens: Set[str] = frozenset()
    receipts: receipts.Receipts = field(default_factory=receipts.Receipts)

    def age(self, topic: str, now: float) -> float:
        """Return for how long it is not known whether a topic's state is true: negative while it is, infinity if it never was."""
        return now - self.confirmed.get(topic, float("-inf"))

    def budgets(self, published: Mapping[str, Mapping[str, Any]]) -> None:
        """Take over what is used of the budgets."""
        self.over_budget = {tenant: float(state["until"]) for tenant, state in published.items() if state["refuse"]}
        self.only_tokens = {
            tenant
            for tenant, state in published.items()
            if "gpu_hours" not in state or state["used_gpu_hours"] < state["gpu_hours"]
        }
        self.over_rate = {tenant: float(state.get("limited_until", 0.0)) for tenant, state in published.items()}
