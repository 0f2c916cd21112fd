"""Gives each segment of a role one value of a node label that is not a topology level.

The pods of a role are equal, so it is enough to choose how many go to each node, and to order them by value afterwards.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model import gangs
from scheduler.core.placement import placements
from scheduler.core.snapshot import node_masks, topologies


def label_values_of_misplaced_pods(
    fleet: topologies.Topology, rule: gangs.LabelRule, nodes: Sequence[int]
) -> list[str]:
    """Return the node label value of each pod that has a different value than its segment.

    A segment is a group of consecutive pods that must share one value. `nodes` has each pod's node, in rank order.
    """
    values = _label_values_of_nodes(fleet, rule, nodes)
    wanted = rule.values or values[:: rule.size]
    return [value for index, value in enumerate(values) if value != wanted[index // rule.size]]


def order_pods_by_label_value(
    fleet: topologies.Topology, gang: gangs.Gang, placement: placements.Placement
) -> placements.Placement:
    """Reorder the pods of each role whose segments must share a node label value, so that equal values are adjacent."""
    for rule in (rule for rule in gang.label_rules if rule.kind == "segments"):
        order = list(range(len(placement.grants)))
        ranks = [rank for rank, role, _ in gang.pods_in_rank_order() if role.name in rule.roles and not role.places]
        ranks = [rank for rank in ranks if rank < len(order)]
        values = _label_values_of_nodes(fleet, rule, [placement.grants[rank].node for rank in ranks])
        position = {value: index for index, value in enumerate(dict.fromkeys((*rule.values, *values)))}
        by_value = sorted(zip(map(position.__getitem__, values), ranks, strict=True))
        for rank, (_, former) in zip(ranks, by_value, strict=True):
            order[rank] = former
        choices = tuple(placement.choices[rank] for rank in order) if placement.choices else ()
        placement = replace(placement, grants=tuple(placement.grants[rank] for rank in order), choices=choices)
    return placement


def pod_counts_keeping_segments_whole(
    fleet: topologies.Topology,
    rule: gangs.LabelRule,
    chosen_nodes: Sequence[int],
    max_pods_by_node: NDArray[np.integer],
    max_pods_by_value: Mapping[str, int],
) -> Iterator[Counter[int]]:
    """Yield pod counts by node in which each segment (group of consecutive pods) gets one value of a node label.

    The first result uses the values with the least capacity. The second prefers the values of `chosen_nodes`, which the
    engine gave to the role's pods. `max_pods_by_node` is what each node can take, and `max_pods_by_value` what each
    value is allowed.
    """
    column = node_masks.topology_key_values_by_node(fleet, rule.label)
    rows = {
        value: np.flatnonzero((column.code == code) & (max_pods_by_node > 0))
        for code, value in enumerate(column.values)
    }
    free = {value: int(max_pods_by_node[own].sum()) for value, own in rows.items() if value is not None}
    slots = Counter({value: min(pods, max_pods_by_value.get(value, pods)) // rule.size for value, pods in free.items()})
    slots = slots & Counter(rule.values) if rule.values else +slots
    needed, liked, on_node = (
        len(chosen_nodes) // rule.size,
        Counter(_label_values_of_nodes(fleet, rule, chosen_nodes)),
        Counter(chosen_nodes),
    )
    if slots.total() < needed:
        return
    tightest = sorted(slots.elements(), key=lambda value: (free[value], -liked[value], value))
    for values in (tightest, sorted(tightest, key=lambda value: -liked[value])):
        pods = Counter[int]()
        for value, segments in Counter(values[:needed]).items():
            own, count = rows[value].tolist(), segments * rule.size
            places = [row for row in own for _ in range(on_node[row])]
            places += [row for row in own for _ in range(min(count, int(max_pods_by_node[row]) - on_node[row]))]
            pods.update(places[:count])
        yield pods


def narrow_rule_to_missing_pods(
    fleet: topologies.Topology,
    rule: gangs.LabelRule,
    segment_index: int,
    missing_count: int,
    running_pod_nodes: Sequence[int],
) -> gangs.LabelRule:
    """Return a copy of a label rule that applies only to the missing pods of one segment.

    A segment is a group of consecutive pods that must share one value of a node label. Its other pods run on
    `running_pod_nodes`, whose value the missing pods must get too.
    """
    values = (
        tuple(_label_values_of_nodes(fleet, rule, running_pod_nodes[:1]))
        or rule.values[segment_index : segment_index + 1]
    )
    return replace(rule, size=missing_count, values=values)


def _label_values_of_nodes(fleet: topologies.Topology, rule: gangs.LabelRule, nodes: Sequence[int]) -> list[str]:
    column = node_masks.topology_key_values_by_node(fleet, rule.label)
    return [column.values[column.code[node]] or "" for node in nodes]
