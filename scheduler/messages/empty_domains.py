"""Domains that a topology spread counts although its pods can't run there: they keep the pods out of all others."""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping

import numpy as np
from numpy.typing import NDArray

from scheduler.cluster import world
from scheduler.gang import decision_machine
from scheduler.gang.constraints import domain_counts
from scheduler.model import gangs, levels, node_admission, reasons, topology_spread
from scheduler.placement.feasibility import node_capacity, short_resources
from scheduler.snapshot import admissions, topologies

NAMED = 3
"""Domains that are named."""

LOOKED_AT = 16
"""Nodes of such domains of which it is said what keeps pods off them."""

STARTING = (
    "node.kubernetes.io/not-ready",
    "node.cloudprovider.kubernetes.io/uninitialized",
    "karpenter.sh/unregistered",
    "startup-taint.cluster-autoscaler.kubernetes.io/",
)
"""So begin the taints of a node that starts. A spread that left it out would put volumes into the other domains for good."""


def text(
    known: world.World,
    machine: decision_machine.Machine,
    gang: gangs.Gang,
    refusal: reasons.Rejection,
    waiting: Container[str] = (),
) -> str:
    """Name the emptiest domains of a spread that holds a gang back, if its pods have no room there; "" else.

    Where some pods run, `waiting` names the roles of the others.
    """
    fleet = machine.snapshot.topology
    pinned = pinned_text(machine, gang)
    few = _too_few(known, machine, gang) if pinned or refusal.reason is reasons.Reason.SPREAD else ""
    if few or pinned:
        return few or pinned
    if roles := tuple(gangs.Role(role.name, role.count, role.request) for role in gang.roles if role.name in waiting):
        gang = gangs.Gang(gang.name, roles, balances=gang.balances, label_rules=gang.label_rules)
    for rule in gang.balances:
        if rule.soft or not rule.skew or fleet.tree.level_index(rule.level) is None:
            continue
        above = fleet.tree.ancestor[fleet.tree.levels.index(rule.level)]
        own = Counter(int(above[fleet.row[node]]) for node in _own_nodes(known, machine, gang, rule))
        counts = domain_counts.counter(gang, rule, machine.held, fleet).plus(own).pods
        skewed = topology_spread.SpreadCounter(counts, rule.skew)  # the emptiest domains don't set the other limits
        if refusal.reason is not reasons.Reason.SPREAD and not may_use(fleet, gang, skewed.full()):
            continue
        least = skewed.minimum
        said = []
        for vertex in (vertex for vertex, pods in counts.items() if pods == least):
            causes = [next(_causes(known, machine, gang, row), "") for row in np.flatnonzero(above == vertex).tolist()]
            said += [f"{fleet.tree.names[vertex]} ({causes[0]})"] if all(causes) else []
            if len(said) == NAMED:
                break
        if said:
            remedy = (
                "leave such nodes out with a nodeSelector and nodeAffinityPolicy: Honor, or nodeTaintsPolicy: Honor"
            )
            if all(any(f"has taint {taint}" in each for taint in STARTING) for each in said):
                remedy = "wait until these nodes are ready"
            return f"; its topology spread also counts {', '.join(said)}, where its pods can't run: {remedy}"
        if refusal.reason is reasons.Reason.SPREAD and (full := _full(machine, gang, counts, least)):
            names = ", ".join(fleet.tree.names[vertex] for vertex in full)
            rows = np.flatnonzero(np.isin(above, full))[:LOOKED_AT].tolist()
            whys = list(dict.fromkeys(why for row in rows for why in _obstacles(machine, gang, row)))
            why = f" ({'; '.join(whys[:NAMED])})" if whys else ""
            return f"; its topology spread also counts {names}, where no pod of it has room now{why}"
    return _of_label(machine, gang, refusal)


def _too_few(known: world.World, machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Say that a spread has fewer domains than its `minDomains`; "" if it has not."""
    fleet, members = machine.snapshot.topology, known.gangs.members(gang.name)
    # A pinned pod has a spread over nodes only as a limit for each node.
    of_nodes = {rule.group: rule.wanted for pod in members for rule in pod.loose_rules if rule.level == levels.HOSTNAME}
    for rule in (rule for rule in gang.balances if rule.skew and not rule.soft):
        wanted = of_nodes.get(rule.group, 0) if rule.most else rule.wanted
        if wanted and fleet.tree.level_index(rule.level) is not None:
            there = len(domain_counts.counter(gang, rule, machine.held, fleet).pods)
            if there < wanted:
                has = f"it may use {reasons.counted(there, rule.level)}"
                return (
                    f"; its topology spread has minDomains {wanted}, and {has}: each takes only {rule.skew} of its like"
                )
    return ""


def _of_label(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Name the values without room where a gang is refused for its spread over a label that is no level; "" else."""
    for rule in (rule for rule in gang.label_rules if rule.kind == "even" and str(rule) in refusal.detail):
        column = admissions.compared(machine.snapshot.topology, rule.label)
        roomy = {column.values[code] for code in column.code[_fitting(machine, gang) > 0].tolist()}
        if full := [value for value, _ in sorted(rule.there, key=lambda each: each[1]) if value not in roomy]:
            return f"; no pod of it has room now where {rule.label} is {reasons.first(full, NAMED)}"
    return ""


def _own_nodes(
    known: world.World, machine: decision_machine.Machine, gang: gangs.Gang, rule: gangs.Balance
) -> list[str]:
    """Return the node of each pod of a gang that runs, if a rule counts them all."""
    members = known.gangs.members(gang.name) if gang.name in machine.held and not rule.for_roles else ()
    running = (pod for pod in members if pod.claims and not (pod.gone or pod.deleting))
    return [pod.node for pod in running if pod.node in machine.snapshot.topology.row]


def may_use(fleet: topologies.Topology, gang: gangs.Gang, domains: Iterable[int]) -> bool:
    """Return whether the selectors, volumes and tolerations of a gang let a pod of it into one of some domains."""
    usable = fleet.tree.sums(admissions.of_any_pod(fleet, gang).lasting.astype(np.int64))
    return any(usable[vertex] for vertex in domains)


def pinned_text(machine: decision_machine.Machine, gang: gangs.Gang) -> str:
    """Name the limit for each node that a pin adds to a spread with `minDomains`, if it leaves a gang too little; "" else."""
    for rule in (rule for rule in gang.balances if rule.skew and rule.most):
        counts = domain_counts.counter(gang, rule, machine.held, machine.snapshot.topology).pods
        needed = 1 if rule.for_roles else gang.minimum
        if counts and sum(max(0, rule.most - pods) for pods in counts.values()) < needed:
            return (
                f"; it is pinned to its nodes, so with minDomains kube-scheduler lets one node take only {rule.most} "
                "of its like: drop minDomains, or write nodeAffinityPolicy: Ignore if its pods may use all domains"
            )
    return ""


def _full(machine: decision_machine.Machine, gang: gangs.Gang, counts: Mapping[int, int], least: int) -> list[int]:
    """Return the first of the emptiest domains that have room for no pod of a gang."""
    held = machine.snapshot.topology.tree.sums(_fitting(machine, gang))
    return [vertex for vertex, pods in counts.items() if pods == least and not held[vertex]][:NAMED]


def _fitting(machine: decision_machine.Machine, gang: gangs.Gang) -> NDArray[np.int64]:
    """Return by node how many pods of each role and alternative would fit, summed."""
    room = machine.open_to(gang)
    asked = (each for role in gang.roles for each in (role.request, *role.request.alternatives))
    return np.asarray(
        sum(node_capacity.pods_that_fit(room, machine.scoring.demand(each)).astype(np.int64) for each in asked)
    )


def _obstacles(machine: decision_machine.Machine, gang: gangs.Gang, row: int) -> Iterator[str]:
    """Yield what keeps the pods of a gang off a node now: their rules, or else what it lacks."""
    fleet, room = machine.snapshot.topology, machine.open_to(gang)
    node = fleet.nodes[row]
    labels = dict(node.labels)

    def unmet(several: Iterable[node_admission.Requirement]) -> list[str]:
        failing = (each for each in several if not each.holds(node.name if each.field else labels.get(each.key)))
        return [each.passing or f"it needs {each}" for each in failing]

    for request in (role.request for role in gang.roles):
        terms = [unmet(term) for term in request.nodes.terms]
        rules = unmet(request.nodes.selector) + (terms[0] if terms and all(terms) else [])
        yield from rules
        pod = machine.scoring.demand(request)
        if not rules and room.up[row] and pod.eligible[row]:
            lacking = (limit.unit for limit in node_capacity.limits(room, pod) if not limit.pods[row])
            yield from (f"for lack of {short_resources.called(unit)}" for unit in lacking)


def _causes(known: world.World, machine: decision_machine.Machine, gang: gangs.Gang, row: int) -> Iterator[str]:
    """Yield why no pod of a gang can run on a node."""
    fleet, asked = machine.snapshot.topology, [role.request for role in gang.roles]
    node = known.live.node(fleet.nodes[row].name)
    for taint in node.taints if node is not None else ():
        if not any(request.nodes.tolerates((taint.plain,)) for request in asked):
            yield f"has taint {node_admission.spelled(taint.plain)}"
    if not fleet.gpus[row] and all(request.gpus for request in asked):
        yield "has no GPUs"
