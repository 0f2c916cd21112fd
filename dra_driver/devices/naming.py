"""Gives discovered devices their stable names, by comparing them with the node's known devices. It is pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from dra_driver.devices import known_devices
from dra_driver.probe import roots
from scheduler.core.model import devices, nodes

MAX_NAMES = 512
"""Names of devices that are gone are forgotten beyond that."""


def merged(
    discovered: nodes.NodeTopology, before: known_devices.KnownNode, unlinked: Collection[str] = ()
) -> known_devices.KnownNode:
    """Return what is known after a discovery: all devices under the names that they had, GPUs that are gone among them.

    Parameters
    ----------
    discovered : NodeTopology
        As the probe returned it, under names of its own.
    unlinked : collection of str
        GPUs, by UUID, of whose NVLinks the probe knows nothing now.
    """
    old = before.machine.gpus if before.machine is not None else ()
    here = {gpu.uuid for gpu in discovered.gpus}
    places = {gpu.pci_bus_id: gpu.uuid for gpu in discovered.gpus if gpu.pci_bus_id}
    # A new GPU in the slot of one that is gone stands for it: a card was changed.
    heirs = {places[gpu.pci_bus_id]: gpu.uuid for gpu in old if gpu.uuid not in here and gpu.pci_bus_id in places}
    heirs = {new: replaced for new, replaced in heirs.items() if new not in before.names}
    names = {key: name for key, name in before.names.items() if key not in heirs.values()}
    names |= {new: before.names[replaced] for new, replaced in heirs.items() if replaced in before.names}
    names |= _named(((gpu.uuid, gpu.name) for gpu in discovered.gpus), names, "gpu")
    names |= _named(((nic.pci_bus_id, nic.device_name) for nic in discovered.nics), names, "nic")
    others = ((accelerator.pci_bus_id, accelerator.device_name) for accelerator in discovered.accelerators)
    names |= _named(others, names, "accelerator")
    replaced = [gpu for gpu in old if gpu.uuid not in here and gpu.uuid not in heirs.values() and gpu.uuid in names]
    replaced = _as_now(replaced[: max(0, nodes.MAX_GPUS - len(discovered.gpus))], discovered.gpus)
    machine = replace(
        discovered,
        gpus=_gpus([*_in_fabrics(discovered.gpus, old, unlinked), *replaced], names),
        nics=_others(discovered.nics, names, "nic"),
        accelerators=_others(discovered.accelerators, names, "accelerator"),
        nvlinks=(),
    )
    unsure = {gpu.uuid for gpu in replaced} | (set(unlinked) & {gpu.uuid for gpu in old})
    machine = _linked(machine, discovered, before.machine, unsure)
    return replace(before, machine=machine, names=_bounded(names, machine))


def present(machine: nodes.NodeTopology, uuids: Collection[str]) -> nodes.NodeTopology:
    """Return a node with some of its GPUs only, under their names."""
    left = [gpu for gpu in machine.gpus if gpu.uuid in uuids]
    if len(left) == len(machine.gpus):
        return machine
    gpus = _gpus(left, {gpu.uuid: gpu.name for gpu in left})
    index = {gpu.uuid: gpu.index for gpu in gpus}
    links = _links(machine, index)
    return replace(machine, gpus=gpus, nvlinks=tuple(links.values()))


def _named(devices: Iterable[tuple[str, str]], names: Mapping[str, str], kind: str) -> dict[str, str]:
    """Return the names of devices that have none: their own, else the lowest that nothing is called."""
    made: dict[str, str] = {}
    taken = set(names.values())
    for key, own in devices:
        if key in names or key in made:
            continue
        number = 0
        while (name := own if number == 0 else f"{kind}-{number - 1}") in taken:
            number += 1
        made[key] = name
        taken.add(name)
    return made


def _gpus(gpus: Iterable[devices.Gpu], names: Mapping[str, str]) -> tuple[devices.Gpu, ...]:
    """Return GPUs in the order of their names."""
    ordered = sorted(gpus, key=lambda gpu: roots.natural(names[gpu.uuid]))
    return tuple(
        replace(gpu, index=i, device_name="" if names[gpu.uuid] == f"gpu-{i}" else names[gpu.uuid])
        for i, gpu in enumerate(ordered)
    )


def _others[Other: (devices.Nic, devices.Accelerator)](
    devices: Sequence[Other], names: Mapping[str, str], kind: str
) -> tuple[Other, ...]:
    ordered = sorted(devices, key=lambda function: roots.natural(names[function.pci_bus_id]))
    return tuple(
        replace(
            function,
            index=i,
            kept_name="" if names[function.pci_bus_id] == f"{kind}-{i}" else names[function.pci_bus_id],
        )
        for i, function in enumerate(ordered)
    )


def _in_fabrics(
    here: Sequence[devices.Gpu], old: Sequence[devices.Gpu], unlinked: Collection[str]
) -> list[devices.Gpu]:
    """Return GPUs with the fabric that those on demand left for MIG mode, and return to for a whole claim."""
    left = {gpu.uuid: gpu.fabric_id for gpu in old if gpu.uuid in unlinked}
    return [
        replace(gpu, fabric_id=gpu.fabric_id or left.get(gpu.uuid, "")) if gpu.mig_on_demand else gpu for gpu in here
    ]


def _as_now(missing: Sequence[devices.Gpu], here: Sequence[devices.Gpu]) -> list[devices.Gpu]:
    """Return GPUs that are gone with the model that others of their product have now: GPU drivers differ in it."""
    models = {gpu.model.name: gpu.model for gpu in here}
    return [replace(gpu, model=models.get(gpu.model.name, gpu.model)) for gpu in missing]


def _linked(
    machine: nodes.NodeTopology,
    discovered: nodes.NodeTopology,
    before: nodes.NodeTopology | None,
    unsure: Collection[str],
) -> nodes.NodeTopology:
    """Return a machine with the NVLinks that were found, and those from before of the GPUs about which it is unsure."""
    index = {gpu.uuid: gpu.index for gpu in machine.gpus}
    links = _links(discovered, index)
    if before is not None and unsure:
        sides = {index[uuid] for uuid in unsure}
        old = {pair: link for pair, link in _links(before, index).items() if sides & set(pair)}
        links = old | links
        machine = replace(machine, machine=before.machine, nvswitches=max(before.nvswitches, discovered.nvswitches))
    return replace(machine, nvlinks=tuple(links.values()))


def _links(machine: nodes.NodeTopology, index: Mapping[str, int]) -> dict[tuple[int, int], nodes.NvLink]:
    """Return the NVLinks between GPUs that have an index, under it."""
    return {(link.a, link.b): link for link in _renumbered(machine, index)}


def _renumbered(machine: nodes.NodeTopology, index: Mapping[str, int]) -> Iterator[nodes.NvLink]:
    uuids = [gpu.uuid for gpu in machine.gpus]
    for link in machine.nvlinks:
        if uuids[link.a] in index and uuids[link.b] in index:
            a, b = sorted((index[uuids[link.a]], index[uuids[link.b]]))
            yield replace(link, a=a, b=b)


def _bounded(names: dict[str, str], machine: nodes.NodeTopology) -> dict[str, str]:
    if len(names) <= MAX_NAMES:
        return names
    here = {gpu.uuid for gpu in machine.gpus} | {nic.pci_bus_id for nic in machine.nics}
    here |= {accelerator.pci_bus_id for accelerator in machine.accelerators}
    return {key: name for key, name in names.items() if key in here}
