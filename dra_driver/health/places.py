"""Assigns each fault to what it affects: a whole GPU, or the memory slices of one of its MIG instances."""

from collections.abc import Mapping, Sequence

from dra_driver.health import model
from scheduler.core.model import claims, nodes

type Taint = Mapping[str, str]


def split(known: Mapping[str, model.Health]) -> dict[str, model.Health]:
    """Return the health of each place, by GPU UUID, for a part followed by where it starts and its size."""
    by_place: dict[str, dict[str, model.Fault]] = {}
    for uuid, health in known.items():
        for key, fault in health.faults.items():
            place = uuid if fault.part is None else f"{uuid} {fault.part[0]}+{fault.part[1]}"
            by_place.setdefault(place, {})[key] = fault
    return {place: model.Health(place.partition(" ")[0], faults) for place, faults in by_place.items()}


def named(machine: nodes.NodeTopology, by_place: Mapping[str, Sequence[Taint]]) -> dict[str, list[Taint]]:
    """Return the taints by device name: those of a part for all partitions that have some of its memory.

    The slices give partitions the taints of their GPU too; no device has two of one key and effect.
    """
    gpus = {gpu.uuid: gpu for gpu in machine.gpus}
    by_name: dict[str, list[Taint]] = {}
    for place, taints in sorted(by_place.items()):  # a GPU comes before its parts
        uuid, _, part = place.partition(" ")
        gpu = gpus.get(uuid)
        if gpu is None:
            continue
        if not part:
            by_name[gpu.name] = list(taints)
            continue
        start, size = map(int, part.split("+"))
        for partition in claims.possible_mig_partitions(gpu):
            if partition.start < start + size and start < partition.start + partition.profile.memory_slices:
                mine = by_name.setdefault(partition.device_name, [])
                has = {_kind(taint) for taint in (*by_name.get(gpu.name, ()), *mine)}
                mine += [taint for taint in taints if _kind(taint) not in has]
    return {name: taints for name, taints in by_name.items() if taints}


def _kind(taint: Taint) -> tuple[str, str]:
    return taint["key"], taint["effect"]
