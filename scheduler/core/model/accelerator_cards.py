"""How the scheduler plans the cards of ``accelerator.muster.dev``: AMD GPUs, TPUs, NPUs and FPGAs.

The cards of a node's main kind are its whole devices, like the GPUs of another vendor's DRA driver. They are in
`NodeTopology.gpus`, and their model is their product.

All other cards, such as an FPGA beside GPUs, are only *counted* by product, in `NodeTopology.accelerators`. They cannot
be in `gpus` too. A grant has one mask of at most `nodes.MAX_GPUS` bits, and holds the same fraction of every device in
it, so it could not describe a MIG partition or a share together with a whole card. Bandwidth, fragmentation and the
quota for all models also take every bit of that mask for a GPU.
"""

from dataclasses import replace

from scheduler.core.model import devices, nodes

KIND_RANKS = {"gpu-amd": 0, "tpu": 1, "npu": 2, "fpga": 4}
"""The kind with the lowest rank is a node's main kind. It does not depend on counts, which change when a card fails."""

OTHER_KIND_RANK = 3


def with_main_accelerators_as_gpus(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return the node in the form that the scheduler plans with: its main accelerators appear as GPUs.

    On a node without GPUs, the accelerators of its main kind become entries of `gpus`. All other accelerators
    are only counted by product.
    """
    if not machine.accelerators:
        return machine
    cards = [replace(card, model=_unambiguous_product_name(card, machine)) for card in machine.accelerators]
    main = min({card.kind for card in cards}, key=lambda kind: (KIND_RANKS.get(kind, OTHER_KIND_RANK), kind))
    whole = [card for card in cards if card.kind == main]
    if machine.gpus or len(whole) > nodes.MAX_GPUS:
        whole = []
    counted = tuple(
        replace(card, index=index, kind=card.model, kept_name=card.device_name)
        for index, card in enumerate(card for card in cards if card not in whole)
    )
    if not whole:
        return replace(machine, accelerators=counted)
    gpus = tuple(_convert_accelerator_to_gpu(card, index) for index, card in enumerate(whole))
    return replace(machine, gpus=gpus, accelerators=counted, links=nodes.Links.UNKNOWN)


def is_requested_by_product_name(accelerator: devices.Accelerator) -> bool:
    """Return whether requests identify a non-GPU accelerator by its product name, and not by a kind like ``fpga``.

    It is False for a device plugin's slices, and for the cards in logs up to 0.6.0, which are counted by kind.
    """
    return accelerator.kind == accelerator.model


def _unambiguous_product_name(accelerator: devices.Accelerator, machine: nodes.NodeTopology) -> str:
    """Return the name of a card's product, followed by its kind if an administrator's mapping has the name for two kinds.

    With a slash, the name would be taken for the resource of a device plugin.
    """
    is_ambiguous = any(
        other.model == accelerator.model and other.kind != accelerator.kind for other in machine.accelerators
    )
    return (
        f"{accelerator.model}-{accelerator.kind}" if is_ambiguous else accelerator.model or accelerator.kind
    ).replace("/", "-")


def _convert_accelerator_to_gpu(accelerator: devices.Accelerator, index: int) -> devices.Gpu:
    return devices.Gpu(
        index,
        devices.GpuModel(accelerator.model, "Unknown", 0),
        pci_bus_id=accelerator.pci_bus_id,
        pcie_switch=accelerator.pcie_switch,
        pcie_root=accelerator.pcie_root,
        numa=accelerator.numa,
        shareable=False,
        device_name=accelerator.device_name,
    )
