"""When a gang may start on free GPUs that another tenant does not lend, and evict jobs elsewhere to replace them.

Unlent GPUs are a count. If they happen to form a whole free node, a gang can take that node once as many other GPUs are
free. But nobody then uses the victims' GPUs, and the end of any job in the cluster would have served as well. So only a
gang that its quota will cover makes such a swap, and a job first waits a few minutes for another one to end.
"""

import math

from scheduler.core.gang import state_views
from scheduler.core.gang.parts import queues

WAIT_S = 300.0
"""How long a job waits before a swap. It still starts within minutes, as its quota promises."""


def earliest_start_on_unlent_gpus(state: state_views.StateView, entry: queues.QueueEntry) -> float:
    """Return from when a gang within quota may start on idle GPUs that others do not lend, evicting jobs in return.

    The evictions free other GPUs to replace those. A service does not wait.
    """
    return entry.since + WAIT_S if state.ledger.tree.withheld_models and not entry.gang.serves else -math.inf
