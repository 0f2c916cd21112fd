"""Finds a principal's tenant from the policy's identity patterns, groups and claims."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from muster_gateway.policies import policy_documents
from muster_gateway.principals.principals import Principal

REMEMBERED = 10_000
"""Principals whose tenant is kept; more come only from a client that makes up identities."""


@dataclass(slots=True, eq=False)
class Tenants:
    """The tenants of a policy."""

    patterns: Sequence[tuple[re.Pattern[str], str]]
    _known: dict[str, str] = field(default_factory=dict)
    _by_claims: Sequence[policy_documents.Tenant] = ()

    @classmethod
    def new(cls, tenants: Sequence[policy_documents.Tenant]) -> Tenants:
        """Compile the patterns; the first one that fits counts."""
        patterns = [(compiled(text), tenant.name) for tenant in tenants for text in tenant.principals]
        return cls(patterns, _by_claims=[tenant for tenant in tenants if tenant.groups or tenant.claims])

    def of(self, principal: Principal) -> str:
        """Return the tenant that lists a principal, or else the first whose groups or claims it has; "" for none."""
        members = (tenant.name for tenant in self._by_claims if _is_member(principal, tenant))
        return self.tenant(principal.id) or next(members, "")

    def tenant(self, identity: str) -> str:
        """Return the tenant of an identity, "" where it has none."""
        known = self._known.get(identity)
        if known is None:
            if len(self._known) >= REMEMBERED:
                self._known.clear()
            known = next((name for pattern, name in self.patterns if pattern.fullmatch(identity)), "")
            self._known[identity] = known
        return known


def _is_member(principal: Principal, tenant: policy_documents.Tenant) -> bool:
    def has(claim: str, wanted: str) -> bool:
        value = principal.claims.get(claim)
        return wanted in value if isinstance(value, list) else value == wanted

    if tenant.issuer and not principal.id.startswith(f"{tenant.issuer}#"):
        return False
    has_claims = bool(tenant.claims) and all(has(claim, wanted) for claim, wanted in tenant.claims.items())
    return has_claims or any(has("groups", group) for group in tenant.groups)


def compiled(pattern: str) -> re.Pattern[str]:
    """Compile a pattern in which ``*`` stands for a part without ``/`` and ``:``, and ``**`` for anything."""
    parts = (
        ("[^/:]*", ".*")[len(part) - 1] if part in ("*", "**") else re.escape(part)
        for part in re.split(r"(\*\*|\*)", pattern)
    )
    return re.compile("".join(parts), re.DOTALL)
