"""Which devices of a node a taint keeps from pods: one of its driver, of a DeviceTaintRule, or of Muster itself."""

from collections.abc import Callable, Iterator

import structlog

from scheduler.claims import device_catalog
from scheduler.claims.selectors import cel, cel_device
from scheduler.cluster import ownership_rules
from scheduler.cluster.machines import gpu_sources, node_facts, own_taints
from scheduler.model.devices import whole_name
from scheduler.model.resource_slices import nvidia_reader
from scheduler.objects import resource_slices, taint_rules
from scheduler.objects.node_devices import NodeDevices

Catalog = Callable[[], device_catalog.Catalog]
Tainted = tuple[str, resource_slices.DeviceTaint]

log = structlog.get_logger()


def of_node(facts: node_facts.NodeFacts, machine: NodeDevices, catalog: Catalog) -> Iterator[Tainted]:
    """Yield devices, each with a taint on it."""
    name = machine.topology.name
    yield from machine.taints
    yield from ((device, own_taints.RENAMED) for device in _held_by_former_names(facts, machine))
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
    """Return who else gives out the GPUs that a driver publishes on a node."""
    if not machine.driver:
        return []
    name = machine.topology.name
    publishing, claiming = {part.driver for part in facts.slices_of(name)}, gpu_sources.claiming_drivers(facts, name)
    return ownership_rules.other_owners_of(machine.driver, facts.nodes[name].extended, publishing, claiming)


def _held_by_former_names(facts: node_facts.NodeFacts, machine: NodeDevices) -> list[str]:
    """Return the devices of the GPUs that claims have by another name; claims that are free are forgotten."""
    name = machine.topology.name
    if name not in facts.renamed:
        return []
    allocated = set(facts.allocated(name))
    held = {key: uuid for key, uuid in facts.renamed.pop(name).items() if key in allocated}
    if machine.driver:  # else the names are still to come
        held = {key: uuid for key, uuid in held.items() if machine.uuid_of(key[1]) != uuid}
    if held:
        facts.renamed[name] = held
    # A partition that is gone from a GPU which keeps its name holds only its own slices.
    partitioned = {(gpu.name, gpu.uuid) for gpu in machine.topology.gpus if gpu.mig_enabled}
    moved = {
        uuid
        for (_, device), uuid in held.items()
        if device == whole_name(device) or (whole_name(device), uuid) not in partitioned
    }
    return [device for device in machine.devices() if machine.uuid_of(device) in moved]


def _passed_through(facts: node_facts.NodeFacts, machine: NodeDevices) -> list[str]:
    """Return the GPUs of a node that claims have for virtual machines."""
    name = machine.topology.name
    if name not in facts.passed:
        return []
    contents = (
        *machine.contents,
        *(part.content for part in gpu_sources.choose(facts, name).pools.get(machine.driver, ())),
    )
    addresses = {device: bus for content in contents for device, bus in resource_slices.bus_ids(content).items()}
    held = (device for _, device in facts.allocated(name) if nvidia_reader.is_passthrough(machine.driver, device))
    taken = set(map(addresses.get, held))
    return [gpu.name for gpu in machine.topology.gpus if gpu.pci_bus_id in taken]


def _selects(
    facts: node_facts.NodeFacts, rule: taint_rules.Rule, machine: NodeDevices, device: str, catalog: Catalog
) -> bool:
    """Return whether the class and the selectors of a rule are for a device; what can't be evaluated selects nothing."""
    if not (rule.device_class or rule.selectors):
        return True
    if rule.device_class and rule.device_class not in facts.classes:
        return False
    selectors = (*facts.classes.get(rule.device_class, ()), *rule.selectors)
    shape = catalog().shape(machine)
    published = shape.devices.get(device) if shape else None
    try:
        return published is not None and all(cel.compile_expression(text).holds(published.seen) for text in selectors)
    except cel_device.CelError as error:
        log.warning("a taint rule can't be evaluated, and is not followed", rule=rule.name, problem=str(error))
        return False
