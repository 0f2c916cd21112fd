"""Keeps devices that a node no longer publishes at their original indexes while pods may still run on them."""

from collections.abc import Iterable
from dataclasses import replace

from scheduler.core.model.devices import parent_device_name
from scheduler.inputs.cluster.machines import own_taints
from scheduler.inputs.objects import resource_slices
from scheduler.inputs.objects.node_devices import NodeDevices


def with_lost(last: NodeDevices, current: NodeDevices, in_use: Iterable[str]) -> NodeDevices:
    """Return `current` with the devices that disappeared since `last` added back and tainted as unpublished.

    If the node's hardware changed in other ways too, only the lost devices in `in_use` are added. Their pods would
    otherwise be charged to the GPU that takes over the index.
    """
    had, has = _names(last), _names(current)
    lost = had - has
    if last.driver != current.driver or not lost:
        return current
    used = lost.intersection(map(parent_device_name, in_use))
    # Counted cards stay counted if the GPUs beside them are lost, because the grants of their pods do not name them.
    counted = {card.device_name for card in last.topology.accelerators}
    are_same = all(name in counted for name, *_ in _kinds(current) - _kinds(last))
    if last.stand_ins or not has < had or not (used or are_same):
        return _with_stand_ins(last, current, used)
    renewed = {gpu.name: gpu for gpu in current.topology.gpus}
    gpus = tuple(
        replace(renewed.get(gpu.name, gpu), index=gpu.index, device_name=gpu.device_name) for gpu in last.topology.gpus
    )
    ports = {nic.device_name: nic for nic in current.topology.nics}
    nics = tuple(
        replace(ports.get(nic.device_name, nic), index=nic.index, kept_name=nic.kept_name) for nic in last.topology.nics
    )
    try:
        topology = replace(last.topology, gpus=gpus, nics=nics)
    except ValueError:  # the old and new GPUs do not form a valid node
        return _with_stand_ins(last, current, used)
    return _marked(last, replace(current, topology=topology), lost)


def _with_stand_ins(last: NodeDevices, current: NodeDevices, lost: set[str]) -> NodeDevices:
    """Append tainted placeholders for the `lost` GPUs and NICs to a node's published devices. They have no links."""
    if not lost:
        return current
    own = current.topology
    gpus, nics, models = list(own.gpus), list(own.nics), {gpu.model.name: gpu.model for gpu in own.gpus}
    for gpu in sorted((gpu for gpu in last.topology.gpus if gpu.name in lost), key=lambda gpu: gpu.name):
        like = models.get(gpu.model.name, gpu.model)  # same-named models of a node may differ only in MIG tables
        model = replace(like, mig=gpu.model.mig, compute_slices=gpu.model.compute_slices)
        gpus.append(replace(gpu, index=len(gpus), device_name=gpu.name, model=model, numa=-1))
    for nic in sorted((nic for nic in last.topology.nics if nic.device_name in lost), key=lambda nic: nic.device_name):
        nics.append(replace(nic, index=len(nics), kept_name=nic.device_name, numa=-1))
    try:
        topology = replace(own, gpus=tuple(gpus), nics=tuple(nics))
    except ValueError:  # too many devices for one node
        return current
    marked = _marked(last, replace(current, topology=topology), lost)
    # Nodes with equal `contents` share device indexes, so this must differ from a node whose devices kept their
    # indexes.
    return replace(marked, contents=(marked.contents[-1], *current.contents), stand_ins=True)


def _marked(last: NodeDevices, current: NodeDevices, lost: set[str]) -> NodeDevices:
    """Copy the slice entries of the `lost` devices from `last` into `current`, and taint them as unpublished."""
    lost_entries = [
        entry for content in last.contents for entry in content.entries() if parent_device_name(entry["name"]) in lost
    ]
    published = set(current.identities.values())
    kept = {key: value for key, value in last.identities.items() if key[1] == "nvlinkDomain" or value not in published}
    taints = (*current.taints, *((name, own_taints.UNPUBLISHED) for name in sorted(lost)))
    contents = (*current.contents, resource_slices.content_of(lost_entries))
    return replace(current, contents=contents, identities={**kept, **current.identities}, taints=taints)


def _kinds(machine: NodeDevices) -> set[tuple[object, ...]]:
    """Return each GPU's name, model, PCI address and sharing modes. Losing another GPU changes none of these."""
    return {(gpu.name, gpu.model, gpu.pci_bus_id, gpu.mig_enabled, gpu.shareable) for gpu in machine.topology.gpus}


def _names(machine: NodeDevices) -> set[str]:
    """Return the names of a node's GPUs, NICs and other accelerators, without partitions."""
    own = machine.topology
    others = {nic.device_name for nic in own.nics} | {device.device_name for device in own.accelerators}
    return others | {gpu.name for gpu in own.gpus}
