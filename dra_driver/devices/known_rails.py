"""Decides the networks of a node's NICs so that a lost link or a lost GPU does not change them. It is pure.

A rail that has lost its link or its speed is still cabled to the GPUs' network. Without that memory, a failed switch
would make the front-end ports the fastest, and pods would get them as rails.
"""

from collections.abc import Mapping
from dataclasses import replace

from dra_driver.devices import known_devices
from dra_driver.probe import probes
from scheduler.core.model import devices, names, nic_networks, nodes


def with_networks(
    known: known_devices.KnownNode, facts: Mapping[str, probes.NicFacts], patterns: tuple[str, ...] | None
) -> known_devices.KnownNode:
    """Return the node with the network of each NIC.

    `patterns` are the administrator's names for the rails. With None, the last known ones apply.
    """
    known = known if patterns is None else replace(known, rail_patterns=patterns)
    machine, patterns = known.machine, known.rail_patterns
    if machine is None or not (patterns or machine.has_nic_port_state):
        return known
    top_gbps, at_best = {}, []
    for nic in machine.nics:
        speeds = [known.top_gbps[nic.pci_bus_id]] if nic.pci_bus_id in known.top_gbps else []
        if speeds := speeds if nic.link_down else [*speeds, nic.gbps]:
            top_gbps[nic.pci_bus_id] = max(speeds)
        at_best.append(replace(nic, gbps=max(speeds), link_down=False) if speeds else nic)
    named = nic_networks.find_named(patterns, _names_by_index(machine, facts))
    assigned = nic_networks.assign_networks(machine.gpus, at_best, named)
    nics = tuple(replace(nic, network=own.network) for nic, own in zip(machine.nics, assigned, strict=True))
    return replace(known, machine=replace(machine, nics=nics), top_gbps=top_gbps)


def describe_unmatched(
    machine: nodes.NodeTopology, facts: Mapping[str, probes.NicFacts], patterns: tuple[str, ...] | None
) -> str:
    """Return a warning if any of the administrator's names for the rails matches no NIC, and otherwise ""."""
    known = [name for own in _names_by_index(machine, facts).values() for name in own]
    if not (patterns and machine.nics and (unmatched := nic_networks.find_unmatched(patterns, known))):
        return ""
    rails = ", ".join(nic.name for nic in machine.nics if nic.network == devices.RAIL_NETWORK) or "none"
    return f"No NIC matches {', '.join(unmatched)} in the annotation {names.RAILS}; the rails are now: {rails}"


def _names_by_index(machine: nodes.NodeTopology, facts: Mapping[str, probes.NicFacts]) -> dict[int, tuple[str, ...]]:
    return {
        nic.index: (nic.name, nic.pci_bus_id, *(facts[nic.name].interfaces if nic.name in facts else ()))
        for nic in machine.nics
    }
