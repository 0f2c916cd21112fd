"""A node with its devices as published."""

import functools
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.model import claims, devices, levels, names, node_admission, plugin_resources
from scheduler.model.machine_models import catalog
from scheduler.model.nodes import MAX_GPUS, NodeTopology
from scheduler.objects import nodes, resource_slices

Amounts = plugin_resources.Amounts

MAX_SLICES = 1024
"""Of one resource on one node; a kubelet runs fewer pods."""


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
    nic_drivers : dict of device to driver
        Of the NICs that a network driver publishes beside these GPUs.
    plugin_devices, unallocatable : tuple of (str, int)
        What it has of device plugins by resource, and how much of that no new pod can get.
    """

    topology: NodeTopology
    driver: str = ""
    contents: tuple[resource_slices.Content, ...] = ()
    identities: Mapping[tuple[str, str], str] = field(default_factory=dict)
    taints: tuple[tuple[str, resource_slices.DeviceTaint], ...] = ()
    stand_ins: bool = False
    nic_drivers: Mapping[str, str] = field(default_factory=dict)

    def driver_of(self, device: str) -> str:
        """Return the driver that publishes a device of the node."""
        return self.nic_drivers.get(device, self.driver)

    plugin_devices: Amounts = field(default=(), kw_only=True)
    unallocatable: Amounts = field(default=(), kw_only=True)

    @property
    def gpu_resource(self) -> str:
        """Return the extended resource that counts its GPUs; "" unless they are those of a device plugin."""
        return plugin_resources.resource_of(self.topology.gpus[0].model.name) if self.topology.gpus else ""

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


def of_plugin(own: nodes.Node, counts: Mapping[str, int], gpu_resource: str, contested: bool = False) -> NodeDevices:
    """Return a node with the devices of its device plugins: those of `gpu_resource` as GPUs, slices as accelerators.

    Raises
    ------
    ValueError
    """
    most = {name: MAX_GPUS if name == gpu_resource else MAX_SLICES for name in counts}
    sizes = tuple(sorted((name, min(count, most[name])) for name, count in counts.items()))
    allocatable = {} if contested else dict(own.extended)
    missing = ((name, count - max(0, allocatable.get(name, 0))) for name, count in sizes)
    labels = dict(own.labels)
    wiring = tuple((key, labels[key]) for key in (names.MACHINE_MODEL, levels.CLIQUE) if key in labels)
    machine = _plugin_machine(sizes, gpu_resource, plugin_resources.product(labels), wiring)
    return NodeDevices(machine, plugin_devices=sizes, unallocatable=plugin_resources.accelerators(missing))


@functools.lru_cache(maxsize=256)
def _plugin_machine(
    sizes: Amounts, gpu_resource: str, product: devices.GpuModel, labels: tuple[tuple[str, str], ...]
) -> NodeTopology:
    """Return what equal nodes share. Its GPUs have no UUID or address, and can't be partitioned or shared."""
    count = dict(sizes).get(gpu_resource, 0)
    plain = NodeTopology("plugin", gpus=tuple(devices.Gpu(index, product) for index in range(count)))
    linked = catalog.assume(plain, dict(labels))
    model = replace(product, name=plugin_resources.model_name(gpu_resource, product.name), mig=(), compute_slices=0)
    kinds = (name for name, slices in sizes if name != gpu_resource for _ in range(slices))
    return replace(
        linked,
        machine=linked.machine or (f"{count}x{product.name}" if count else f"slices-of-{product.name}"),
        gpus=tuple(replace(gpu, model=model, shareable=False) for gpu in linked.gpus),
        accelerators=tuple(devices.Accelerator(index, kind, product.name) for index, kind in enumerate(kinds)),
    )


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
    return tuple(each for each in counted if machine.driver or not plugin_resources.is_accelerator(each[0]))


def _identified(machine: NodeDevices) -> Iterator[devices.Gpu]:
    """Yield the GPUs of a shape with the identities of one node."""
    known = machine.identities
    parents = {devices.whole_name(name): value for (name, key), value in known.items() if key == "parentUUID"}
    for gpu in machine.topology.gpus:
        uuid = known.get((gpu.name, "uuid"), parents.get(gpu.name, ""))
        yield replace(gpu, uuid=uuid, fabric_id=known.get((gpu.name, "nvlinkDomain"), gpu.fabric_id))
