"""Released functions that composed the message of a waiting gang from suffixes."""

from typing import Any

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.messages import deciding_causes, gang_messages, refusal_messages, wait_summaries, wording
from scheduler.core.model import gangs, names, node_constraints, reasons
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import fleet


def remedy(rejection: reasons.Rejection, gang: tracked_gangs.TrackedGang | None = None) -> str:
    """Return a message suffix with advice on an unknown topology level or an oversized Job, else "".

    Without Muster, a Job's pods start independently, so its author may not have intended a gang.
    """
    if rejection.reason is reasons.Reason.NO_SUCH_LEVEL:
        return "; to use another node label as a level, list it with all other levels in --level-labels"
    if gang and deciding_causes.could_start_in_part(rejection, gang.workload):
        return f"; if the pods of the Job need not start together, set {names.MIN_MEMBER} on it"
    return ""


def closed(compiled: fleet.Compiled, gang: gangs.Gang | None = None) -> str:
    """Return a message suffix listing unschedulable GPU nodes and GPUs, and ignored nodes, with reasons, or "".

    With `gang`, unschedulable nodes and GPUs count only if the gang selects their node.
    """
    topology = compiled.topology
    wanted = _wanted(compiled, gang) if compiled.closed or compiled.closed_gpus_at else {}
    nodes = [
        (node, reason)
        for node, reason in compiled.closed.items()
        if node in topology.row and topology.gpus[topology.row[node]]
        if any(suits[topology.row[node]] and compiled.closes(node, asked) for asked, suits in wanted.items())
    ]
    gpus = [at for at in compiled.closed_gpus_at if any(suits[topology.row[at[0]]] for suits in wanted.values())]
    phrases = (("GPU nodes", nodes), ("GPUs", gpus))
    listed = (f"; unschedulable {what}: {gang_messages.by_reason(why)}" for what, why in phrases if why)
    return "".join(listed) + gang_messages.left_out(compiled)


def _wanted(
    compiled: fleet.Compiled, gang: gangs.Gang | None
) -> dict[node_constraints.NodeConstraints, node_masks.Mask]:
    """Map each distinct set of a gang's node constraints to a mask of the nodes it selects. None selects all nodes."""
    asked = node_masks.asked_by(gang) if gang else {node_constraints.NodeConstraints()}
    return {nodes: node_masks.admitted(compiled.topology, nodes).selected for nodes in asked}


def _summary(gang: tracked_gangs.TrackedGang, rejection: reasons.Rejection, suffix: str) -> wait_summaries.Summary:
    after = wording.suffix(gang.status.avoided) + suffix + gang_messages.older_pods(gang)
    return wait_summaries.Summary(rejection, refusal_messages.message(rejection) + after)


def say_waiting(self: Any, gang: Any, rejection: reasons.Rejection, closed: str = "") -> None:
    getattr(self, "reports", self).report_waiting(gang, _summary(gang, rejection, closed))


def renew_waiting(self: Any, gang: Any, rejection: reasons.Rejection, closed: str) -> None:
    getattr(self, "reports", self).refresh_waiting(gang, _summary(gang, rejection, closed))


def say_offered(
    self: Any, gang: Any, rejection: reasons.Rejection, offer: Any, closed: str = "", quiet: bool = False
) -> None:
    summary = _summary(gang, rejection, f"; {gang_messages.offered(offer)}{closed}")
    self.report_offered(gang, summary, offer, quiet)


def say_rejected(self: Any, gang: Any, rejection: reasons.Rejection, left_out: str = "") -> None:
    getattr(self, "reports", self).report_rejected(gang, _summary(gang, rejection, remedy(rejection, gang) + left_out))
