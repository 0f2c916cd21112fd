"""A node with its devices as published."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.model import claims, devices, levels, node_admission
from scheduler.model.nodes import NodeTopology
from scheduler.model.resource_slices import extended_resources
from scheduler.objects import nodes, resource_slices

EXTENDED = f"{extended_resources.GPU_RESOURCE}:"
"""Before the product of GPUs that are an extended resource, so that no claim is planned on them."""


@dataclass(frozen=True, slots=True)
class NodeDevices:
    """A node with its devices as published.

    Attributes
    ----------
    topology : NodeTopology
        Complete: CPU, memory and pods are what the node can allocate.
    driver : str
        Who published the devices, "" where they are an extended resource or none. The pool has the node's name.
    contents : tuple of Content
        The device entries, shared by all nodes of one shape.
    identities : dict of (device, attribute) to value
    taints : tuple of (device, Taint)
        Those that keep pods off, without that of ownership.
    stand_ins : bool
        Whether its last GPUs or NICs only stand for lost ones that claims have.
    """

    topology: NodeTopology
    driver: str = ""
    contents: tuple[resource_slices.Content, ...] = ()
    identities: Mapping[tuple[str, str], str] = field(default_factory=dict)
    taints: tuple[tuple[str, resource_slices.DeviceTaint], ...] = ()
    stand_ins: bool = False

    def devices(self) -> dict[str, claims.Device]:
        """Return every device that can be allocated by each of its names; none where GPUs are an extended resource."""
        return claims.published(self.topology) if self.driver else {}

    def uuid_of(self, device: str) -> str:
        """Return the UUID of a GPU, or of the GPU of a partition; "" where none is published."""
        return self.identities.get((device, "parentUUID")) or self.identities.get((device, "uuid"), "")

    def held(self, rows: Sequence[claims.Allocation]) -> claims.AllocatedHolding:
        """Return allocated devices of the node as masks.

        Raises
        ------
        ClaimError
            The node has no such device.
        """
        return claims.held(self.topology, rows)


def plugged(own: nodes.Node) -> NodeDevices:
    """Return a node whose GPUs, if it has any, are an extended resource.

    Raises
    ------
    ValueError
    """
    count = dict(own.extended).get(extended_resources.GPU_RESOURCE, 0)
    return NodeDevices(extended_resources.machine(own.name, dict(own.labels), count, EXTENDED))


def on_node(
    machine: NodeDevices, own: nodes.Node, labels: Collection[str], taints: Iterable[nodes.Taint] = ()
) -> NodeDevices:
    """Return the machine of a shape as one node, with its own name, identities and room, and those of its labels and taints."""
    opened = tuple(taints)
    evicting = (taint for taint in opened if taint.effect == "NoExecute")
    asking = node_admission.avoided(taint.plain for taint in (*own.avoided, *evicting))
    avoided = [(node_admission.AVOIDED, asking)] if asking else []
    # Kueue assigns nodes by their hostname label, which in some clouds is not their name.
    kept = (
        (key, value) for key, value in own.labels if key in labels or (key == levels.HOSTNAME and value != own.name)
    )
    topology = replace(
        machine.topology,
        name=own.name,
        gpus=tuple(_identified(machine)) if machine.driver else machine.topology.gpus,
        cpu_milli=own.cpu_milli,
        memory_mib=own.memory_mib,
        max_pods=own.max_pods,
        resources=_resources(machine, own),
        labels=tuple(sorted((*avoided, *kept))),
        taints=tuple(taint.plain for taint in opened),
    )
    return replace(machine, topology=topology)


def _resources(machine: NodeDevices, own: nodes.Node) -> tuple[tuple[str, int], ...]:
    """Return what a node has a number of; GPUs of a device plugin are among its devices where no driver publishes any."""
    counted = (*own.resources, *own.extended)
    return tuple((name, count) for name, count in counted if machine.driver or name != extended_resources.GPU_RESOURCE)


def _identified(machine: NodeDevices) -> Iterator[devices.Gpu]:
    """Yield the GPUs of a shape with the identities of one node."""
    known = machine.identities
    parents = {devices.whole_name(name): value for (name, key), value in known.items() if key == "parentUUID"}
    for gpu in machine.topology.gpus:
        uuid = known.get((gpu.name, "uuid"), parents.get(gpu.name, ""))
        yield replace(gpu, uuid=uuid, fabric_id=known.get((gpu.name, "nvlinkDomain"), ""))
