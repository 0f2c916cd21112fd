"""Places admitted workloads on devices. Kueue only counts quota, so only this shows whether their pods can start."""

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from scheduler.core.model import fabrics, gangs, levels, node_constraints, reasons
from scheduler.core.model.machine_models import gpu_products
from scheduler.core.placement import engine, placements, scorings
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies
from simulator.planning.kueue import fleet_levels, objects
from simulator.trace.dumps import gpu_requests

WHOLE = 1000
"""Milli-shares of a GPU."""


@dataclass(slots=True, eq=False)
class DevicePlaces:
    """Places workloads on a fleet, as Muster would.

    Parameters
    ----------
    flavors : mapping of str to Flavor
        The labels of a flavor choose the nodes; in a made-up fleet only those that some node has.
    level_labels : sequence of str
        Labels by which the fleet was read.
    """

    fleet: fabrics.Fabric
    flavors: Mapping[str, objects.Flavor]
    level_labels: Sequence[str] = levels.merge_topology_label_orders(())
    placed: dict[str, placements.Placement] = field(default_factory=dict)
    products: set[str] = field(default_factory=set, init=False)  # the GPU names of the flavors that were used
    snapshot: snapshots.Snapshot = field(init=False)
    levels: fleet_levels.FleetLevels = field(init=False)
    _scored: scorings.Scoring = field(init=False)
    _labels: frozenset[str] = field(init=False)
    _reserved: list[placements.Placement] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._scored = scorings.compile_scoring(policies.load("muster"), topologies.compile_topology(self.fleet))
        self.snapshot = snapshots.empty(self._scored.topology)
        self.levels = fleet_levels.FleetLevels(self.fleet, self._scored.topology, self.level_labels)
        self._labels = self.levels.used

    def has_room(self, wanted: objects.Admitted, staying: Container[str]) -> bool:
        """Return whether all pods would find devices if only some workloads stayed where they are."""
        with self._without(staying), self._blocked():
            return isinstance(self._answer(wanted), placements.Placement)

    def could_hold(self, wanted: objects.Admitted) -> bool:
        """Return whether all pods would find devices if nobody else had any."""
        with self._without(()):
            return isinstance(self._answer(wanted), placements.Placement)

    def reserve(self, wanted: objects.Admitted, staying: Container[str] | None) -> None:
        """Keep devices for a workload that others leave for, or, without `staying`, where it would be if it were alone."""
        if staying is None:
            with self._without(()):
                answer = self._answer(wanted)
        else:
            with self._without(staying), self._blocked():
                answer = self._answer(wanted)
        if isinstance(answer, placements.Placement):
            self._reserved.append(answer)

    def free_reserved(self) -> None:
        """Keep devices for nobody any more."""
        self._reserved.clear()

    @contextmanager
    def _without(self, staying: Container[str]) -> Iterator[None]:
        """Take all but some workloads off the fleet for a moment."""
        leaving = [grant for name, each in self.placed.items() if name not in staying for grant in each.grants]
        for grant in leaving:
            self.snapshot.release(grant)
        try:
            yield
        finally:
            for grant in leaving:
                self.snapshot.take(grant)

    @contextmanager
    def _blocked(self) -> Iterator[None]:
        """Take what is reserved for a moment, as far as it is free."""
        taken = []
        for grant in (grant for placement in self._reserved for grant in placement.grants):
            taken.append(self._free_part(grant))
            self.snapshot.take(taken[-1])
        try:
            yield
        finally:
            for grant in reversed(taken):
                self.snapshot.release(grant)

    def _free_part(self, grant: snapshots.Grant) -> snapshots.Grant:
        """Return as much of a node as a grant has, without what others hold: its own GPUs, or as many others."""
        node, free = grant.node, int(self.snapshot.free_mask[grant.node])
        bits = [1 << gpu for gpu in range(free.bit_length()) if free >> gpu & 1]
        bits.sort(key=lambda bit: not bit & grant.mask)
        mask = sum(bits[: grant.mask.bit_count()]) if grant.milli == WHOLE else 0
        return snapshots.Grant(
            node,
            mask=mask,
            milli=WHOLE if mask else 0,
            cpu_milli=max(0, min(grant.cpu_milli, int(self.snapshot.cpu_free[node]))),
            memory_mib=max(0, min(grant.memory_mib, int(self.snapshot.memory_free[node]))),
            pods=max(0, min(grant.pods, int(self.snapshot.pods_free[node]))),
        )

    def place(self, admitted: objects.Admitted) -> placements.Placement | reasons.Rejection:
        """Give a workload its devices if it has none yet, or say why there are none."""
        name = admitted.workload.name
        if name in self.placed:
            return self.placed[name]
        with self._blocked():
            answer = self._answer(admitted)
        if isinstance(answer, placements.Placement):
            for grant in answer.grants:
                self.snapshot.take(grant)
            self.placed[name] = answer
        return answer

    def release(self, name: str) -> None:
        """Take the devices of a workload back, if it has any."""
        placement = self.placed.pop(name, None)
        for grant in placement.grants if placement else ():
            self.snapshot.release(grant)

    def nodes(self, name: str) -> list[str]:
        """Return the nodes of a workload, [] while it has none."""
        placement = self.placed.get(name)
        return [self._scored.topology.nodes[node].name for node in placement.nodes] if placement else []

    def _answer(self, admitted: objects.Admitted) -> placements.Placement | reasons.Rejection:
        domains = admitted.domains or ((),) * len(admitted.counts)
        several = zip(admitted.workload.pod_sets, admitted.flavors, admitted.counts, domains, strict=True)
        roles = []
        for pods, own, count, chosen in several:
            places = self._places(chosen, count)
            role = self._role(pods.role, own, count)
            roles.append(role if places is None else _bound(role, places))
        name = admitted.workload.name
        left = tuple(role for role in roles if role.count)
        if not left:  # all its pods are on nodes that are no longer in the fleet
            whole = tuple(replace(pods.role, count=max(1, pods.count)) for pods in admitted.workload.pod_sets)
            return placements.Placement(gangs.Gang(name, whole), (), "", "")
        return engine.place(self.snapshot, gangs.Gang(name, left), self._scored)

    def _places(self, chosen: Sequence[objects.Domain], count: int) -> tuple[gangs.Place, ...] | None:
        """Return where Kueue has put so many pods, without nodes that are gone; None where the pods may go anywhere."""
        each = [self.levels.domain(domain.labels) for domain in chosen for _ in range(domain.count)][:count]
        if not each or (
            not all(each) and levels.HOSTNAME not in self._labels
        ):  # nodes of a made-up fleet have names of their own
            return None
        return gangs.run_length_encode_domains(domain for domain in sorted(each) if domain)

    def _role(self, role: gangs.Role, flavors: Mapping[str, str], count: int) -> gangs.Role:
        """Return a role whose pods go to the nodes of their flavors."""
        labels = dict(pair for name in set(flavors.values()) for pair in self._labels_of(name))
        products = {labels[key] for key in gpu_requests.PRODUCT_LABELS if key in labels}
        self.products |= products
        models = set(map(gpu_products.to_catalog_name, products))
        wanted = {each.key: each for each in role.request.nodes.selector}
        wanted |= {key: node_constraints.Requirement(key, "In", (value,)) for key, value in labels.items()}
        selector = tuple(each for key, each in sorted(wanted.items()) if self._is_known(key))
        nodes = replace(role.request.nodes, selector=selector, terms=self._terms(role.request.nodes))
        request = replace(role.request, nodes=nodes, gpu_models=tuple(sorted(models)) or role.request.gpu_models)
        asked = role.constraint
        required, preferred = self.levels.level(asked.required), self.levels.level(asked.preferred)
        constraint = replace(asked, required=required, preferred=preferred)
        layers = [(self.levels.level(segment.level), segment.size) for segment in role.nested_segments]
        segment = gangs.build_nested_segment((level, size) for level, size in layers if level)
        return replace(role, count=count, request=request, constraint=constraint, segment=segment)

    def _terms(self, nodes: node_constraints.NodeConstraints) -> tuple[tuple[node_constraints.Requirement, ...], ...]:
        """Return what a node affinity asks of labels that the fleet's nodes have; () if a term asks for nothing else."""
        terms = tuple(tuple(each for each in term if self._is_known(each.key)) for term in nodes.terms)
        return terms if all(terms) else ()

    def _is_known(self, label: str) -> bool:
        """Return whether the fleet says which nodes have a label: a cluster's nodes say it of all labels."""
        return label in self._labels or levels.HOSTNAME in self._labels

    def _labels_of(self, flavor: str) -> tuple[tuple[str, str], ...]:
        return self.flavors[flavor].labels if flavor in self.flavors else ()


def _bound(role: gangs.Role, places: tuple[gangs.Place, ...]) -> gangs.Role:
    """Return a role whose pods run in given places, whatever they asked for."""
    nodes = node_constraints.NodeConstraints((), (), node_constraints.TOLERATE_ALL_TAINTS)
    request = replace(role.request, nodes=nodes, gpu_models=())
    count = sum(place.count for place in places)
    return gangs.Role(role.name, count, request, places=places)
