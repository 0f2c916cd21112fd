"""Supports pods whose requests each select specific NICs, such as one per rail by subnet.

The engine chooses all of a pod's NICs from one set. Merging the requests into that set is exact if they leave no
choice, because the pod then takes every NIC that any request selects.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.model import node_constraints
from scheduler.inputs.claims import device_catalog, needs


def differ(wanted: Sequence[needs.Need]) -> bool:
    """Return whether a pod's NIC requests select different sets of NICs on some node."""
    return len({tuple(name for name in need.closed if "/" in name) for need in wanted if need.kind == "nic"}) > 1


def joined(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> Sequence[needs.Need]:
    """Rewrite NIC requests that select different NICs so that they all select the union.

    The requests are returned unchanged if they already select the same NICs, or leave a choice on some node.
    """
    if not differ(wanted):
        return wanted
    matches = [(catalog.match(need.wanted), need.count) for need in wanted if need.kind == "nic"]
    closed = []
    for row, machines in enumerate(catalog.machines):
        for node in (machine.topology for machine in machines):
            asked = Counter[frozenset[str]]()
            for match, count in matches:
                asked[match.own.get(node.name, match.devices[row])] += count
            selected = frozenset[str]().union(*asked)
            if any(len(names) < count for names, count in asked.items()) or len(selected) < asked.total():
                closed.append(node.name)
            elif any(len(names) > count for names, count in asked.items()):
                return wanted
            elif others := {nic.device_name for nic in node.nics} - selected:
                closed.append(node_constraints.format_device_exclusion(node.name, others))
    return [replace(need, closed=tuple(sorted(closed))) if need.kind == "nic" else need for need in wanted]
