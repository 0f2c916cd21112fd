"""Administrators' overrides of the queue: stops and priorities. `uid` and `created` are those of the API object."""

from collections.abc import Container
from dataclasses import dataclass

HELD, STOPPED = "Held", "QueueStopped"
"""The reasons of the causes for which a gang is withheld from the queue."""


@dataclass(frozen=True, slots=True)
class QueueStop:
    """An order to start no new gangs of a tenant and its descendants, or of the whole cluster if `tenant` is ""."""

    name: str
    tenant: str = ""
    reason: str = ""
    uid: str = ""
    created: float = 0.0

    def applies_to(self, tenant_and_ancestors: Container[str]) -> bool:
        """Return whether this stop applies to a tenant, given the names of that tenant and its ancestors."""
        return not self.tenant or self.tenant in tenant_and_ancestors


@dataclass(frozen=True, slots=True)
class Target:
    """An object of which gangs are made, such as a Job or a pod."""

    api_version: str
    kind: str
    namespace: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True)
class PriorityOverride:
    """Another priority for the gangs of one workload."""

    name: str
    workload: Target
    priority: int
