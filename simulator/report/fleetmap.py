"""Racks, nodes and GPUs at one instant, coloured by state, as one SVG element without script."""

import html
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import gang_allocations
from scheduler.core.snapshot import snapshots

WIDTH = 1160
CELL, GAP = 9, 2
PAD, LABEL = 6, 16
GPU_LIMIT = 4_000
"""Above this many GPUs a cell is a whole node, shaded by the share in use."""

FREE, SHARED, BUSY, PARTITIONED, FAILED = range(5)
STATES = ("free", "shared, room left", "in use", "cut into partitions", "failed or cordoned")
SHADES = ("free", "up to a half in use", "over a half in use", "all in use", "failed or cordoned")
CLASSES = ("g-free", "g-shared", "g-busy", "g-mig", "g-failed")
SHADE_CLASSES = ("g-free", "g-low", "g-high", "g-busy", "g-failed")


TENANTS = 6
"""Tenants with a colour of their own, those with most GPUs."""

OTHERS = "h-other"


@dataclass(frozen=True, slots=True)
class Holder:
    """A job that holds GPUs: pairs of node and index."""

    job: str
    tenant: str
    gpus: tuple[tuple[int, int], ...]


def holders(several: Iterable[gang_allocations.PlacedGang]) -> list[Holder]:
    """Return who holds which GPU."""
    return [
        Holder(
            placed.gang.name,
            placed.gang.tenant,
            tuple((grant.node, gpu) for grant in placed.placement.grants for gpu in grant.gpus),
        )
        for placed in several
    ]


@dataclass(frozen=True, slots=True)
class Box:
    """The drawing of one rack: its name, its rows of GPU cells, and the node of each row."""

    name: str
    rows: tuple[NDArray[np.int8], ...]
    nodes: tuple[int, ...] = ()

    @property
    def width(self) -> int:
        """Return the width in pixels; names are cut to it."""
        return max(64, max(len(row) for row in self.rows) * (CELL + GAP) - GAP + 2 * PAD)

    @property
    def height(self) -> int:
        """Return the height in pixels."""
        return LABEL + len(self.rows) * (CELL + GAP) - GAP + PAD


@dataclass(frozen=True, slots=True)
class GpuHolders:
    """The job that holds each GPU, and the tenants' colours: in the order of `tenants`, or else by their GPUs."""

    holders: Sequence[Holder] = ()
    tenants: Sequence[str] = ()

    @property
    def by_gpu(self) -> dict[tuple[int, int], int]:
        """Return the number of the holder of each GPU; of several that share it, the last."""
        return {gpu: number for number, holder in enumerate(self.holders) for gpu in holder.gpus}

    @property
    def classes(self) -> dict[str, str]:
        """Return the class of each tenant that has a colour of its own."""
        gpus = Counter[str]()
        for holder in self.holders:
            gpus[holder.tenant] += len(holder.gpus)
        largest = (self.tenants or sorted(gpus, key=lambda tenant: (-gpus[tenant], tenant)))[:TENANTS]
        return {tenant: f"h-{number}" for number, tenant in enumerate(largest)}


def draw(
    snapshot: snapshots.Snapshot, limit: int = GPU_LIMIT, holders: Sequence[Holder] = (), tenants: Sequence[str] = ()
) -> str:
    """Draw the fleet as it is in the snapshot; GPUs that somebody holds have the colour of the tenant, and say the job."""
    coarse = snapshot.topology.total_gpus > limit
    gpu_holders = GpuHolders(() if coarse else holders, tenants)
    boxes = list(_shaded(snapshot) if coarse else _detailed(snapshot))
    x = y = shelf = 0
    parts: list[str] = []
    for each in boxes:
        if x and x + each.width > WIDTH:
            x, y, shelf = 0, y + shelf + 10, 0
        parts.append(_rack(each, (x, y), SHADE_CLASSES if coarse else CLASSES, gpu_holders))
        x, shelf = x + each.width + 10, max(shelf, each.height)
    size = f'viewBox="0 0 {WIDTH} {y + shelf + 1}" width="{WIDTH}"'
    return f'<svg class="fleet" role="img" aria-label="fleet map" {size}>{"".join(parts)}</svg>' + _legend(
        coarse, gpu_holders
    )


def gpu_states(snapshot: snapshots.Snapshot, node: int) -> NDArray[np.int8]:
    """Return the state of each GPU of a node."""
    count = int(snapshot.topology.gpus[node])
    free = snapshot.gpu_free[node, :count]
    states = np.where(free == snapshots.FULL, FREE, np.where(free > 0, SHARED, BUSY)).astype(np.int8)
    states[snapshot.slices_used[node, :count] > 0] = PARTITIONED
    broken = (int(snapshot.failed_gpus[node]) >> np.arange(count)) & 1
    states[broken.astype(bool) | (not snapshot.up[node])] = FAILED
    return states


def _racks(snapshot: snapshots.Snapshot) -> Iterator[tuple[str, Sequence[int]]]:
    """Yield the innermost domains above the nodes, in rank order, with their GPU nodes."""
    tree = snapshot.topology.tree
    members: dict[int, list[int]] = {}
    for node, vertex in enumerate(tree.vertex.tolist()):
        if snapshot.topology.gpus[node]:
            members.setdefault(int(tree.parent[vertex]), []).append(node)
    for vertex, nodes in members.items():
        yield tree.names[vertex], nodes


def _detailed(snapshot: snapshots.Snapshot) -> Iterator[Box]:
    for name, nodes in _racks(snapshot):
        yield Box(name, tuple(gpu_states(snapshot, node) for node in nodes), tuple(nodes))


def _shaded(snapshot: snapshots.Snapshot) -> Iterator[Box]:
    """Yield racks whose cells are nodes, 16 to a row."""
    for name, nodes in _racks(snapshot):
        shades = [_shade(gpu_states(snapshot, node), snapshot.gpu_free[node]) for node in nodes]
        cells = np.array(shades, dtype=np.int8)
        yield Box(name, tuple(cells[i : i + 16] for i in range(0, len(cells), 16)))


def _shade(states: NDArray[np.int8], free: NDArray[np.int32]) -> int:
    """Return the class of a node by the share of its GPU milli that is in use."""
    if bool((states == FAILED).all()):
        return 4
    used = 1 - float(free.sum()) / (snapshots.FULL * len(states))
    if used == 0:
        return 0
    if used <= 0.5:
        return 1
    return 2 if used < 1 else 3


def _rack(box: Box, corner: tuple[int, int], classes: Sequence[str], gpu_holders: GpuHolders) -> str:
    """Draw one rack: frame, name, one path per job, and one per state that holds all other cells of that state."""
    x, y = corner
    by_gpu, colours = gpu_holders.by_gpu, gpu_holders.classes
    jobs: dict[int, list[str]] = {}
    short = box.name if len(box.name) * 6 <= box.width - 8 else "…" + box.name[-(box.width - 14) // 6 :]
    paths: dict[int, list[str]] = {}
    for r, row in enumerate(box.rows):
        top = y + LABEL + r * (CELL + GAP)
        for c, cell in enumerate(row.tolist()):
            holder = by_gpu.get((box.nodes[r], c)) if box.nodes else None
            drawn = paths.setdefault(cell, []) if holder is None else jobs.setdefault(holder, [])
            drawn.append(f"M{x + PAD + c * (CELL + GAP)} {top}h{CELL}v{CELL}h-{CELL}z")
    cells = "".join(f'<path class="{classes[s]}" d="{"".join(d)}"/>' for s, d in sorted(paths.items()) if d)
    for number, d in sorted(jobs.items()):
        holder_of = gpu_holders.holders[number]
        title = html.escape(f"{holder_of.job}, {holder_of.tenant}")
        colour = colours.get(holder_of.tenant, OTHERS)
        cells += f'<path class="{colour}" d="{"".join(d)}"><title>{title}</title></path>'
    return (
        f"<g><title>{html.escape(box.name)}</title>"
        f'<rect class="rack" x="{x + 0.5}" y="{y + 0.5}" width="{box.width}" height="{box.height}" rx="3"/>'
        f'<text x="{x + PAD}" y="{y + 12}">{html.escape(short)}</text>{cells}</g>'
    )


def _legend(coarse: bool, gpu_holders: GpuHolders) -> str:
    words: tuple[str, ...] = SHADES if coarse else STATES
    classes: tuple[str, ...] = SHADE_CLASSES if coarse else CLASSES
    if gpu_holders.holders:
        tenants = gpu_holders.classes
        others = {holder.tenant for holder in gpu_holders.holders} - set(tenants)
        more = ((f"{len(others)} other tenants", OTHERS),) if others else ()
        names = [*((html.escape(tenant), colour) for tenant, colour in tenants.items()), *more]
        names += [(word, colour) for word, colour in zip(STATES, CLASSES, strict=True) if colour != "g-busy"]
        words, classes = tuple(name for name, _ in names), tuple(colour for _, colour in names)
    unit = "one cell is a node" if coarse else "each cell is a GPU, and each row is a node"
    keys = "".join(f'<span><i class="{c}"></i>{w}</span>' for w, c in zip(words, classes, strict=True))
    return f'<p class="legend">{keys}<span>{unit}</span></p>'
