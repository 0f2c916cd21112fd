"""Turns the nodes planned for pods without devices (companions) into the weakest requirements that keep the plan valid.

A pod's affinity is immutable once it is ungated. So a companion gets no pin: its scheduler may still choose by the pod's
preferences, and take another node if the planned one has filled.
"""

from collections import Counter
from collections.abc import Iterator

from scheduler.core.gang.constraints import companion_nodes
from scheduler.core.model import gangs, levels
from scheduler.core.model.causes import Source
from scheduler.core.model.node_constraints import Requirement
from scheduler.core.snapshot import snapshots
from scheduler.inputs.node_rules import framework

MOST_EXCLUDED = 256
"""A companion that must avoid more nodes than this is pinned instead. Each node adds a term to its spec."""


def of(
    left: snapshots.Snapshot, companions: gangs.Companions, every: companion_nodes.Pods, index: int
) -> tuple[Requirement, ...]:
    """Return the requirements for pod `index` of `every` pod of a gang. `left` is what the pods with devices leave."""
    (role, node), others = every[index], (*every[:index], *every[index + 1 :])
    wanted, excluded = {}, {levels.HOSTNAME: set(_crowded(left, companions, every, node))}
    for tie in companions.ties:
        tied = {tie.role, *tie.others}
        if tie.kind == "apart" and tie.role == role:
            excluded.setdefault(tie.label, set()).update(
                companion_nodes.count_pods_by_label_value(left, tie.label, others, tie.others)
            )
        elif tie.kind != "apart" and role in tied and any(other in tied for other, _ in others):
            wanted[tie.label] = set(
                companion_nodes.count_pods_by_label_value(left, tie.label, (every[index],), (role,))
            )
    if levels.HOSTNAME in wanted or len(excluded[levels.HOSTNAME]) > MOST_EXCLUDED:
        wanted, excluded = {levels.HOSTNAME: {left.topology.nodes[node].name}}, {}
    return tuple(
        framework.on_label(label, operator, sorted(values), "", Source.NONE)
        for operator, by_label in (("In", wanted), ("NotIn", excluded))
        for label, values in sorted(by_label.items())
        if values
    )


def _crowded(
    left: snapshots.Snapshot, companions: gangs.Companions, every: companion_nodes.Pods, own: int
) -> Iterator[str]:
    """Yield the other nodes of the plan on which a member might no longer fit if further companions went there."""
    needs = {role.name: companion_nodes.requested_resource_amounts(role.request) for role in companions.roles}
    total = sum((needs[role] for role, _ in every if role in needs), Counter[str]())
    for resource, amount in total.items():
        free = companion_nodes.free_amount_per_node(left, resource)
        yield from (left.topology.nodes[node].name for _, node in every if node != own and free[node] < amount)
