"""Maps a pod's device requests onto GPUs, for pods with several shares or with requests that select different GPUs.

Such a mapping is a layout, and the requests on one GPU are its load. As in Kubernetes, the devices of one request are
distinct, but shares of different requests may use the same GPU. A grant holds the same fraction of each of a pod's
GPUs, so it uses the fraction of the largest load.

A constraint on only some of the GPUs expands a layout into several. Each node's GPUs are grouped by the constrained
attribute, and each variant restricts the constrained GPUs to different groups.
"""

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import devices, node_constraints, requests
from scheduler.core.placement.feasibility import matchings
from scheduler.inputs.claims import constraints, device_catalog, needs, request_configs
from scheduler.inputs.objects import claims, resource_slices

MAX_VARIANTS = 32
"""The maximum number of layout variants returned for a pod with constraints."""

MAX_TRIED = 1024
"""The maximum number of group assignments examined per layout."""

type Groups = dict[str, tuple[frozenset[str], ...]]
"""Each node's GPU names, grouped by their value of an attribute."""

type GroupAssignment = tuple[tuple[int, str, range], ...]
"""A group assignment. Each entry has a load's index, an attribute, and the groups that its GPU may come from."""

type Load = tuple[needs.Need, ...]
"""The requests served by one GPU: a whole-GPU request, or one or more shares."""


@dataclass(frozen=True, slots=True)
class Layout:
    """An assignment of a pod's device requests to GPUs. `loads` lists the requests on each GPU."""

    loads: tuple[Load, ...]

    @property
    def milli(self) -> int:
        """Return the milli-GPUs that the pod uses on its most heavily used GPU.

        A grant has one sharing mode, so a pod with several keeps its GPUs to itself.
        """
        mixed = len({load[0].sharing for load in self.loads}) > 1
        return devices.WHOLE_GPU_MILLI if mixed else max(map(_milli, self.loads))

    @property
    def sharing(self) -> str:
        """Return the sharing mode that other pods on its GPUs must have."""
        return self.loads[0][0].sharing if self.milli < devices.WHOLE_GPU_MILLI else ""

    @property
    def parts(self) -> tuple[requests.GpuPart, ...]:
        """Return the pod's GPUs for the placement engine, as a count for each distinct set of requirements."""
        alike = Counter((is_shared(load), needs.narrowed(load) or (), _closed(load)) for load in self.loads)
        return tuple(sorted(requests.GpuPart(count, *rest) for rest, count in alike.items()))


def of(
    specs: Mapping[str, claims.Spec], wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> tuple[Layout, ...]:
    """Return the useful assignments of a pod's requests to GPUs, those that allocate the least capacity first.

    The result is empty for MIG partitions, for extended resources, and if a count of identical GPUs describes the pod.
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
    kept = _preparable(kept)
    kept.sort(key=lambda layout: len(layout.loads) * layout.milli)
    if not (rules and kept):
        return tuple(kept)
    assignments = (
        (layout, assignment)
        for layout in kept
        for assignment in itertools.islice(_group_assignments(layout, rules, catalog), MAX_TRIED)
    )
    able = itertools.islice((each for each in assignments if _fits(*each, catalog)), MAX_VARIANTS)
    # If none fits, keep one anyway, so that the pod waits for a suitable node or falls back to its next alternative.
    chosen = list(able) or [(kept[0], next(_group_assignments(kept[0], rules, catalog)))]
    return tuple(_narrowed(layout, assignment, catalog) for layout, assignment in chosen)


def _preparable(layouts: list[Layout]) -> list[Layout]:
    """Return the layouts that the driver accepts, or raise `RequestError` if it refuses all."""
    accepted, refusal = [], None
    for layout in layouts:
        try:
            request_configs.check_daemons(layout.loads)
            accepted.append(layout)
        except needs.RequestError as error:
            refusal = error
    if refusal and not accepted:
        raise refusal
    return accepted


def closed_on(load: Load, node: str) -> set[str]:
    """Return the names of a node's GPUs that any request in `load` excludes."""
    own = (name for need in load for name in need.closed if name.startswith(f"{node}/"))
    return {gpu for name in own for gpu in name.rpartition("/")[2].split(",")}


def _group_assignments(
    layout: Layout, rules: Sequence[constraints.Narrowing], catalog: device_catalog.Catalog
) -> Iterator[GroupAssignment]:
    """Yield ways to assign a pod's GPUs to groups with equal attribute values, such as NUMA nodes, that meet all constraints.

    Every valid choice of GPUs is covered by some assignment.
    """
    each = (list(itertools.islice(_assignments_for_constraint(layout, rule, catalog), MAX_TRIED)) for rule in rules)
    return (tuple(itertools.chain(*combination)) for combination in itertools.product(*each))


def _assignments_for_constraint(
    layout: Layout, rule: constraints.Narrowing, catalog: device_catalog.Catalog
) -> Iterator[GroupAssignment]:
    """Yield ways to assign a pod's GPUs to groups with equal attribute values, such as NUMA nodes, that meet one constraint.

    A match constraint puts all its GPUs in one group. A distinct constraint gives each GPU its own range of groups.
    """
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
    """Yield the permutations of a pod's GPU positions `places`, skipping those that only swap GPUs with equal requests."""
    if not places:
        yield ()
    for first in {layout.loads[place]: place for place in reversed(places)}.values():
        for rest in _orders(layout, [place for place in places if place != first]):
            yield first, *rest


def _groups(attribute: str, catalog: device_catalog.Catalog) -> Groups:
    if attribute not in catalog.groups:
        differs = attribute.rpartition("/")[2] in resource_slices.IDENTITIES
        groups = catalog.groups[attribute] = {}
        for device_set, machines in zip(catalog.device_sets, catalog.machines, strict=True):
            alike: dict[str, set[str]] = {}
            for own in machines:
                if differs or not alike:
                    alike = {}
                    for name in (name for name, device in device_set.devices.items() if device.kind == "gpu"):
                        alike.setdefault(repr(constraints.value(device_set, own, name, attribute)), set()).add(name)
                groups[own.topology.name] = tuple(map(frozenset, alike.values()))
    return catalog.groups[attribute]


def _outside(groups: Sequence[frozenset[str]], run: range) -> set[str]:
    return {gpu for number, group in enumerate(groups) if number not in run for gpu in group}


def _fits(layout: Layout, assignment: GroupAssignment, catalog: device_catalog.Catalog) -> bool:
    """Return whether any node, if empty, has a matching GPU for each of a pod's GPUs within the groups of `assignment`.

    A group is a node's GPUs with the same value of an attribute, such as the NUMA node.
    """
    for row, (device_set, machines) in enumerate(zip(catalog.device_sets, catalog.machines, strict=True)):
        suiting = [
            set(device_set.devices).intersection(*(catalog.match(n.wanted).devices[row] for n in load))
            for load in layout.loads
        ]
        for place, attribute, run in assignment:
            suiting[place] -= _outside(_groups(attribute, catalog)[machines[0].topology.name], run)
        wishes = [[place for place, name in enumerate(device_set.devices) if name in names] for names in suiting]
        if matchings.match_requests_to_gpus(wishes, 1, [1] * len(device_set.devices)):
            return True
    return False


def _narrowed(layout: Layout, assignment: GroupAssignment, catalog: device_catalog.Catalog) -> Layout:
    """Restrict each of a pod's GPUs to its groups in `assignment`: GPUs with equal attribute values, like a NUMA node."""
    loads = list(layout.loads)
    for place, attribute, run in assignment:
        others = ((node, _outside(groups, run)) for node, groups in _groups(attribute, catalog).items())
        closed = (node_constraints.format_device_exclusion(node, gpus) for node, gpus in others if gpus)
        first, *rest = loads[place]
        loads[place] = (replace(first, closed=(*first.closed, *closed)), *rest)
    return Layout(tuple(loads))


def are_possible(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether the requests accept a common GPU model, or some node has an acceptable model for each."""
    if len({need.is_for_cards for need in wanted if need.kind in ("gpu", "mig")}) > 1:
        return False  # The cards beside GPUs are only counted.
    return _have_a_model(wanted) or _meet(wanted, catalog)


def is_shared(load: Sequence[needs.Need]) -> bool:
    """Return whether any of the requests is for a fraction of a GPU."""
    return any(need.milli < devices.WHOLE_GPU_MILLI for need in load)


def _spread(
    specs: Mapping[str, claims.Spec], gpus: Sequence[needs.Need], count: int, catalog: device_catalog.Catalog
) -> Layout | None:
    """Pack requests onto `count` GPUs, largest first and each onto the emptiest. Return None if they do not fit."""
    loads: list[Load] = [()] * count
    for need in sorted(gpus, key=lambda need: (-need.milli, -need.count)):
        able = [gpu for gpu, load in enumerate(loads) if not load or _may_join(specs, need, load, catalog)]
        if len(able) < need.count:
            return None
        for gpu in sorted(able, key=lambda gpu: _milli(loads[gpu]))[: need.count]:
            loads[gpu] += (need,)
    return Layout(tuple(loads))


def _may_join(specs: Mapping[str, claims.Spec], need: needs.Need, load: Load, catalog: device_catalog.Catalog) -> bool:
    """Return whether capacity, selectors and constraints let `need` share a GPU with the requests in `load`."""
    if _milli(load) + need.milli > devices.WHOLE_GPU_MILLI or not _have_a_model((need, *load)):
        return False
    if need.sharing != load[0].sharing:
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
    """Return whether a single node has an acceptable GPU model for every request."""
    models = (
        {each.sort for each in device_set.devices.values() if each.kind != "accelerator"}
        for device_set in catalog.device_sets
    )
    return any(all(need.models is None or own.intersection(need.models) for need in wanted) for own in models)


def _milli(load: Load) -> int:
    return sum(need.milli for need in load)


def _closed(load: Load) -> tuple[str, ...]:
    return tuple(sorted({name for need in load for name in need.closed if "/" in name}))
