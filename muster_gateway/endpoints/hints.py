"""Chooses the endpoints that suit a request: those that are healthy and open to its tenant.

A pod's label ``muster.dev/tenant`` says whose quota it uses. It also restricts who may call the pod, but only if it names a
present or former tenant of the policy and the pool has no `callers`.

A worker loads the published view once and answers from tables. The endpoint picker chooses among what is left.
"""

import base64
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec
from google.protobuf import struct_pb2

from muster_gateway.endpoints import pool_pods
from muster_gateway.endpoints.pool_views import Endpoint
from muster_gateway.policies import policy_documents

MAX_HEADER = 8191
"""Bytes of a value that Envoy's ``header_to_metadata`` takes over; it drops longer ones without a word."""

MAX_CACHED = 4096
"""Answers kept; AuthZEN's callers can name any pool, so there is a limit."""


@dataclass(frozen=True, slots=True)
class Choice:
    """Where a tenant's request to a pool may go.

    Attributes
    ----------
    endpoints : tuple of str
        Those that suit it best.
    header : str or None
        The same for Envoy; see `Hints.header`.
    permitted : frozenset of str
        Those that may serve the tenant at all, including those that are only a last resort.
    known : str
        Set only if no endpoint of the pool is left out, so that no hint is needed: the endpoints between commas. It is
        one comma if there is none, or if they don't fit into a header.
    owner : str
        The pool's tenant in the policy, unless the pool has `callers`.
    may_be_divided : bool
        Whether the pool may get a pod of another tenant: the policy does not say who may call it, and it is empty or has
        private pods already.
    foreign, faulty : int
        The endpoints that belong to other tenants, and those of the others whose GPUs have failed.
    """

    endpoints: tuple[str, ...]
    header: str | None
    permitted: frozenset[str] = frozenset()
    known: str = ""
    owner: str = ""
    may_be_divided: bool = False
    foreign: int = 0
    faulty: int = 0


@dataclass(slots=True, eq=False)
class _Candidates:
    """Endpoints of a pool that a tenant may use."""

    endpoints: tuple[str, ...]
    permitted: frozenset[str]
    own: frozenset[str]


@dataclass(slots=True, eq=False)
class Hints:
    """The endpoints of all pools.

    Attributes
    ----------
    pools : mapping of str to sequence of Endpoint
        By namespace and name.
    policies : mapping of str to Pool
        What the policy says of them: whose they are, and who may call them.
    tenants : collection of str, or None
        The present and former tenants of the policy. With None, every label counts as one.
    """

    pools: Mapping[str, Sequence[Endpoint]]
    policies: Mapping[str, policy_documents.Pool] = field(default_factory=dict)
    _by_address: dict[str, Endpoint] = field(default_factory=dict)
    _candidates: dict[tuple[str, str], _Candidates] = field(default_factory=dict)
    _choices: dict[tuple[str, str], Choice] = field(default_factory=dict)
    tenants: Collection[str] | None = None
    _owners: dict[str, list[pool_pods.Pod]] = field(default_factory=dict)

    @classmethod
    def load(
        cls,
        value: Mapping[str, Any],
        policies: Iterable[policy_documents.Pool] = (),
        tenants: Collection[str] | None = None,
    ) -> Hints:
        """Return the hints of a published view (topic ``endpoints``)."""
        pools = {
            name: msgspec.convert(pool["endpoints"], tuple[Endpoint, ...]) for name, pool in value["pools"].items()
        }
        by_address = {endpoint.address: endpoint for endpoints in pools.values() for endpoint in endpoints}
        owners = pool_pods.by_address(pool_pods.load(value).values())
        return cls(pools, {pool.name: pool for pool in policies}, by_address, tenants=tenants, _owners=owners)

    def subset(self, pool: str, tenant: str) -> tuple[str, ...]:
        """Return the endpoints that a request may go to.

        Parameters
        ----------
        pool : str
            Namespace and name.
        tenant : str
            Endpoints of other tenants are left out; those without a tenant are for all.

        Notes
        -----
        An endpoint with a device that ends its pods (``NoExecute``) is never chosen. One with a device that only takes no new
        pods (``NoSchedule``) is chosen where no other is left: its server still answers.
        """
        return self.choice(pool, tenant).endpoints

    def header(self, pool: str, tenant: str) -> str | None:
        """Return the subset as a header for Envoy's ``header_to_metadata``.

        Returns
        -------
        str or None
            "" where there is no endpoint; None where the header would be too long, so that ``ext_proc`` has to give the hint.
        """
        return self.choice(pool, tenant).header

    def endpoint(self, address: str) -> Endpoint | None:
        """Return what is known of an endpoint: its pod, claims and GPUs."""
        return self._by_address.get(address)

    def server(self, address: str, time: float) -> tuple[Endpoint | None, float]:
        """Return the model server that had an address at a time, ready or not, and when its pod ended (0 if it has not)."""
        owners = self._owners.get(address)
        if not owners:
            return self.endpoint(address), 0.0
        pod = next((pod for pod in reversed(owners) if pod.addressed <= time), owners[0])
        return pod.server, pod.until

    def choice(self, pool: str, tenant: str) -> Choice:
        """Return the subset, with what tells whether a hint is needed."""
        question = (pool, tenant)
        choice = self._choices.get(question)
        if choice is None:
            usable, every = self._usable(pool, tenant), self.pools.get(pool, ())
            endpoints = usable.endpoints
            if len(self._choices) >= MAX_CACHED:
                self._choices.clear()
            header, known = encoded(endpoints), ""
            if pool in self.pools and len(endpoints) == len(self.pools[pool]):
                known = f",{','.join(endpoints)}," if header else ","
            is_settled = self._has_callers(pool) or bool(self._owner(pool))
            choice = self._choices[question] = Choice(
                endpoints,
                header,
                usable.permitted,
                known,
                self._owner(pool),
                may_be_divided=not is_settled and (not every or any(map(self._labelled, every))),
                foreign=len(every) - len(usable.own),
                faulty=len(usable.own - usable.permitted),
            )
        return choice

    def is_foreign(self, pool: str, tenant: str, address: str) -> bool:
        """Return whether a known endpoint belongs to another pool or to another tenant."""
        return address in self._by_address and address not in self._usable(pool, tenant).own

    def _has_callers(self, pool: str) -> bool:
        return pool in self.policies and self.policies[pool].callers is not None

    def _owner(self, pool: str) -> str:
        return self.policies[pool].tenant if pool in self.policies and not self._has_callers(pool) else ""

    def _labelled(self, endpoint: Endpoint) -> str:
        """Return the tenant of the policy that an endpoint's label names, or ""."""
        return endpoint.tenant if self.tenants is None or endpoint.tenant in self.tenants else ""

    def _is_open(self, pool: str, endpoint: Endpoint, tenant: str) -> bool:
        if self._has_callers(pool):
            return self.policies[pool].has_caller(tenant)
        return (self._labelled(endpoint) or self._owner(pool) or tenant) == tenant

    def _usable(self, pool: str, tenant: str) -> _Candidates:
        """Return the healthy endpoints of a pool for a tenant."""
        candidates = self._candidates.get((pool, tenant))
        if candidates is None:
            own = [endpoint for endpoint in self.pools.get(pool, ()) if self._is_open(pool, endpoint, tenant)]
            by_effect = [[endpoint for endpoint in own if endpoint.fault == effect] for effect in ("", "NoSchedule")]
            usable = next(filter(None, by_effect), [])
            permitted = frozenset(endpoint.address for endpoints in by_effect for endpoint in endpoints)
            addresses = frozenset(endpoint.address for endpoint in own)
            candidates = _Candidates(tuple(endpoint.address for endpoint in usable), permitted, addresses)
            self._candidates[pool, tenant] = candidates
        return candidates


def encoded(endpoints: Sequence[str]) -> str | None:
    """Return endpoints as base64 of a ``google.protobuf.Value``, "" for none, None where it is too long."""
    if not endpoints:
        return ""
    value = struct_pb2.Value(
        list_value=struct_pb2.ListValue(values=[struct_pb2.Value(string_value=endpoint) for endpoint in endpoints])
    )
    text = base64.b64encode(value.SerializeToString()).decode()
    return text if len(text) <= MAX_HEADER else None
