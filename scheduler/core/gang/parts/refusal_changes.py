"""Decides when a change in a gang's wait reason is worth reporting.

In a busy cluster the reason flaps: a gang lacks GPUs, then GPUs on one node, then a rack. An Event for each change
would be noise, so only progress to a later check is reported. `Machine.wait_reason` always has the current reason.
"""

from scheduler.core.model import reasons

Reason = reasons.Reason

_ORDER = (
    (Reason.QUEUED,),
    (
        Reason.TOO_LARGE,
        Reason.POD_TOO_LARGE,
        Reason.NO_SUCH_DEVICE,
        Reason.NO_SUCH_LEVEL,
        Reason.NO_SUCH_NODE,
        Reason.TAINTS,
        Reason.CLOSED,
    ),
    (Reason.GPUS, Reason.PARTITION),
    (Reason.CPU, Reason.MEMORY, Reason.NICS, Reason.ACCELERATORS, Reason.PODS, Reason.RESOURCE),
    (Reason.SHAPE,),
    (Reason.DOMAIN,),
    (Reason.SEGMENT,),
    (Reason.SPREAD,),
    (Reason.SEARCH_LIMIT,),
    (Reason.SLOW,),
)

STAGE = {reason: stage for stage, some in enumerate(_ORDER) for reason in some}
"""The position of each reason in the order of checks: queue, devices, other resources, device layout, topology.

Quota has no stage, because it blocks a gang regardless of free capacity.
"""


def is_reason_change_worth_reporting(
    last_reported_reason: Reason | None, furthest_reported_stage: int, reason: Reason
) -> bool:
    """Return whether a gang's wait reason should be reported: it now fails a later check, or switches to or from quota.

    `last_reported_reason` covers only the time since the gang was queued. `furthest_reported_stage` is the position of
    the latest check reported, or -1. A switch between quota and capacity always counts, because a different person can
    fix it.
    """
    if (last_reported_reason is Reason.QUOTA) != (reason is Reason.QUOTA):
        return True
    return reason is not Reason.QUOTA and STAGE[reason] > furthest_reported_stage
