"""Finds a gang whose tenant has no quota at all."""

from collections.abc import Iterator

from scheduler.messages import waits, wording
from scheduler.model import gangs, names, reasons
from scheduler.model.causes import Cause

wording.define(
    UnknownTenant="--quotas names no tenant {tenant}: add it there, or choose one by the label " + names.TENANT
)


@waits.when({reasons.Reason.QUOTA})
def unknown_tenant(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield the tenant of a gang if ``--quotas`` does not name it."""
    if gang.tenant not in wait.machine.ledger.quotas:
        yield Cause.of("UnknownTenant", tenant=gang.tenant)
