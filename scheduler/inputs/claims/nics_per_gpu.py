"""Sizes the claim that stands for "the NICs of my GPUs", which a conversion with ``:per-gpu`` gives a pod.

A pod with a quarter of a node's GPUs gets a quarter of its NICs for itself, so the number differs from node to node. If
a node's GPUs cannot all have their nearest NICs for themselves, the pod shares those with other pods, as it did under the
shared RDMA plugin. Only Muster's driver can prepare a NIC for several claims.
"""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from scheduler.core.model import causes, claims, devices, node_constraints, nodes
from scheduler.inputs.claims import device_catalog, needs
from scheduler.inputs.objects.claims import Request, Spec

type Distances = Mapping[devices.Nic, tuple[int, int]]
"""How far one GPU is from each NIC: the loss of speed, and then the PCIe distance."""

SHARED = "shared-nics"
"""The kind of a `Need` for NICs that other pods may use too. The engine does not count them."""


def is_requested(spec: Spec) -> bool:
    """Return whether a claim requests the NICs of its pod's GPUs."""
    return any(each.name == claims.NICS_PER_GPU for each in spec.requests)


def is_converted(need: needs.Need, specs: Mapping[str, Spec], catalog: device_catalog.Catalog) -> bool:
    """Return whether a claim has the generated form, and an administrator has listed its class. Others mean what they say."""
    if need.request != claims.NICS_PER_GPU or need.kind not in ("nic", "other"):
        return False
    return any(specs[need.claim] == Spec((Request(need.request, name),)) for name in catalog.per_gpu_classes)


def sized(
    wanted: tuple[needs.Need, ...], specs: Mapping[str, Spec], catalog: device_catalog.Catalog
) -> Iterable[tuple[needs.Need, ...]]:
    """Return the variants of one choice among a pod's alternatives, with the number of NICs that suits each type of node."""

    def variants(need: needs.Need) -> Sequence[needs.Need]:
        return (is_converted(need, specs, catalog) and list(_variants(need, _whole_gpus(wanted), catalog))) or (need,)

    return itertools.product(*map(variants, wanted))


def requirements(
    wanted: Iterable[needs.Need], catalog: device_catalog.Catalog
) -> Iterator[node_constraints.Requirement]:
    """Yield the reason why no variant of a pod may use some nodes, so that its user is not told to wait for them."""
    for need in (need for need in wanted if need.request in (claims.NICS_PER_GPU, claims.SHARED_NICS)):
        usable = (stock.machine.name for stock in _on_one_network(need, list(_stocks(need, catalog))))
        if others := sorted(set(catalog.nodes).difference(usable)):
            why = "they have no RDMA NIC on the GPUs' network"
            yield node_constraints.build_excluded_nodes_requirement(others, why, causes.Source.OTHER_DEVICES)


def _whole_gpus(wanted: Iterable[needs.Need]) -> int:
    return sum(need.count for need in wanted if need.kind == "gpu" and need.milli == devices.WHOLE_GPU_MILLI)


class _Stock(NamedTuple):
    """A node's matching devices: their number and that of their ports, and whether pods can share them.

    `is_even` means that each GPU can have equally many of its nearest NICs for itself, with none left over. `is_general`
    means that the node has no rails.
    """

    machine: nodes.NodeTopology
    nics: int
    ports: int = 0
    can_share: bool = False
    is_even: bool = False
    is_general: bool = False
    has_rdma: bool = True

    def part_for(self, gpus: int) -> int:
        """Return how many of the devices a pod with so many whole GPUs gets for itself, or 0 if it gets none here."""
        size = len(self.machine.gpus)
        if not self.nics or gpus > size or (self.can_share and not (gpus and self.is_even)):
            return 0
        part = max(self.ports, min(self.nics, size)) * gpus // max(1, size)
        return min(max(1, part), claims.MAX_RESULTS)


def _variants(need: needs.Need, gpus: int, catalog: device_catalog.Catalog) -> Iterator[needs.Need]:
    """Yield a variant for each number of NICs that is the pod's part on some node, largest first, and then one that shares."""
    stocks = _on_one_network(need, list(_stocks(need, catalog)))
    parts = {stock.machine.name: stock.part_for(gpus) for stock in stocks}
    for count in sorted(set(parts.values()) - {0}, reverse=True):
        others = (node for node in catalog.nodes if parts.get(node) != count)
        yield replace(need, count=count, closed=tuple(sorted({*need.closed, *others})))
    if sharing := {stock.machine.name for stock in stocks if stock.can_share}:
        closed = tuple(sorted(set(catalog.nodes) - sharing))
        yield replace(need, request=claims.SHARED_NICS, kind=SHARED, count=0, closed=closed)


def _on_one_network(need: needs.Need, stocks: Sequence[_Stock]) -> list[_Stock]:
    """Keep the nodes with rails, or else those with RDMA, so that the ranks of a gang can reach each other.

    Raise `RequestError` if NICs match, and none has RDMA.
    """
    with_rdma = [stock for stock in stocks if stock.nics and stock.has_rdma]
    if not with_rdma and any(stock.nics for stock in stocks):
        problem = (
            "it stands for a resource of the RDMA plugin, and no NIC of its class has RDMA; add a node with such NICs"
        )
        raise needs.RequestError(need.where, problem, passing=True, unsuited=True)
    return [stock for stock in with_rdma if not stock.is_general] or with_rdma


def _stocks(need: needs.Need, catalog: device_catalog.Catalog) -> Iterator[_Stock]:
    if need.of_other:
        matching = catalog.match_others(need.wanted.selectors)
        for machine in (own.topology for alike in catalog.machines for own in alike):
            yield _Stock(machine, len(matching.get(machine.name, ())))
        return
    match = catalog.match(need.wanted)
    for device_set, names, machines in zip(catalog.device_sets, match.devices, catalog.machines, strict=True):
        first, shareable = machines[0].topology, names - device_set.attached
        nics = [nic for nic in first.nics if nic.device_name in names]
        ports = len({(nic.driver, nic.port or nic.device_name) for nic in nics})
        is_even = bool(shareable and first.gpus) and _is_even(_distances(catalog, first, range(len(first.gpus)), nics))
        is_general = all(nic.network == devices.GENERAL_NETWORK for nic in nics)
        has_rdma = any(nic.rdma or nic.driver for nic in nics)  # For another driver's NICs, the class decides.
        for own in machines:
            can_share = bool(shareable.difference(name for name, _ in own.taints))
            yield _Stock(own.topology, len(nics), ports, can_share, is_even, is_general, has_rdma)


def _is_even(distances: Sequence[Distances]) -> bool:
    gpus_by_nics = Counter(map(_nearest, distances))
    each, rest = divmod(len(distances[0]), len(distances))
    is_covered = len(frozenset().union(*gpus_by_nics)) == len(distances[0])
    return is_covered and not rest and all(len(nics) == each * gpus for nics, gpus in gpus_by_nics.items())


def _distances(
    catalog: device_catalog.Catalog, machine: nodes.NodeTopology, gpus: Iterable[int], nics: Sequence[devices.Nic]
) -> list[Distances]:
    wires = catalog.link_tables(machine).wires
    return [{nic: (wires.nic_loss[gpu][nic.index], wires.nic_distance[gpu][nic.index]) for nic in nics} for gpu in gpus]


def _nearest(distances: Distances) -> frozenset[devices.Nic]:
    least = min(distances.values())
    return frozenset(nic for nic, distance in distances.items() if distance == least)


def choose_shared(
    catalog: device_catalog.Catalog, machine: nodes.NodeTopology, grant: claims.PodDevices, usable: Collection[str]
) -> list[str]:
    """Return the NICs that a pod shares: all that are nearest to one of its GPUs, and at least one for each GPU.

    A pod without GPUs gets all `usable` NICs.
    """
    nics = [nic for nic in machine.nics if nic.device_name in usable]
    gpus = {*grant.gpus, *(gpu for gpu, _ in grant.partitions)}
    if gpus and nics:
        distances = _distances(catalog, machine, gpus, nics)
        nearest = frozenset().union(*map(_nearest, distances))
        nics.sort(key=lambda nic: (nic not in nearest, min(own[nic] for own in distances)))
        nics = sorted(nics[: max(len(nearest), len(gpus))], key=lambda nic: nic.index)
    return [nic.device_name for nic in nics[: claims.MAX_RESULTS]]


def choose_nearer(
    catalog: device_catalog.Catalog,
    machine: nodes.NodeTopology,
    gpus: Iterable[int],
    own: Collection[str],
    usable: Collection[str],
) -> list[str]:
    """Return the NICs that a pod shares beside its `own`: the nearest ones of each GPU for which it has too few of those.

    Other claims can hold the NICs beside a free GPU. Under the plugin, the pod would have used them all the same.
    """
    nics = [nic for nic in machine.nics if nic.device_name in usable]
    gpus_by_nics = Counter(map(_nearest, _distances(catalog, machine, gpus, nics))) if nics else Counter()
    nearer = set[str]()
    for nearest, count in gpus_by_nics.items():
        names = {nic.device_name for nic in nearest}
        if len(names.intersection(own)) < len(own) * count // gpus_by_nics.total():
            nearer |= names.difference(own)
    return [nic.device_name for nic in nics if nic.device_name in nearer][: claims.MAX_RESULTS - len(own)]
