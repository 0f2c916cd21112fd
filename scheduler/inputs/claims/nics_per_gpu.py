"""Sizes the claim that stands for "the NICs of my GPUs", which a conversion with ``:per-gpu`` gives a pod.

A pod with a quarter of a node's GPUs gets a quarter of its NICs for itself, so the number differs from node to node. If
that would be less than one NIC for each GPU, the pod shares the NICs nearest to its GPUs with other pods, as it did under
the shared RDMA plugin. Only Muster's driver can prepare a NIC for several claims.
"""

import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import claims, devices, nodes
from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.objects.claims import Request, Spec

SHARED = "shared-nics"
"""The kind of a `Need` for NICs that other pods may use too. The engine does not count them."""


def is_requested(spec: Spec) -> bool:
    """Return whether a claim requests the NICs of its pod's GPUs."""
    return any(each.name == claims.NICS_PER_GPU for each in spec.requests)


def sized(
    wanted: tuple[needs.Need, ...], specs: Mapping[str, Spec], catalog: device_catalog.Catalog
) -> Iterable[tuple[needs.Need, ...]]:
    """Return the variants of one choice among a pod's alternatives, with the number of NICs that suits each type of node.

    A claim means what it says, unless it has the generated form and an administrator has listed its class.
    """

    def variants(need: needs.Need) -> Sequence[needs.Need]:
        if need.request != claims.NICS_PER_GPU or need.kind not in ("nic", "other"):
            return (need,)
        is_listed = any(specs[need.claim] == Spec((Request(need.request, name),)) for name in catalog.per_gpu_classes)
        return (is_listed and list(_variants(need, _whole_gpus(wanted), catalog))) or (need,)

    return itertools.product(*map(variants, wanted))


def _whole_gpus(wanted: Iterable[needs.Need]) -> int:
    return sum(need.count for need in wanted if need.kind == "gpu" and need.milli == devices.WHOLE_GPU_MILLI)


def _variants(need: needs.Need, gpus: int, catalog: device_catalog.Catalog) -> Iterator[needs.Need]:
    """Yield a variant for each number of NICs that is the pod's part on some node, largest first, and then one that shares."""
    nodes_by_count, sharing = dict[int, set[str]](), set[str]()
    for machine, nics, ports, can_share in _stocks(need, catalog):
        if can_share:
            sharing.add(machine.name)
        if nics and gpus <= (size := len(machine.gpus)) and not (can_share and (not gpus or nics < size)):
            part = max(ports, min(nics, size)) * gpus // max(1, size)
            nodes_by_count.setdefault(min(max(1, part), claims.MAX_RESULTS), set()).add(machine.name)
    every = {machine.topology.name for alike in catalog.machines for machine in alike}
    for count in sorted(nodes_by_count, reverse=True):
        yield replace(need, count=count, closed=tuple(sorted({*need.closed, *every - nodes_by_count[count]})))
    if sharing:
        closed = tuple(sorted(set(catalog.nodes) - sharing))
        yield replace(need, request=claims.SHARED_NICS, kind=SHARED, count=0, closed=closed)


def _stocks(need: needs.Need, catalog: device_catalog.Catalog) -> Iterator[tuple[nodes.NodeTopology, int, int, bool]]:
    """Yield each node with the number of matching devices, the number of their ports, and whether pods can share them."""
    if need.of_other:
        matching = catalog.match_others(need.wanted.selectors)
        for machine in (own.topology for alike in catalog.machines for own in alike):
            yield machine, len(matching.get(machine.name, ())), 0, False
        return
    match = catalog.match(need.wanted)
    for device_set, names, machines in zip(catalog.device_sets, match.devices, catalog.machines, strict=True):
        nics = [nic for name in names if isinstance(nic := device_set.devices[name].real, devices.Nic)]
        ports = len({(nic.driver, nic.port or nic.device_name) for nic in nics})
        for own in machines:
            usable = names.difference(device_set.attached, (name for name, _ in own.taints))
            yield own.topology, len(nics), ports, bool(usable)


def choose_shared(
    catalog: device_catalog.Catalog, machine: nodes.NodeTopology, grant: claims.PodDevices, usable: Collection[str]
) -> list[str]:
    """Return the NICs that a pod shares: all that are nearest to one of its GPUs, and at least one for each GPU.

    A pod without GPUs gets all `usable` NICs.
    """
    nics = [nic for nic in machine.nics if nic.device_name in usable]
    gpus = {*grant.gpus, *(gpu for gpu, _ in grant.partitions)}
    if gpus and nics:
        wires = catalog.link_tables(machine).wires
        distances = [
            {nic: (wires.nic_loss[gpu][nic.index], wires.nic_distance[gpu][nic.index]) for nic in nics} for gpu in gpus
        ]
        nearest = {nic for own in distances for nic in nics if own[nic] == min(own.values())}
        nics.sort(key=lambda nic: (nic not in nearest, min(own[nic] for own in distances)))
        nics = sorted(nics[: max(len(nearest), len(gpus))], key=lambda nic: nic.index)
    return [nic.device_name for nic in nics[: claims.MAX_RESULTS]]
