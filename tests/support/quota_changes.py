"""Changes the quotas of a running scheduler, as an edit of its quota file does."""

from scheduler.core.gang import events, queue_config
from scheduler.programs.service.loop import control_loop


def set_quotas(loop: control_loop.ControlLoop, quotas: tuple[queue_config.Quota, ...]) -> None:
    """Replace the tenants' quotas without evicting running gangs."""
    loop.turn()  # update the machine's free capacity before it runs a scheduling pass
    loop.reconfigure(events.QuotasChanged(quotas), loop.clock())
    loop.cache.pending.wake.set()
