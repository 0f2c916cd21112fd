"""How the requests of a pod lie on GPUs, where it has several shares or its requests mean different GPUs.

As in Kubernetes, the devices of one request differ, and shares of different requests may be of one GPU. A plan holds the same
part of each GPU of a pod, which is what the pod takes of the fullest.

A constraint on only some GPUs makes several layouts of one. The GPUs of each node are numbered in groups that agree in the
attribute, and each layout keeps the concerned GPUs to other groups.
"""

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.claims import constraints, device_catalog, needs
from scheduler.model import devices, node_admission, requests
from scheduler.objects import claims, resource_slices
from scheduler.placement.feasibility import matchings

MAX_WAYS = 32
"""Layouts that are kept of those which fulfil constraints."""

MAX_TRIED = 1024
"""Ways to fulfil constraints that are looked at for one layout."""

Groups = dict[str, tuple[frozenset[str], ...]]
"""By node its GPUs that agree in an attribute, group by group."""

Way = tuple[tuple[int, str, range], ...]
"""For some loads, by their place: an attribute, and the numbers of its groups from which the GPU may be."""

Load = tuple[needs.Need, ...]
"""The requests that have one GPU, or a share of it each."""


@dataclass(frozen=True, slots=True)
class Layout:
    """One way to put the requests of a pod on GPUs, with a load for each GPU."""

    loads: tuple[Load, ...]

    @property
    def milli(self) -> int:
        """Return what the fullest GPU gives."""
        return max(map(_milli, self.loads))

    @property
    def parts(self) -> tuple[requests.GpuPart, ...]:
        """Return the GPUs as the engine chooses them."""
        alike = Counter((is_shared(load), needs.narrowed(load) or (), _closed(load)) for load in self.loads)
        return tuple(sorted(requests.GpuPart(count, *rest) for rest, count in alike.items()))


def of(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> tuple[Layout, ...]:
    """Return a layout for each number of GPUs that is of use, those that hold least first.

    There is none for partitions, for GPUs of a device plugin, and where a number of equal GPUs says all.
    """
    gpus = [need for need in wanted if need.kind in ("gpu", "mig")]
    total = sum(need.count for need in gpus)
    if total < 2 or any(need.kind == "mig" or not need.claim for need in gpus):
        return ()
    common = _have_a_model(gpus)
    rules = constraints.for_layouts(specs, wanted, catalog)
    differ = bool(rules) or not common or len({_closed((need,)) for need in gpus}) > 1
    if not (differ or is_shared(gpus)) or not (common or _meet(gpus, catalog)):
        return ()
    kept: list[Layout] = []
    for count in range(max(need.count for need in gpus), total + 1):
        layout = _spread(specs, gpus, count, catalog)
        if layout is not None and (differ or not kept or layout.milli < kept[-1].milli):
            kept.append(layout)
    kept.sort(key=lambda layout: len(layout.loads) * layout.milli)
    if not (rules and kept):
        return tuple(kept)
    ways = ((layout, way) for layout in kept for way in itertools.islice(_ways(layout, rules, catalog), MAX_TRIED))
    able = itertools.islice((each for each in ways if _fits(*each, catalog)), MAX_WAYS)
    # One that fits nowhere has the pod wait for such a node, or get its next alternative.
    chosen = list(able) or [(kept[0], next(_ways(kept[0], rules, catalog)))]
    return tuple(_narrowed(layout, way, catalog) for layout, way in chosen)


def closed_on(load: Load, node: str) -> set[str]:
    """Return the GPUs of a node that are closed to a load."""
    own = (name for need in load for name in need.closed if name.startswith(f"{node}/"))
    return {gpu for name in own for gpu in name.rpartition("/")[2].split(",")}


def _ways(layout: Layout, rules: Sequence[constraints.Narrowing], catalog: device_catalog.Catalog) -> Iterator[Way]:
    """Yield ways to fulfil all constraints; every choice of GPUs that fulfils them suits one."""
    each = (list(itertools.islice(_ways_of(layout, rule, catalog), MAX_TRIED)) for rule in rules)
    return (tuple(itertools.chain(*ways)) for ways in itertools.product(*each))


def _ways_of(layout: Layout, rule: constraints.Narrowing, catalog: device_catalog.Catalog) -> Iterator[Way]:
    """Yield the ways of one constraint: each group for GPUs that agree, runs of groups side by side for those that differ."""
    places = [place for place, load in enumerate(layout.loads) if any(need in rule.concerned for need in load)]
    most = max(map(len, _groups(rule.attribute, catalog).values()), default=0)
    if not rule.distinct:
        for group in range(max(most, 1)):
            yield tuple((place, rule.attribute, range(group, group + 1)) for place in places)
        return
    most = max(most, len(places))
    for order in _orders(layout, places):
        for cuts in itertools.combinations(range(1, most), len(places) - 1):
            runs = itertools.starmap(range, itertools.pairwise((0, *cuts, most)))
            yield tuple((place, rule.attribute, run) for place, run in zip(order, runs, strict=True))


def _orders(layout: Layout, places: Sequence[int]) -> Iterator[tuple[int, ...]]:
    """Yield the orders of some loads, without those in which only equal ones have swapped."""
    if not places:
        yield ()
    for first in {layout.loads[place]: place for place in reversed(places)}.values():
        for rest in _orders(layout, [place for place in places if place != first]):
            yield first, *rest


def _groups(attribute: str, catalog: device_catalog.Catalog) -> Groups:
    if attribute not in catalog.groups:
        differs = attribute.rpartition("/")[2] in resource_slices.IDENTITIES
        groups = catalog.groups[attribute] = {}
        for shape, machines in zip(catalog.shapes, catalog.machines, strict=True):
            alike: dict[str, set[str]] = {}
            for own in machines:
                if differs or not alike:
                    alike = {}
                    for name in (name for name, device in shape.devices.items() if device.kind == "gpu"):
                        alike.setdefault(repr(constraints.value(shape, own, name, attribute)), set()).add(name)
                groups[own.topology.name] = tuple(map(frozenset, alike.values()))
    return catalog.groups[attribute]


def _outside(groups: Sequence[frozenset[str]], run: range) -> set[str]:
    return {gpu for number, group in enumerate(groups) if number not in run for gpu in group}


def _fits(layout: Layout, way: Way, catalog: device_catalog.Catalog) -> bool:
    """Return whether an empty node of some shape has GPUs for a way."""
    for row, (shape, machines) in enumerate(zip(catalog.shapes, catalog.machines, strict=True)):
        suiting = [
            set(shape.devices).intersection(*(catalog.match(n.wanted).devices[row] for n in load))
            for load in layout.loads
        ]
        for place, attribute, run in way:
            suiting[place] -= _outside(_groups(attribute, catalog)[machines[0].topology.name], run)
        wishes = [[place for place, name in enumerate(shape.devices) if name in names] for names in suiting]
        if matchings.match(wishes, 1, [1] * len(shape.devices)):
            return True
    return False


def _narrowed(layout: Layout, way: Way, catalog: device_catalog.Catalog) -> Layout:
    """Return a layout to whose loads the GPUs outside of their groups are closed."""
    loads = list(layout.loads)
    for place, attribute, run in way:
        others = ((node, _outside(groups, run)) for node, groups in _groups(attribute, catalog).items())
        closed = (node_admission.gpus_of(node, gpus) for node, gpus in others if gpus)
        first, *rest = loads[place]
        loads[place] = (replace(first, closed=(*first.closed, *closed)), *rest)
    return Layout(tuple(loads))


def are_possible(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether one node can have the GPU models of all needs."""
    return _have_a_model(wanted) or _meet(wanted, catalog)


def is_shared(load: Sequence[needs.Need]) -> bool:
    """Return whether any of some needs is for a part of a GPU."""
    return any(need.milli < devices.WHOLE_GPU_MILLI for need in load)


def _spread(
    specs: Mapping[str, claims.Spec], gpus: Sequence[needs.Need], count: int, catalog: device_catalog.Catalog
) -> Layout | None:
    """Put needs on so many GPUs, the largest first and each on the emptiest; None if they do not fit."""
    loads: list[Load] = [()] * count
    for need in sorted(gpus, key=lambda need: (-need.milli, -need.count)):
        able = [gpu for gpu, load in enumerate(loads) if not load or _may_join(specs, need, load, catalog)]
        if len(able) < need.count:
            return None
        for gpu in sorted(able, key=lambda gpu: _milli(loads[gpu]))[: need.count]:
            loads[gpu] += (need,)
    return Layout(tuple(loads))


def _may_join(specs: Mapping[str, claims.Spec], need: needs.Need, load: Load, catalog: device_catalog.Catalog) -> bool:
    """Return whether a share can be of a GPU that others have."""
    if _milli(load) + need.milli > devices.WHOLE_GPU_MILLI or not _have_a_model((need, *load)):
        return False
    for rule in specs[need.claim].constraints:
        concerned = [each for each in (need, *load) if constraints.concerns(rule, each.request)]
        own = [each for each in concerned if each.claim == need.claim]
        if rule.get("distinctAttribute") and len(own) > 1:
            return False
    by_shape = zip(*(catalog.match(each.wanted).devices for each in (need, *load)), strict=True)
    return any(first.intersection(*rest) for first, *rest in by_shape)


def _have_a_model(wanted: Sequence[needs.Need]) -> bool:
    named = [set(need.models) for need in wanted if need.models is not None]
    return not named or bool(set.intersection(*named))


def _meet(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether some node has a GPU model for each need."""
    models = ({device.sort for device in shape.devices.values()} for shape in catalog.shapes)
    return any(all(need.models is None or own.intersection(need.models) for need in wanted) for own in models)


def _milli(load: Load) -> int:
    return sum(need.milli for need in load)


def _closed(load: Load) -> tuple[str, ...]:
    return tuple(sorted({name for need in load for name in need.closed if "/" in name}))
