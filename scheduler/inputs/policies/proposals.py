"""Loads proposed scoring policies for a dry run, and overlays them on the policies in effect."""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from scheduler.common import document
from scheduler.core.placement import scoring_policies
from scheduler.inputs import policies
from scheduler.inputs.policies import scoring_documents
from scheduler.inputs.policies.scoring_documents import Scoped


def load(name: str) -> list[Scoped]:
    """Load the policies in a file, or a built-in policy as the cluster's default. Raise `PolicyError` if invalid."""
    if not policies.is_path(name):
        return [Scoped(policies.load(name), cluster=True)]
    return checked(document.read_objects(Path(name), policies.PolicyError), name)


def checked(sources: Iterable[document.Document], file: str) -> list[Scoped]:
    """Parse ScoringPolicy documents. Raise `PolicyError` if there is none, one is invalid, or names or scopes clash."""
    read: dict[str, Scoped] = {}
    for source in sources:
        policy = scoring_documents.checked(source)
        if policy.name in read:
            raise source.fault(("metadata", "name"), "two policies have the same name", policy.name)
        try:
            scoring_documents.check_scope(policy, read.values(), policies.PolicyError)
        except policies.PolicyError as error:
            error.file, error.line = source.file, source.line(("spec", "appliesTo"))
            raise
        read[policy.name] = policy
    if not read:
        raise policies.PolicyError("there is no ScoringPolicy", file=file)
    return list(read.values())


def as_object(policy: Scoped) -> dict[str, Any]:
    """Return a scoring policy, with the cluster or tenants that it applies to, as a manifest for ``kubectl apply``."""
    item = scoring_policies.to_json_dict(policy.policy)
    return item | {"spec": {"appliesTo": {"cluster": policy.cluster, "tenants": list(policy.tenants)}, **item["spec"]}}


@dataclass(frozen=True, slots=True)
class Proposal:
    """Proposed policies, which replace existing ones of the same name and take over the scopes in their `appliesTo`."""

    proposed: tuple[Scoped, ...]

    @classmethod
    def of(cls, proposed: Sequence[Scoped], existing: Container[str]) -> Proposal:
        """Prepare scoring policies for a dry run. A single new one that names no tenants becomes the cluster's default."""
        if len(proposed) == 1 and not proposed[0].tenants and proposed[0].name not in existing:
            return cls((replace(proposed[0], cluster=True),))
        return cls(tuple(proposed))

    def over(self, in_force: scoring_policies.Assignment) -> scoring_policies.Assignment:
        """Return which scoring policy the cluster and each tenant would use if the proposed ones overrode `in_force`."""
        own = scoring_documents.assignment(self.proposed)
        replaced = any(in_force.named.get(name) == in_force.cluster for name in own.named)
        tenants = {tenant: name for tenant, name in in_force.tenants.items() if name not in own.named}
        cluster = own.cluster or (None if replaced else in_force.cluster)
        return scoring_policies.Assignment(cluster, in_force.named | own.named, tenants | own.tenants)

    def in_words(self) -> str:
        """Describe each proposed policy with its scope, such as "fast for tenant a"."""
        return "; ".join(f"{each.name} for {_scope(each)}" for each in self.proposed)


def _scope(policy: Scoped) -> str:
    parts = ["the cluster"] * policy.cluster + [f"tenant {tenant}" for tenant in policy.tenants]
    return ", ".join(parts) or "the workloads that name it"
