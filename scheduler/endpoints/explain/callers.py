"""Decides which names an answer of the explain API may contain, before the answer is worded."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver import readable_namespaces
from scheduler.controller.messages import audiences
from scheduler.controller.messages.wording import Hidden
from scheduler.core.model.reasons import Rejection
from scheduler.endpoints.explain import loop_views

FOREIGN_GANG = Hidden(f"a workload of {audiences.ANOTHER_TENANT}")


@dataclass(frozen=True, slots=True)
class Caller(audiences.Audience):
    """The user who asks. Unlike the audience of an Event, a caller may read several namespaces, or all of them."""

    namespace: str = ""
    readable: readable_namespaces.ReadableNamespaces = field(default_factory=readable_namespaces.ReadableNamespaces)

    @property
    def is_restricted(self) -> bool:
        return self.readable.ask is not None

    def may_read(self, name: str) -> bool:
        key = name.rpartition(" ")[2]
        return "/" not in key or self.readable.shows(key)

    def tenant(self, name: str) -> str:
        return super().tenant(name) if self.is_restricted else name

    def gang(self, key: str, whole: bool = False) -> str:
        return key if self.may_read(key) else FOREIGN_GANG

    def keys(self, keys: Iterable[str]) -> list[str]:
        """Return the keys of gangs for a field of an answer, with a placeholder for each that is hidden."""
        return [key if self.may_read(key) else readable_namespaces.ANOTHER for key in keys]

    def rejection(self, refusal: Rejection) -> Rejection:
        if not self.is_restricted:
            return refusal
        # The logs of early releases have their causes as finished text, which may name anybody.
        typed = tuple(cause for cause in refusal.causes if cause.reason != "Note")
        return super().rejection(replace(refusal, causes=typed))


ADMINISTRATOR = Caller()


def of(readable: readable_namespaces.ReadableNamespaces, loop: loop_views.LoopView) -> Caller:
    """Return a caller, who knows the tenants of the readable namespaces and of their gangs, and their ancestors."""
    namespaces = readable.limits
    if namespaces is None:
        return ADMINISTRATOR
    own = {loop.cache.tenant(namespace) for namespace in namespaces}
    own |= {tenant for tenant, listed in loop.cache.admission.tenant_namespaces.items() if namespaces & set(listed)}
    own |= {
        each.workload.gang.tenant for key, each in loop.tracked.items() if each.workload.gang and readable.shows(key)
    }
    known = {above for tenant in own for above in (tenant, *loop.machine.tenant_and_ancestors(tenant))}
    return Caller(tenants=known, readable=readable)
