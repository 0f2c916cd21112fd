"""Answers why GPUs are free while gangs wait, and which nodes are excluded."""

import math
from collections.abc import Iterator, Sequence

import numpy as np

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.messages import unschedulable_nodes, wording
from scheduler.core.gang.parts.reserved_capacity import Purpose, Reservation
from scheduler.core.gang.queries import free_gpus
from scheduler.core.gang.queries.free_gpus import IdleGpuGroup, IdleReason
from scheduler.core.model import reasons
from scheduler.endpoints.explain import answer_types, explain_gangs, loop_views
from scheduler.inputs.cluster import fleet

NAMED = 2
"""The maximum number of workloads listed in a sentence."""

OF_WAITING = {
    IdleReason.QUOTA: "a quota does not allow {gangs} to use them",
    IdleReason.SCATTERED: "too scattered across nodes or topology domains for {gangs}",
    IdleReason.TOO_FEW: "not enough to start {gangs}",
    IdleReason.OTHER: "suitable for {gangs}, but something other than GPUs prevents the start",
    IdleReason.UNWANTED: "not needed by any waiting gang",
}

OF_RESERVATIONS = {
    Purpose.STARVING: "reserved for {owner}, which is next in line for these nodes",
    Purpose.NOTICE: "reserved for {owner}, while the gangs that it preempts use their notice period",
    Purpose.ABSENT: "reserved for the missing pods of {owner}",
    Purpose.RECOVERY: "reserved for {owner}, which was running there until the node failed",
    Purpose.MISSING_PODS: "reserved for the missing pods of {owner}",
    Purpose.FOLLOWERS: "reserved for the remaining pods of {owner}",
    Purpose.NOMINAL: "not lent to other tenants, because {owner} is waiting and is within its tenant's quota",
}


def excluded(loop: loop_views.LoopView) -> list[answer_types.ExcludedNodes]:
    """List the unschedulable nodes with GPUs, grouped by their reason."""
    topology, groups = loop.compiled.topology, []
    closed = loop.compiled.closed.items()
    with_gpus = (each for each in closed if each[0] in topology.row and topology.gpus[topology.row[each[0]]])
    for why, nodes in unschedulable_nodes.by_reason(with_gpus):
        kind = loop.cache.live.exclusion(nodes[0])
        remedy = unschedulable_nodes.remedy(nodes, kind, loop.machine, loop.cache.live)
        text = unschedulable_nodes.state(nodes, why, kind)
        groups.append(answer_types.ExcludedNodes(kind=kind.value, nodes=list(nodes), text=text, remedy=remedy))
    return groups


def by_cause(explainer: explain_gangs.Explain, free: free_gpus.Counts) -> list[answer_types.FreeGpus]:
    """Split the free GPUs, which `free` counts by node. A standby knows neither the queue nor the reservations."""
    loop = explainer.loop
    if not loop.leads:
        return []
    outside = (each for key, each in loop.tracked.items() if key not in loop.machine.queue.waiting)
    unqueued = [
        (gang, reason) for each in outside if (reason := each.status.about.reason) and (gang := each.workload.gang)
    ]
    parts, rows = free_gpus.split_by_idle_reason(loop.machine, free, unqueued), list[answer_types.FreeGpus]()
    for why in IdleReason:
        own = [part for part in parts if part.why is why]
        rows += [_of_reservation(explainer, part, part.reservation) for part in own if part.reservation]
        if others := [part for part in own if not part.reservation]:
            rows += (
                _on_excluded(loop, others[0]) if why is IdleReason.EXCLUDED else [_of_waiting(explainer, why, others)]
            )
    return rows


def _on_excluded(loop: loop_views.LoopView, part: IdleGpuGroup) -> Iterator[answer_types.FreeGpus]:
    row, closed = loop.machine.snapshot.topology.row, loop.compiled.closed
    for why, nodes in unschedulable_nodes.by_reason(
        (node, closed.get(node, "has failed")) for node in _nodes(loop, part)
    ):
        kind = loop.cache.live.exclusion(nodes[0]) if nodes[0] in closed else fleet.Exclusion.NOT_READY
        text = unschedulable_nodes.describe(
            nodes, why, kind, unschedulable_nodes.remedy(nodes, kind, loop.machine, loop.cache.live)
        )
        gpus = int(part.gpus[[row[node] for node in nodes]].sum())
        yield answer_types.FreeGpus(cause=part.why.value, gpus=gpus, text=text, nodes=list(nodes))


def _of_waiting(
    explainer: explain_gangs.Explain, why: IdleReason, parts: Sequence[IdleGpuGroup]
) -> answer_types.FreeGpus:
    """Name the gangs that want some GPUs. If GPUs are not what the first lacks, add its own cause and remedy."""
    loop = explainer.loop
    named = list(dict.fromkeys(_name(explainer, part.gang.name) for part in parts if part.gang))
    text = OF_WAITING[why].format(gangs=reasons.summarize_names(named, NAMED))
    shown = [(part.gang.name, part) for part in parts if part.gang and explainer.readable.shows(part.gang.name)]
    if why is IdleReason.TOO_FEW and len(shown) == len(parts):
        least = reasons.format_count(math.ceil(min(part.needed for part in parts)), "free GPU")
        text += f", {'each of which' if named[1:] else 'which'} needs at least {least}"
    facts = ((key, loop.tracked[key].status.about) for key, _ in shown if key in loop.tracked)
    key, first = next(((key, about) for key, about in facts if about.cause), ("", None))
    if first and why in (IdleReason.QUOTA, IdleReason.OTHER):
        text += f" ({'; '.join(filter(None, (first.cause, first.remedy)))})"
    elif first and first.reason is reasons.Reason.QUOTA:
        text += f"; {_name(explainer, key)} also lacks quota"
    return answer_types.FreeGpus(cause=why.value, gpus=sum(int(part.gpus.sum()) for part in parts), text=text)


def _of_reservation(
    explainer: explain_gangs.Explain, part: IdleGpuGroup, reserved: Reservation
) -> answer_types.FreeGpus:
    loop, owner = explainer.loop, reserved.owner
    if reserved.purpose is Purpose.CALENDAR:
        epoch_s = loop.machine.calendar.epoch_s
        tenant = explainer.caller.tenant(owner.tenant)
        purpose = wording.tenant(tenant) if tenant else "maintenance"
        booking = f"Reservation {owner.name}" if tenant == owner.tenant else "a Reservation"
        start = f" from {timestamp(round(epoch_s + reserved.needed_at))}" if reserved.needed_at > loop.clock() else ""
        until = timestamp(round(epoch_s + reserved.until))
        text = f"reserved for {purpose} by {booking}{start} until {until}"
    else:
        forecast = loop.expected.get(owner.name)
        ends = (forecast.median if forecast else reserved.needed_at, reserved.until)
        left_s = min((end - loop.clock() for end in ends if end > loop.clock()), default=math.inf)
        until = timestamp(explainer.clock().timestamp() + left_s) if left_s < math.inf else ""
        text = OF_RESERVATIONS[reserved.purpose].format(owner=_name(explainer, owner.name))
        text += f", until about {until}" if until else "; its start time is not known yet"
    gpus = int(part.gpus.sum())
    return answer_types.FreeGpus(cause=part.why.value, gpus=gpus, text=text, nodes=_nodes(loop, part), until=until)


def _name(explainer: explain_gangs.Explain, key: str) -> str:
    return explainer.workload_name(key) or wording.gang(explainer.caller.gang(key))


def _nodes(loop: loop_views.LoopView, part: IdleGpuGroup) -> list[str]:
    nodes = loop.machine.snapshot.topology.nodes
    return [nodes[row].name for row in np.flatnonzero(part.gpus).tolist()]
