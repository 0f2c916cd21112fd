"""Why nodes do not suit a pod whatever is free on them: their devices, their labels, their taints."""

from collections import Counter
from dataclasses import replace

import numpy as np

from scheduler.model import gangs, node_admission, reasons, requests
from scheduler.placement.feasibility import blocks
from scheduler.snapshot import admissions, demands, topologies, trees

NAMED = 3
"""Taints that are named, the most frequent first."""


def refused(fleet: topologies.Topology, pod: demands.Demand, level: str, need: int) -> blocks.Block:
    """Return what keeps a pod off every node of the fleet: the first of devices, labels and taints that leaves none."""
    suits = _suits(fleet, pod)
    if not suits.any():
        return blocks.Block(reasons.Reason.NO_SUCH_DEVICE, level, missing=need * pod.gpus, resource=_device(pod))
    admitted = pod.admitted or admissions.admitted(fleet, pod.request.nodes)
    such = " with such devices" if pod.gpus else ""
    chosen = suits & admitted.selected
    if not chosen.any():
        none = f"the only node{such} does not have" if suits.sum() == 1 else f"none of {suits.sum()} nodes{such} has"
        detail = f"{none} {pod.request.nodes}"
        return blocks.Block(reasons.Reason.NO_SUCH_NODE, level, missing=need, detail=detail)
    if not (chosen & admitted.tolerated).any() or admitted.open is None:
        every = f"the only node{such} has" if chosen.sum() == 1 else f"all {chosen.sum()} nodes{such} have"
        detail = f"{every} taints that it does not tolerate: {_taints(fleet, pod, chosen)}"
        return blocks.Block(reasons.Reason.TAINTS, level, missing=need, detail=detail)
    able = chosen & admitted.tolerated
    is_single = able.sum() == 1
    every, have, suit, are = (
        ("the only node", "has", "suits", "is") if is_single else (f"all {able.sum()} nodes", "have", "suit", "are")
    )
    which = f"{have} {pod.request.nodes}" if int(chosen.sum()) < int(suits.sum()) else suit
    which += " and whose taints it tolerates" if int(able.sum()) < int(chosen.sum()) else ""
    detail = f"{every}{such} that {which} {are} closed to it: {_closed(fleet, pod, able)}"
    return blocks.Block(reasons.Reason.CLOSED, level, missing=need, detail=detail)


def left_out(fleet: topologies.Topology, pod: demands.Demand) -> str:
    """Say how many nodes a pod's selector leaves, and which taints keep it off some of them; "" if all take it."""
    if pod.admitted is None:
        return ""
    suits = _suits(fleet, pod)
    chosen = suits & pod.admitted.selected
    tainted = chosen & ~pod.admitted.tolerated
    words = []
    if int(chosen.sum()) < int(suits.sum()):
        bare = _without_devices(fleet, pod.admitted.selected & ~suits) if pod.gpus else ""
        what = "nodes with such devices" if bare else "nodes"
        words += [f"{int(chosen.sum())} of {int(suits.sum())} {what} have {pod.request.nodes}", bare]
    if tainted.any():
        words.append(f"taints keep it off {int(tainted.sum())}: {_taints(fleet, pod, tainted)}")
    able = chosen & pod.admitted.tolerated
    if pod.admitted.open is not None and not pod.admitted.open[able].all():
        words.append(f"closed to it: {_closed(fleet, pod, able)}")
    return blocks.join(*words)


def _without_devices(fleet: topologies.Topology, nodes: admissions.Mask) -> str:
    """Name the nodes that a pod selects in vain, such as a new one whose driver does not run yet; "" for none."""
    rows = np.flatnonzero(nodes)
    names = reasons.first([fleet.nodes[row].name for row in rows[: NAMED + 1]], NAMED)
    count = reasons.counted(len(rows), "more node that it selects publishes", "more nodes that it selects publish")
    return f"{count} no such devices: {names}" if names else ""


def _closed(fleet: topologies.Topology, pod: demands.Demand, able: admissions.Mask) -> str:
    """Name the domains of some nodes that are closed to a pod, and say why others are."""
    vertices, first, last = trees.vertices(fleet.tree), fleet.tree.first_node, fleet.tree.last_node
    there = ((name, vertices[name]) for name in pod.request.nodes.closed if name in vertices)
    passing = [each for each in pod.request.nodes.selector if each.passing]
    explained = {name for each in passing if each.field and each.operator == "NotIn" for name in each.values}
    names = [name for name, vertex in there if able[first[vertex] : last[vertex]].any() and name not in explained]
    rules = (_with_nodes(fleet, each, able) for each in passing)
    domains = blocks.join(*names[:NAMED], f"and {len(names) - NAMED} more" if len(names) > NAMED else "")
    return "; others by ".join(filter(None, (domains, blocks.join(*dict.fromkeys(rules)))))


def _with_nodes(fleet: topologies.Topology, rule: node_admission.Requirement, able: admissions.Mask) -> str:
    """Say why a rule closes nodes, and which of some it names."""
    named = rule.values if rule.field and rule.operator == "NotIn" else ()
    nodes = reasons.first([name for name in named if name in fleet.row and able[fleet.row[name]]], NAMED)
    if rule.passing.startswith(node_admission.SPREAD_OVER) and not rule.field:
        return f"{rule.passing}, and {reasons.first(rule.values, NAMED)} can take no more of its like"
    return f"{rule.passing} [{nodes}]" if nodes else rule.passing


def crowded(tree: trees.CompiledTree, gang: gangs.Gang, pod: demands.Demand) -> str:
    """Say by which rules other pods can have closed domains to a pod of a gang; "" for none."""
    vertices = trees.vertices(tree)
    levels = {int(tree.level[vertices[name]]) for name in pod.request.nodes.closed if name in vertices}
    rules = [rule for rule in gang.balances if not rule.soft and tree.level_index(rule.level) in levels]
    return blocks.join(*dict.fromkeys(map(_in_words, rules)))


def _in_words(rule: gangs.Balance) -> str:
    if rule.group.startswith(gangs.DISKS):
        return f"they lack {rule.group}"
    if rule.skew and not rule.most:  # with both it is the limit that a pin adds to a spread, maybe over another level
        return node_admission.SPREAD_OVER + rule.level
    return f"one {rule.level} takes {rule.most} of its like"


def _suits(fleet: topologies.Topology, pod: demands.Demand) -> admissions.Mask:
    """Return the nodes whose devices suit a pod."""
    anywhere = demands.compile_demand(fleet, replace(pod.request, nodes=node_admission.EVERYWHERE))
    return np.asarray(anywhere.eligible > 0)


def _taints(fleet: topologies.Topology, pod: demands.Demand, nodes: admissions.Mask) -> str:
    """Name the taints that a pod does not tolerate, with the nodes that have them."""
    wanted = pod.request.nodes
    barring = (
        taint for row in np.flatnonzero(nodes) for taint in fleet.nodes[row].taints if not wanted.tolerates([taint])
    )
    counts = sorted(Counter(barring).items(), key=lambda entry: (-entry[1], entry[0]))
    named = [
        f"{node_admission.spelled(taint)} ({count} node{'' if count == 1 else 's'})" for taint, count in counts[:NAMED]
    ]
    return blocks.join(*named, f"and {len(counts) - NAMED} more" if len(counts) > NAMED else "")


def _device(pod: demands.Demand) -> str:
    """Name the devices that a pod asks for."""
    kind = f"{pod.request.mig} partitions" if pod.kind is requests.RequestKind.MIG else "GPUs"
    return f"{kind} of {' or '.join(pod.request.gpu_models)}" if pod.request.gpu_models else kind
