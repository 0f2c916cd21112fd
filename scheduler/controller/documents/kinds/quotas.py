"""``Quotas``: the file of ``--quotas``."""

from scheduler.controller.documents import interfaces
from scheduler.core.gang import events, queue_config
from scheduler.inputs.policies import quota_documents


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, now: float) -> None:
    """Apply the tenant quotas of the `--quotas` file to the running scheduler if they changed."""
    quotas = in_force.file(KIND) or ()
    if quotas != loop.machine.config.quotas:
        loop.reconfigure(events.QuotasChanged(quotas), now)


KIND: interfaces.Kind[tuple[queue_config.Quota, ...]] = interfaces.Kind(
    "Quotas", quota_documents.checked, apply, option="quotas"
)
