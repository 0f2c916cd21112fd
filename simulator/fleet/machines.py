"""Machines of which only GPUs, CPU and memory are known: their links are those of the known machine with the same GPUs."""

from dataclasses import replace

from scheduler.model import nodes
from scheduler.model.machine_models import catalog, gpu_products
from scheduler.snapshot import wiring

CLIQUE_LABEL = "nvidia.com/gpu.clique"


def known(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return a node with the wiring of the known machine with its GPUs; its name, labels, CPU and memory stay.

    Where no machine has these GPUs, or two are wired differently, only the GPU model takes the name that is ours.
    """
    model = gpu_products.model(machine.gpus[0].model.name) if machine.gpus else None
    if model is None:
        return machine
    kind = gpu_products.machine(model, len(machine.gpus))
    if kind:
        return of_kind(kind, machine)
    gpus = tuple(replace(gpu, model=model) for gpu in machine.gpus)
    return replace(machine, machine=f"{len(gpus)}x{model.name}", gpus=gpus)


def of_kind(kind: str, machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return a node as a machine of a kind, with its own name, labels, CPU and memory.

    Only the label of its NVLink clique says with which other nodes it shares NVLink.
    """
    made = catalog.build(kind, machine.name)
    fabric = dict(machine.labels).get(CLIQUE_LABEL, "")
    gpus = tuple(replace(gpu, fabric_id=fabric) for gpu in made.gpus)
    cpu, memory = machine.cpu_milli, machine.memory_mib
    return replace(made, gpus=gpus, labels=machine.labels, cpu_milli=cpu, memory_mib=memory)


def kind_of(machine: nodes.NodeTopology) -> str:
    """Return the kind of machine that is wired like this one, "" if there is none."""
    if machine.machine in catalog.KINDS:
        return machine.machine
    plain = replace(machine, gpus=tuple(replace(gpu, mig_enabled=False) for gpu in machine.gpus))
    own = wiring.identity(plain)
    return next((kind for kind in catalog.KINDS if wiring.identity(catalog.build(kind, "kind")) == own), "")
