"""``Quotas``: the file of ``--quotas``."""

from scheduler.controller.documents import interfaces
from scheduler.core.gang import events
from scheduler.inputs.policies import quota_documents


def content(in_force: interfaces.InForce) -> quota_documents.QuotaFile:
    """Return the last valid content of the file, which is empty if there is no file."""
    return in_force.file(KIND) or quota_documents.QuotaFile((), {})


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, now: float) -> None:
    """Apply the `--quotas` file to the running scheduler if its quotas or the namespaces of its tenants changed."""
    quotas, namespaces = content(in_force)
    if quotas != loop.machine.config.quotas or not namespaces.items() <= loop.cache.admission.tenant_namespaces.items():
        loop.reconfigure(events.QuotasChanged(quotas), now)


KIND: interfaces.Kind[quota_documents.QuotaFile] = interfaces.Kind(
    "Quotas", quota_documents.parse, apply, option="quotas"
)
