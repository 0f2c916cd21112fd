"""Where the machines stand: which labels make levels, and the domains of every node."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.model import levels, nodes


@dataclass(frozen=True, slots=True)
class Paths:
    """A fabric file: the domains of every node, coarsest first, as many as there are levels; "" leaves one out."""

    levels: tuple[str, ...] = ()
    domains: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NodeDomains:
    """The tree of domains as paths.

    Attributes
    ----------
    named : dict of label to level
        Coarsest first; only labels that some node has.
    paths : dict of node to domains
        One entry per level, "" where the node's branch leaves it out.
    rejected : dict of node to reason
        Nodes that no tree can hold beside those before them.
    owners : dict of uuid to node
        Of the GPUs of all nodes on `paths`.
    """

    named: Mapping[str, str] = field(default_factory=dict)
    paths: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    rejected: Mapping[str, str] = field(default_factory=dict)
    owners: Mapping[str, str] = field(default_factory=dict)


Machines = Mapping[str, nodes.NodeTopology]


def places(
    machines: Machines,
    given: Paths,
    labels: Sequence[str] = (),
    orders: Iterable[Sequence[str]] = (),
    settled: Container[str] = frozenset(),
    owners: Mapping[str, str] = {},
) -> NodeDomains:
    """Return where machines stand.

    Parameters
    ----------
    given : Paths
        Takes the place of all labels where it has levels.
    labels : sequence of str
        Node labels, coarsest first; empty merges `orders` and the conventions.
    settled : container of str
        Nodes that stand already: where two contradict each other, the newcomer is left out.
    owners : dict of uuid to node
        Which of them had each GPU.

    Notes
    -----
    NVLink domains and TPU slices are levels in any case. Where `labels` does not say which, it is the finest that holds
    them whole.
    """
    ordered: tuple[str, ...] = ()
    if not given.levels:
        ordered = tuple(labels) or tuple(key for key in levels.merge(orders) if key != levels.CLIQUE)
    every = (*given.levels, *ordered)
    nothing = ("",) * len(given.levels)
    paths = {
        name: (*given.domains.get(name, nothing), *_domains(machine, ordered)) for name, machine in machines.items()
    }
    if levels.CLIQUE not in ordered:
        cliques = {name: levels.domain(each, dict(each.labels), levels.CLIQUE) for name, each in machines.items()}
        every, paths = _with_level(levels.CLIQUE, cliques, every, paths)
    if levels.NODE_POOL not in every and any((slices := _tpu_slices(machines)).values()):
        every, paths = _with_level(levels.NODE_POOL, slices, every, paths)
    used = [i for i, column in enumerate(zip(*paths.values(), strict=True)) if any(column)]
    narrowed = {name: tuple(path[i] for i in used) for name, path in paths.items()}
    narrowed = _made_distinct(narrowed)
    rejected = dict(_misfits(machines, narrowed, settled, owners))
    kept = {name: path for name, path in narrowed.items() if name not in rejected}
    uuids = {gpu.uuid: name for name in kept for gpu in machines[name].gpus if gpu.uuid}
    return NodeDomains(levels.names([every[i] for i in used]), kept, rejected, uuids)


def _tpu_slices(machines: Machines) -> dict[str, str]:
    """Return the TPU slice of each node, "" for none."""
    labelled = ((name, dict(machine.labels)) for name, machine in machines.items())
    return {name: own.get(levels.NODE_POOL, "") if levels.TPU_TOPOLOGY in own else "" for name, own in labelled}


def _with_level(
    key: str, domains: Mapping[str, str], keys: tuple[str, ...], paths: Mapping[str, tuple[str, ...]]
) -> tuple[tuple[str, ...], dict[str, tuple[str, ...]]]:
    """Add a level with the domain of each node: the finest one at which no domain is torn apart by the levels above it."""
    above: dict[str, tuple[str, ...]] = {}
    for name, domain in domains.items():
        if domain:
            above[domain] = _common(above.get(domain, paths[name]), paths[name])
    place = min((len(shared) for shared in above.values()), default=len(keys))
    longer = {name: (*path[:place], domains[name], *path[place:]) for name, path in paths.items()}
    return (*keys[:place], key, *keys[place:]), longer


def _common(first: tuple[str, ...], other: tuple[str, ...]) -> tuple[str, ...]:
    """Return the beginning that two paths share."""
    differ = (i for i, (a, b) in enumerate(zip(first, other, strict=False)) if a != b)
    return first[: next(differ, min(len(first), len(other)))]


def _domains(machine: nodes.NodeTopology, keys: Sequence[str]) -> tuple[str, ...]:
    labels = dict(machine.labels)
    return tuple(levels.domain(machine, labels, key) for key in keys)


def _made_distinct(paths: Mapping[str, tuple[str, ...]]) -> dict[str, tuple[str, ...]]:
    """Add the number of the level to a domain whose full name means a node, or a coarser domain on other nodes.

    A rack named like a block is no contradiction where its branch has no blocks.
    """
    coarsest = dict.fromkeys((*paths, "cluster"), -1)
    for path in paths.values():
        for step, level in _steps(path):
            coarsest[step] = min(level, coarsest.get(step, level))
    return {name: tuple(_distinct(path, coarsest)) for name, path in paths.items()}


def _distinct(path: tuple[str, ...], coarsest: Mapping[str, int]) -> Iterator[str]:
    full = {level: step for step, level in _steps(path)}
    for level, domain in enumerate(path):
        yield f"{domain}.{level}" if domain and coarsest[full[level]] != level else domain


def _misfits(
    machines: Machines, paths: Mapping[str, tuple[str, ...]], settled: Container[str], owners: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield the nodes that contradict those before them, settled ones first, with the reason."""

    def rank(name: str) -> tuple[bool, bool]:  # a node is there before its GPUs are published
        taken = any(owners.get(gpu.uuid, name) != name for gpu in machines[name].gpus)
        return name not in settled, taken

    level_of: dict[str, int] = {"cluster": -1}  # the root
    owner: dict[str, str] = {}
    for name, path in sorted(paths.items(), key=lambda item: rank(item[0])):
        steps = dict(_steps(path))
        before = (step for step in steps if step in machines and (step in settled or name not in settled))
        other = next((owner[gpu.uuid] for gpu in machines[name].gpus if owner.get(gpu.uuid, name) != name), "")
        clash = next((step for step, level in steps.items() if level_of.get(step, level) != level), "")
        if other:
            yield name, f"has a GPU with the uuid of one in node {other}"
        elif clash:
            yield name, f"domain {clash} is of another level on other nodes: label all nodes with the same levels"
        elif taken := next(before, name if name in level_of else ""):
            yield name, f"domain {taken} has the name of a node"
        else:
            level_of |= steps
            owner |= {gpu.uuid: name for gpu in machines[name].gpus if gpu.uuid}


def _steps(path: tuple[str, ...]) -> Iterator[tuple[str, int]]:
    """Yield the full names of the domains on a path with their levels, as `fabrics.from_paths` names them."""
    above = ""
    for level, domain in enumerate(path):
        if domain:
            above = f"{above}/{domain}" if above else domain
            yield above, level
