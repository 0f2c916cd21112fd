"""Finds tenants, and entries of tenants, to which no principal can belong. Their limits would apply to nobody."""

from collections.abc import Iterator, Sequence

from muster_gateway.policies import comparisons, tenants
from muster_gateway.policies.comparisons import Mistake
from muster_gateway.policies.compiled_policies import CompiledPolicy
from muster_gateway.policies.policy_documents import PolicySpec, Tenant
from muster_gateway.principals import api_keys
from scheduler.common import document


def mistakes(policy: CompiledPolicy, row: int) -> Iterator[tuple[document.Place, Mistake]]:
    """Yield the mistakes in the members of a tenant, each with its place in the tenant."""
    spec = policy.document.spec
    tenant = spec.tenants[row]
    if (tenant.budget or tenant.tokens_per_minute) and not (tenant.principals or tenant.groups or tenant.claims):
        yield (), Mistake("the tenant has no members, so its limits never apply", "add principals, groups or claims")
    for index, pattern in enumerate(tenant.principals):
        # Only a wildcard that is at least as wide matches what stands for one here.
        first = policy.tenants.tenant(pattern.replace("**", "\0/:\0:/\0").replace("*", "\0"))
        if remedy := _unknown_identity(pattern, spec):
            yield ("principals", index), Mistake(f"no principal has such an id as {pattern!r}", remedy)
        elif first != tenant.name:
            yield ("principals", index), _taken(first)
    earlier = [other for other in spec.tenants[:row] if other.issuer in ("", tenant.issuer)]
    yield from _of_groups(tenant, earlier, spec)
    if wider := [other.name for other in earlier if other.claims and other.claims.items() <= tenant.claims.items()]:
        yield ("claims",), _taken(wider[0])


def _of_groups(tenant: Tenant, earlier: Sequence[Tenant], spec: PolicySpec) -> Iterator[tuple[document.Place, Mistake]]:
    trust = spec.trust
    has_only_keys = not (trust.issuers or trust.trust_domains or trust.gateways)
    for index, group in enumerate(tenant.groups):
        if first := next((other.name for other in earlier if group in other.groups), ""):
            yield ("groups", index), _taken(first)
        elif has_only_keys and not any(group in key.groups for key in trust.api_keys):
            remedy = "add the group to a key in spec.trust.apiKeys, or add its issuer to spec.trust.issuers"
            yield ("groups", index), Mistake(f"no principal is in the group {group}", remedy)


def _taken(first: str) -> Mistake:
    problem = f"these principals belong to tenant {first}, which comes first"
    return Mistake(problem, f"move this tenant before {first}, or remove the entry")


def _unknown_identity(pattern: str, spec: PolicySpec) -> str:
    """Return the remedy if a pattern matches no possible id, else "". AuthZEN's callers can send any."""
    matches = tenants.compiled(pattern).fullmatch
    if not pattern or spec.trust.gateways or any(matches(api_keys.PREFIX + key.name) for key in spec.trust.api_keys):
        return ""
    workload, account = comparisons.IDENTITY_FORMS
    forms = [workload, *(f"{issuer.issuer}#" for issuer in spec.trust.issuers)]
    forms += [account] if "**" in pattern or pattern.count(":") == 3 else []
    beginnings = (tenants.compiled(pattern[: end + 1]) for end in range(len(pattern)))
    if pattern.startswith(tuple(forms)) or any(each.fullmatch(form) for each in beginnings for form in forms):
        return ""
    remedy = comparisons.unknown_identity(pattern, spec) or comparisons.IDENTITY_REMEDY
    if "#" in pattern:
        remedy = "write ISSUER#SUBJECT with an issuer of spec.trust.issuers"
    return f"{remedy}; * stops at / and :, and ** does not" if "*" in pattern else remedy
