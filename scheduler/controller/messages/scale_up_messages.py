"""Messages about a gang's request for nodes."""

from dataclasses import replace

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.scale_ups import ScaleUp
from scheduler.controller.messages import refusal_messages
from scheduler.core.gang.parts import run_times
from scheduler.core.model import gangs, reasons
from scheduler.inputs.workloads import well_known

REMEDY = "check the limits of the node pool, the cloud's quota and the autoscaler's Events"

IGNORES_TOPOLOGY = "cluster-autoscaler does not see required topology, and may add nodes in the wrong domains or none"
SELECT_A_DOMAIN = "select one domain or node group with a nodeSelector; for a spread, use pod anti-affinity"

BEYOND_LIMIT = (
    "it is not requesting new nodes, because running workloads and earlier requests use up the limit of tenant "
    "{tenant} or of a parent; wait, or have an administrator raise that limit"
)

OF_TOPOLOGY = (reasons.Reason.DOMAIN, reasons.Reason.SEGMENT, reasons.Reason.SPREAD, reasons.Reason.NO_SUCH_LEVEL)


def waiting(scale_up: ScaleUp, rejection: reasons.Rejection, autoscaler: str) -> str:
    """Format the message of a gang that does not fit the present nodes of a cluster that is expected to grow."""
    awaited = f"{autoscaler} to add nodes" if autoscaler else "nodes with GPUs"
    if scale_up.over_quota:
        awaited = f"its tenant's quota, and then for {awaited}"
    if rejection.reason is reasons.Reason.NO_SUCH_LEVEL:
        return f"waiting for {awaited}: no node has the label of the level {rejection.level} yet"
    return f"waiting for {awaited}: {refusal_messages.message(replace(rejection, permanent=False))}"


def before_reclaim(autoscaler: str, wait_s: float) -> str:
    return (
        f"it is waiting for {autoscaler} to add nodes, and will preempt workloads that borrow its tenant's quota if "
        f"no node comes within {run_times.format_duration(wait_s)}; no action is needed"
    )


def requires_topology(gang: gangs.Gang | None) -> bool:
    """Return whether a gang restricts where its pods run relative to each other, which their specs do not show."""
    if gang is None or gang.size < 2:
        return False
    return bool(gang.constraint.required) or any(
        role.constraint.required or role.nested_segments or role.spread for role in gang.roles
    )


def unseen_topology(scale_up: ScaleUp, gang: gangs.Gang | None, autoscaler: str) -> str:
    """Return a message suffix if the gang requests nodes from an autoscaler that ignores its hints, else ""."""
    is_ignored = scale_up.expected and autoscaler == well_known.CLUSTER_AUTOSCALER and requires_topology(gang)
    return f"; {IGNORES_TOPOLOGY}: if you have not yet, {SELECT_A_DOMAIN}" if is_ignored else ""


def stalled(scale_up: ScaleUp, rejection: reasons.Rejection, epoch_s: float) -> str:
    """Return a message suffix on a request that makes no progress, else "". `epoch_s` is the zero of the loop's clock."""
    if scale_up.supply_when_paused is None:
        return f"; the scale-up has stalled, and the pods still request nodes: {REMEDY}" * (
            scale_up.stalled and scale_up.expected and (rejection.permanent or rejection.confined)
        )
    layout = ", and select a node pool whose nodes meet the gang's topology" * (rejection.reason in OF_TOPOLOGY)
    return (
        f"; the scale-up has stalled, so the pods request no nodes until {timestamps.timestamp(epoch_s + scale_up.due_at)} "
        f"and the autoscaler can remove {reasons.format_count(scale_up.supply_when_paused.empty, 'empty node')}: {REMEDY}{layout}"
    )
