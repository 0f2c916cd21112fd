"""Finds a node's tainted devices. Taints come from the driver, from DeviceTaintRules or from Muster itself."""

from collections.abc import Callable, Iterator

import structlog

from scheduler.core.model.devices import parent_device_name
from scheduler.core.model.resource_slices import nvidia_reader
from scheduler.inputs.claims import device_catalog
from scheduler.inputs.claims.selectors import cel, cel_device
from scheduler.inputs.cluster import ownership_rules
from scheduler.inputs.cluster.machines import gpu_sources, node_facts, own_taints
from scheduler.inputs.objects import resource_slices, taint_rules
from scheduler.inputs.objects.node_devices import NodeDevices

type Catalog = Callable[[], device_catalog.Catalog]
type Tainted = tuple[str, resource_slices.DeviceTaint]

log = structlog.get_logger()


def of_node(facts: node_facts.NodeFacts, machine: NodeDevices, catalog: Catalog) -> Iterator[Tainted]:
    """Yield (device name, taint) for every taint that makes a device of the node unavailable."""
    name = machine.topology.name
    yield from machine.taints
    yield from ((device, own_taints.RENAMED) for device in _allocated_under_former_names(facts, machine))
    yield from ((device, own_taints.PASSED) for device in _passed_through(facts, machine))
    for owner in _other_owners(facts, machine):
        yield from ((gpu.name, own_taints.OF_OTHER_OWNER[owner]) for gpu in machine.topology.gpus)
    for _, rule in sorted(facts.rules.items()):
        if not (rule.taint and own_taints.bars(rule.taint)):
            continue
        if rule.driver in ("", machine.driver, *machine.nic_drivers.values()) and rule.pool in ("", name):
            named = (
                each
                for each in machine.devices()
                if rule.device in ("", each) and rule.driver in ("", machine.driver_of(each))
            )
            yield from ((device, rule.taint) for device in named if _selects(facts, rule, machine, device, catalog))


def _other_owners(facts: node_facts.NodeFacts, machine: NodeDevices) -> list[ownership_rules.OtherOwner]:
    """Return the competitors (a device plugin, another driver) that also allocate the node's DRA GPUs."""
    if not machine.driver:
        return []
    name = machine.topology.name
    publishing, claiming = (
        {part.driver for part in facts.slices_of(name)},
        gpu_sources.drivers_with_allocated_gpus(facts, name),
    )
    return ownership_rules.other_owners_of(machine.driver, facts.nodes[name].extended, publishing, claiming)


def _allocated_under_former_names(facts: node_facts.NodeFacts, machine: NodeDevices) -> list[str]:
    """Return the current names of devices whose GPUs are allocated under a former name.

    This also removes obsolete entries from `facts.renamed`.
    """
    name = machine.topology.name
    if name not in facts.renamed:
        return []
    allocated = set(facts.allocated(name))
    still_allocated = {key: uuid for key, uuid in facts.renamed.pop(name).items() if key in allocated}
    if machine.driver:  # otherwise the names are not published yet
        still_allocated = {key: uuid for key, uuid in still_allocated.items() if machine.uuid_of(key[1]) != uuid}
    if still_allocated:
        facts.renamed[name] = still_allocated
    # If a partition disappeared but its GPU has the same name, only the partition's memory slices are occupied.
    partitioned = {(gpu.name, gpu.uuid) for gpu in machine.topology.gpus if gpu.mig_enabled}
    moved = {
        uuid
        for (_, device), uuid in still_allocated.items()
        if device == parent_device_name(device) or (parent_device_name(device), uuid) not in partitioned
    }
    return [device for device in machine.devices() if machine.uuid_of(device) in moved]


def _passed_through(facts: node_facts.NodeFacts, machine: NodeDevices) -> list[str]:
    """Return the names of a node's GPUs that are allocated for passthrough to virtual machines."""
    name = machine.topology.name
    if name not in facts.passed:
        return []
    contents = (
        *machine.contents,
        *(part.content for part in gpu_sources.choose_gpu_source(facts, name).pools.get(machine.driver, ())),
    )
    addresses = {device: bus for content in contents for device, bus in resource_slices.bus_ids(content).items()}
    passthrough_devices = (
        device for _, device in facts.allocated(name) if nvidia_reader.is_vm_passthrough_device(machine.driver, device)
    )
    taken = set(map(addresses.get, passthrough_devices))
    return [gpu.name for gpu in machine.topology.gpus if gpu.pci_bus_id in taken]


def _selects(
    facts: node_facts.NodeFacts, rule: taint_rules.Rule, machine: NodeDevices, device: str, catalog: Catalog
) -> bool:
    """Return whether a taint rule's DeviceClass and CEL selectors match a device. An evaluation error means no match."""
    if not (rule.device_class or rule.selectors):
        return True
    if rule.device_class and rule.device_class not in facts.classes:
        return False
    selectors = (*facts.classes.get(rule.device_class, ()), *rule.selectors)
    device_set = catalog().device_set(machine)
    published = device_set.devices.get(device) if device_set else None
    try:
        return published is not None and all(cel.compile_expression(text).holds(published.seen) for text in selectors)
    except cel_device.CelError as error:
        log.warning("a taint rule can't be evaluated, and is not followed", rule=rule.name, problem=str(error))
        return False
