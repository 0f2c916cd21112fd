"""Finds the unschedulable nodes and GPUs that a gang selects, and whether it waits because of them."""

import re
from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.views.capacity import starting_nodes
from scheduler.controller.messages import gang_messages, health_messages, unavailable_nodes, waits, wording
from scheduler.core.gang import state_views
from scheduler.core.gang.diagnosis import probes
from scheduler.core.gang.queries import placing
from scheduler.core.model import causes, gangs, node_constraints, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.placement.feasibility import node_capacity
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import fleet
from scheduler.inputs.cluster.fleet import Exclusion

NAMED = 2
"""The maximum number of nodes listed in a message."""

PLAIN = re.compile(r"[\w./:=-]+")
"""Matches the entries of an annotation that are safe to paste into a shell."""

TRIED = 3
"""The maximum number of reasons whose nodes are tried separately. Each costs a search."""

REMEDIES = {
    Exclusion.DELETED: "add a node",
    Exclusion.NOT_READY: "repair or replace the node",
    Exclusion.CORDONED: "run kubectl uncordon {node}",
    Exclusion.TAINTED: "add a toleration, or remove the taint",
    Exclusion.NO_DEVICES: "check the GPU driver there",
    Exclusion.UNHEALTHY: "repair it, or run {overrule}",
    Exclusion.RETURNING: "wait until the grace period of those pods is over",
}


STARTING = "new nodes take a few minutes to start, so no action is needed"


def are_starting(wait: waits.Wait, nodes: Iterable[str]) -> bool:
    """Return whether an autoscaler has only just added all of some nodes."""
    since_s, live = wait.epoch_s + wait.machine.now - patience.NODE_S, wait.cache.live
    is_new = (starting_nodes.is_new(live.node(name), since_s) for name in nodes)
    return bool(wait.cache.admission.autoscaler) and all(is_new)


def state(nodes: Sequence[str], why: str, kind: Exclusion, only: str = "") -> str:
    """Format why nodes are unschedulable. `only` is a selector that no other node matches."""
    several = len(nodes) > 1
    which = f"{'each of the nodes' if several else 'node'} {reasons.summarize_names(nodes, NAMED)}"
    which += f", the only {'ones' if several else 'one'} with {only}," if only else ""
    return f"{which} is excluded ({why})" if kind is Exclusion.NO_DEVICES else f"{which} {why}"


def remedy(nodes: Sequence[str], kind: Exclusion, machine: state_views.StateView, live: fleet.Fleet) -> str:
    """Format what makes nodes with the same reason schedulable again."""
    node = "NODE" if len(nodes) > NAMED else " ".join(nodes)
    if kind is not Exclusion.UNHEALTHY:
        return REMEDIES[kind].format(node=node)
    # The command overwrites the annotation, so it has to repeat what is overruled already.
    ignored = sorted({signal for each in map(live.node, nodes) if each for signal in each.ignored_signals})
    overrule = ",".join(
        [health_messages.overrule(node, machine.faults.signals.get(nodes[0], ())), *filter(PLAIN.fullmatch, ignored)]
    )
    return REMEDIES[kind].format(overrule=overrule)


def describe(nodes: Sequence[str], why: str, kind: Exclusion, cure: str, only: str = "") -> str:
    return f"{state(nodes, why, kind, only)}; {cure}"


def _gpus(count: int, nodes: Sequence[str], why: str) -> str:
    which = f"{reasons.format_count(count, 'GPU')} of {reasons.summarize_names(nodes, NAMED)} {'is' if count == 1 else 'are'}"
    return f"{which} unschedulable ({why}); have an administrator restore {'it' if count == 1 else 'them'}"


wording.define(
    NodesUnschedulable=describe,
    OtherNodesUnschedulable=describe,
    NodesUnread=describe,
    FitsOnUnschedulable=describe,
    GPUsUnschedulable=_gpus,
    FitsOnUnschedulableGPUs=_gpus,
    OtherGPUsUnschedulable=_gpus,
    IgnoredNodes="{nodes}",
)


def of_waiting(wait: waits.Wait) -> Iterator[Cause]:
    """Yield a cause for each reason that makes nodes or GPUs unschedulable which a waiting gang selects."""
    compiled, gang = wait.compiled, wait.gang
    if wait.refusal.reason in unavailable_nodes.NOT_FOR_CAPACITY:
        return
    if gang is not None and (compiled.closed or compiled.closed_gpus_at):
        row = compiled.topology.row
        masks = [
            node_masks.find_eligible_nodes(compiled.topology, each).selected
            for each in node_masks.node_constraints_of_gang(gang)
        ]
        yield from _of_nodes(wait, gang, selected_by(gang, compiled))
        yield from _of_gpus(wait, (at for at in compiled.closed_gpus_at if any(mask[row[at[0]]] for mask in masks)))
    yield from _ignored(compiled)


def selected_by(gang: gangs.Gang, compiled: fleet.Compiled) -> list[str]:
    """Return the nodes with GPUs that a gang selects, but that are unschedulable for it."""
    topology, row = compiled.topology, compiled.topology.row
    selected = {
        each: node_masks.find_eligible_nodes(topology, each).selected
        for each in node_masks.node_constraints_of_gang(gang)
    }
    return [
        node
        for node in compiled.closed
        if node in row and topology.gpus[row[node]]
        if any(mask[row[node]] and compiled.closes(node, each) for each, mask in selected.items())
    ]


def of_rejected(wait: waits.Wait) -> Iterator[Cause]:
    """Yield causes for the nodes whose devices Muster cannot read, and which might hold a rejected gang."""
    compiled = wait.compiled
    if wait.refusal.reason is not reasons.Reason.QUOTA:
        for why, nodes in by_reason(each for each in compiled.closed.items() if each[0] in compiled.flawed):
            yield Cause.from_facts(
                "NodesUnread",
                nodes=nodes,
                why=why,
                kind=Exclusion.NO_DEVICES,
                cure=REMEDIES[Exclusion.NO_DEVICES],
                only="",
            )
        yield from _ignored(compiled)


def by_reason(found: Iterable[tuple[str, str]]) -> list[tuple[str, tuple[str, ...]]]:
    """Group pairs of a node and a reason by the reason, the most frequent first."""
    groups: dict[str, list[str]] = {}
    for node, why in sorted(found):
        groups.setdefault(why, []).append(node)
    return sorted(((why, tuple(nodes)) for why, nodes in groups.items()), key=lambda each: -len(each[1]))


def _ignored(compiled: fleet.Compiled) -> Iterator[Cause]:
    if compiled.rejected:
        yield Cause.from_facts("IgnoredNodes", nodes=wording.clause(gang_messages.left_out(compiled)))


def _of_nodes(wait: waits.Wait, gang: gangs.Gang, closed: Sequence[str]) -> Iterator[Cause]:
    live, needed = wait.cache.live, set(_needed(wait, gang, _usable(wait, gang, closed)))
    for why, nodes in by_reason((node, wait.compiled.closed[node]) for node in closed):
        kind = live.exclusion(nodes[0])
        own = tuple(node for node in nodes if node in needed)
        cure = remedy(own or nodes, kind, wait.machine, live)
        if kind in (Exclusion.NOT_READY, Exclusion.NO_DEVICES) and are_starting(wait, own or nodes):
            cure = STARTING
        if kind is Exclusion.CORDONED and all(map(_has_only_wildcard, node_masks.node_constraints_of_gang(gang))):
            cure += f", or tolerate {node_constraints.CORDON} by its key"
        if not own:
            yield Cause.from_facts("OtherNodesUnschedulable", nodes=nodes, why=why, kind=kind, cure=cure, only="")
        elif wait.refusal.reason in reasons.SHORTAGES:  # The end of other gangs would help too.
            yield Cause.from_facts("FitsOnUnschedulable", nodes=own, why=why, kind=kind, cure=cure, only="")
        else:
            yield Cause.from_facts(
                "NodesUnschedulable", nodes=own, why=why, kind=kind, cure=cure, only=_only(wait.refusal, own)
            )


def _has_only_wildcard(pod: node_constraints.NodeConstraints) -> bool:
    return pod.explicitly_tolerated_taint_keys() & {"", node_constraints.CORDON} == {""}


def _needed(wait: waits.Wait, gang: gangs.Gang, usable: Sequence[str]) -> Sequence[str]:
    """Return the unschedulable nodes that the gang waits for.

    Nodes are usually tainted or deleted on purpose, so those count only if the gang has nowhere else to go.
    """
    refusal, on_purpose = wait.refusal, (Exclusion.TAINTED, Exclusion.DELETED)
    down = [node for node in usable if refusal.confined or wait.cache.live.exclusion(node) not in on_purpose]
    snapshot = wait.machine.snapshot
    with_free = [node for node in down if snapshot.gpu_free[snapshot.topology.row[node]].any()]
    groups = [nodes for _, nodes in by_reason((node, wait.compiled.closed[node]) for node in with_free)]
    # One remedy that suffices is better than the first of several.
    for nodes in (*groups[:TRIED], tuple(with_free)) if len(groups) > 1 else groups:
        if _fits_with(wait, gang, nodes):
            return nodes
    # With the reason `TAINTS`, the rejection itself names the taints to tolerate.
    too_few = causes.TOO_FEW_NODES in refusal.causes and refusal.reason is not reasons.Reason.TAINTS
    return (down or usable) if too_few else ()


def _of_gpus(wait: waits.Wait, closed: Iterable[tuple[str, str]]) -> Iterator[Cause]:
    for why, each in by_reason(closed):
        nodes = tuple(dict.fromkeys(each))
        if causes.TOO_FEW_NODES in wait.refusal.causes:
            yield Cause.from_facts("GPUsUnschedulable", count=len(each), nodes=nodes, why=why)
        elif wait.refusal.resource == "GPUs" and not wait.refusal.level and 0 < wait.refusal.missing <= len(each):
            yield Cause.from_facts("FitsOnUnschedulableGPUs", count=len(each), nodes=nodes, why=why)
        else:
            yield Cause.from_facts("OtherGPUsUnschedulable", count=len(each), nodes=nodes, why=why)


def _only(refusal: reasons.Rejection, nodes: Sequence[str]) -> str:
    """Return the gang's node selector if it matches just these nodes, else ""."""
    selector: node_constraints.NodeConstraints | None = refusal.message_argument_of_cause("Selected", "nodes")
    return str(selector) if refusal.message_argument_of_cause("Selected", "count") == len(nodes) else ""


def _usable(wait: waits.Wait, gang: gangs.Gang, nodes: Sequence[str]) -> list[str]:
    """Return the nodes that could hold a pod of the gang if they were schedulable and empty."""
    if not nodes:
        return []
    probe = probes.PlacementProbe(wait.machine, gang)
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    pods = probe.pod_capacity_of_empty_nodes(
        *(each.map_node_constraints(lambda own: own.permanent_constraints) for each in asked)
    )
    return [node for node in nodes if node in probe.fleet.row and pods[probe.fleet.row[node]]]


def _fits_with(wait: waits.Wait, gang: gangs.Gang, nodes: Sequence[str]) -> bool:
    """Return whether a waiting gang, or one more pod of a running gang, would fit if these nodes were schedulable."""
    machine, refusal = wait.machine, wait.refusal
    entry, topology = machine.queue.waiting.get(refusal.gang), machine.scoring.topology
    rows = [topology.row[node] for node in nodes]
    too_few = refusal.resource == "GPUs" and refusal.missing > topology.gpus[rows].sum()
    if entry is not None and too_few and not wait.loans:
        return False
    free = machine.capacity.free_capacity_for(gang, wait.loans).copy()
    for row in rows:
        free.set_schedulable(row, True)
    if entry is not None:
        return placing.has_capacity(machine, free, probes.PlacementProbe(machine, entry.gang, entry).effective_request)
    # The running pods may tie the gang to the domain that its rejection names.
    domain = node_masks.node_rows_of_domain(topology, refusal.nearest) or slice(None)
    within = np.intersect1d(rows, np.arange(len(topology.nodes))[domain])
    demands = (machine.scoring.compile_request(role.request) for role in gang.roles)
    return any(node_capacity.count_fitting_pods_by_node(free, pod)[within].any() for pod in demands)
