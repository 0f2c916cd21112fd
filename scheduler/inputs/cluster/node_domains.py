"""Determines which node labels are topology levels, and which domain each node belongs to at each level."""

import functools
import itertools
from collections import ChainMap
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.core.model import levels, nodes


@dataclass(frozen=True, slots=True)
class Paths:
    """The content of a fabric file: each node's domain at every level, coarsest first. "" skips a level."""

    levels: tuple[str, ...] = ()
    domains: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, eq=False)
class Reading:
    """A node's topology domains, read from its labels or the fabric file. Nodes in the same rack share one instance."""

    path: tuple[str, ...]
    clique: str
    tpu_slice: str


_reading = functools.lru_cache(maxsize=1 << 13)(Reading)


@dataclass(frozen=True, slots=True)
class NodeDomains:
    """The topology tree, represented as one path of domains per node.

    Attributes
    ----------
    named : dict of label to level
        The level labels that at least one node has, coarsest first.
    paths : dict of node to domains
        One entry per level, or "" if the node has no domain at that level.
    rejected : dict of node to reason
        Nodes that conflict with nodes already in the tree.
    owners : dict of uuid to node
        The node of each GPU, for all nodes in `paths`.
    readings : dict of node to (machine, its domains)
        A cache of each node's domains, valid for the fabric file and labels in `read_by`.
    """

    named: Mapping[str, str] = field(default_factory=dict)
    paths: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    rejected: Mapping[str, str] = field(default_factory=dict)
    owners: dict[str, str] = field(default_factory=dict)
    readings: Mapping[str, tuple[nodes.NodeTopology, Reading]] = field(default_factory=dict, compare=False, repr=False)
    read_by: tuple[Paths, tuple[str, ...]] | None = field(default=None, compare=False, repr=False)


type Machines = Mapping[str, nodes.NodeTopology]


def places(
    machines: Machines,
    given: Paths,
    labels: Sequence[str] = (),
    orders: Iterable[Sequence[str]] = (),
    settled: Container[str] = frozenset(),
    owners: Mapping[str, str] = {},
) -> NodeDomains:
    """Compute each node's position in the topology tree.

    Parameters
    ----------
    given : Paths
        The fabric file. If it has levels, it replaces all labels.
    labels : sequence of str
        Node labels, coarsest first. If empty, `orders` is merged with the conventional labels.
    settled : container of str
        Nodes that are already in the tree. If two nodes conflict, the new one is rejected.
    owners : dict of uuid to node
        The node that previously had each GPU.

    Notes
    -----
    NVLink domains and TPU slices always form levels. Unless `labels` orders them, they go at the finest position at
    which no coarser level splits them.
    """
    return _places(machines, given, _ordered(given, labels, orders), settled, NodeDomains(owners=dict(owners)))


def update(
    before: NodeDomains, machines: Machines, given: Paths, labels: Sequence[str], orders: Iterable[Sequence[str]]
) -> NodeDomains:
    """Recompute the nodes' topology positions incrementally, reading only nodes whose objects changed since `before`.

    Nodes in `before` win conflicts. The result takes over the large `before.owners` dictionary, so `before` must not be
    reused.
    """
    return _places(machines, given, _ordered(given, labels, orders), before.paths, before)


def _ordered(given: Paths, labels: Sequence[str], orders: Iterable[Sequence[str]]) -> tuple[str, ...]:
    return (
        ()
        if given.levels
        else tuple(labels) or tuple(key for key in levels.merge_topology_label_orders(orders) if key != levels.CLIQUE)
    )


def _places(
    machines: Machines, given: Paths, ordered: tuple[str, ...], settled: Container[str], before: NodeDomains
) -> NodeDomains:
    known = before.readings if before.read_by == (given, ordered) else {}
    changed = {name for name, machine in machines.items() if (had := known.get(name)) is None or had[0] is not machine}
    removed = before.readings.keys() - machines.keys()
    readings = {**known, **{name: (machines[name], _read(machines[name], given, ordered)) for name in changed}}
    for name in removed:
        readings.pop(name, None)
    own = [readings[name][1] for name in machines]
    keys, shared = _paths(dict.fromkeys(own), given, ordered)
    shared = _made_distinct(shared, machines)
    paths = dict(zip(machines, map(shared.__getitem__, own), strict=True))

    # Nodes can only conflict through a GPU UUID or a name, so all other nodes need no check.
    owners = before.owners if before.readings else {}
    former: dict[str, str] = {}
    for name in removed | (before.readings.keys() & changed):
        former |= _disown(owners, name, before.readings[name][0])
    suspects = changed | (before.rejected.keys() & machines.keys())
    suspects |= {owners[gpu.uuid] for name in suspects for gpu in machines[name].gpus if gpu.uuid in owners}
    suspects |= _namesakes(paths, shared.values())
    checked = {name: paths[name] for name in filter(suspects.__contains__, paths)}
    rejected = dict(_misfits(machines, checked, settled, ChainMap(former, before.owners)))
    for name in checked:
        if name in rejected:
            _disown(owners, name, machines[name])
            del paths[name]
        else:
            owners |= {gpu.uuid: name for gpu in machines[name].gpus if gpu.uuid}
    return NodeDomains(levels.level_names_by_label(keys), paths, rejected, owners, readings, (given, ordered))


def _read(machine: nodes.NodeTopology, given: Paths, ordered: Sequence[str]) -> Reading:
    labels = dict(machine.labels)
    from_file = given.domains.get(machine.name, ("",) * len(given.levels))
    tpu_slice = labels.get(levels.NODE_POOL, "") if levels.TPU_TOPOLOGY in labels else ""
    path = (*from_file, *(levels.node_domain_for_label(machine, labels, key) for key in ordered))
    return _reading(path, levels.node_domain_for_label(machine, labels, levels.CLIQUE), tpu_slice)


def _paths(
    readings: Collection[Reading], given: Paths, ordered: tuple[str, ...]
) -> tuple[list[str], dict[Reading, tuple[str, ...]]]:
    """Return the level labels in use, including NVLink and TPU levels, and the nodes' domains at those levels."""
    every = (*given.levels, *ordered)
    paths = {reading: reading.path for reading in readings}
    if levels.CLIQUE not in ordered:
        cliques = {reading: reading.clique for reading in readings}
        every, paths = _with_level(levels.CLIQUE, cliques, every, paths)
    slices = {reading: reading.tpu_slice for reading in readings}
    if levels.NODE_POOL not in every and any(slices.values()):
        every, paths = _with_level(levels.NODE_POOL, slices, every, paths)
    used = [any(column) for column in zip(*paths.values(), strict=True)]
    narrowed = {name: tuple(itertools.compress(path, used)) for name, path in paths.items()}
    return list(itertools.compress(every, used)), narrowed


def _disown(owners: dict[str, str], name: str, machine: nodes.NodeTopology) -> dict[str, str]:
    """Remove a node's GPUs from the UUID-to-node mapping `owners`, and return the removed entries."""
    return {gpu.uuid: owners.pop(gpu.uuid) for gpu in machine.gpus if owners.get(gpu.uuid) == name}


def _namesakes(paths: Mapping[str, tuple[str, ...]], distinct: Collection[tuple[str, ...]]) -> set[str]:
    """Return the nodes that are named like a domain, or whose domain shares its name with a node or another level's domain."""
    level_of = {"cluster": -1}
    steps = (step for path in distinct for step in _steps(path))
    ambiguous = {step for step, level in steps if level_of.setdefault(step, level) != level}
    named = level_of.keys() & paths.keys()
    if not (ambiguous := ambiguous | named):
        return set()
    affected = {path for path in distinct if any(step in ambiguous for step, _ in _steps(path))}
    return named | {name for name, path in paths.items() if path in affected}


def _with_level(
    key: str, domains: Mapping[Reading, str], keys: tuple[str, ...], paths: Mapping[Reading, tuple[str, ...]]
) -> tuple[tuple[str, ...], dict[Reading, tuple[str, ...]]]:
    """Insert level `key` into `keys` and `paths`, at the finest position where no coarser level splits any of its `domains`."""
    above: dict[str, tuple[str, ...]] = {}
    for name, domain in domains.items():
        if domain:
            above[domain] = _common(above.get(domain, paths[name]), paths[name])
    place = min((len(shared) for shared in above.values()), default=len(keys))
    longer = {name: (*path[:place], domains[name], *path[place:]) for name, path in paths.items()}
    return (*keys[:place], key, *keys[place:]), longer


def _common(first: tuple[str, ...], other: tuple[str, ...]) -> tuple[str, ...]:
    """Return the longest common prefix of two paths."""
    differ = (i for i, (a, b) in enumerate(zip(first, other, strict=False)) if a != b)
    return first[: next(differ, min(len(first), len(other)))]


def _made_distinct(paths: Mapping[Reading, tuple[str, ...]], names: Iterable[str]) -> dict[Reading, tuple[str, ...]]:
    """Append the level number to each domain whose full name collides with a node or with a coarser domain.

    For example, a rack outside any block may legitimately have the same name as a block.
    """
    coarsest = dict.fromkeys((*names, "cluster"), -1)
    steps = [step for path in paths.values() for step in _steps(path)]
    for step, level in steps:
        if coarsest.setdefault(step, level) > level:
            coarsest[step] = level
    if all(coarsest[step] == level for step, level in steps):
        return dict(paths)
    return {name: tuple(_distinct(path, coarsest)) for name, path in paths.items()}


def _distinct(path: tuple[str, ...], coarsest: Mapping[str, int]) -> Iterator[str]:
    full = {level: step for step, level in _steps(path)}
    for level, domain in enumerate(path):
        yield f"{domain}.{level}" if domain and coarsest[full[level]] != level else domain


def _misfits(
    machines: Machines, paths: Mapping[str, tuple[str, ...]], settled: Container[str], owners: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield (node, reason) for nodes whose GPU UUIDs or domain names conflict with an earlier node. `settled` nodes win."""

    def rank(name: str) -> tuple[bool, bool]:  # a node joins before its GPUs are published
        taken = any(owners.get(gpu.uuid, name) != name for gpu in machines[name].gpus)
        return name not in settled, taken

    level_of: dict[str, int] = {"cluster": -1}  # the root
    owner: dict[str, str] = {}
    for name, path in sorted(paths.items(), key=lambda item: rank(item[0])):
        steps = dict(_steps(path))
        before = (step for step in steps if step in machines and (step in settled or name not in settled))
        other = next((owner[gpu.uuid] for gpu in machines[name].gpus if owner.get(gpu.uuid, name) != name), "")
        clash = next((step for step, level in steps.items() if level_of.get(step, level) != level), "")
        named_like_domain = name if name in level_of else ""
        if other:
            yield name, f"has a GPU with the same UUID as a GPU of node {other}"
        elif clash:
            yield (
                name,
                f"domain {clash} belongs to a different level on other nodes: label all nodes with the same levels",
            )
        elif taken := next(before, named_like_domain):
            yield name, f"domain {taken} has the name of a node"
        else:
            level_of |= steps
            owner |= {gpu.uuid: name for gpu in machines[name].gpus if gpu.uuid}


@functools.lru_cache(maxsize=1 << 13)
def _steps(path: tuple[str, ...]) -> tuple[tuple[str, int], ...]:
    """Return the full names of the domains on a path with their levels, as `fabrics.build_from_domain_paths` names them."""
    present = [level for level, domain in enumerate(path) if domain]
    return tuple(zip(itertools.accumulate(filter(None, path), "{}/{}".format), present, strict=True))
