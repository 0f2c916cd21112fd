"""Maps a pod's device requests onto GPUs, for pods with several shares or with requests that select different GPUs.

Such a mapping is a layout, and the requests on one GPU are its load. As in Kubernetes, the devices of one request are
distinct, but shares of different requests may use the same GPU. A grant holds the same fraction of each of a pod's
GPUs, so it uses the fraction of the largest load.
"""

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from scheduler.core.model import devices, node_constraints, requests
from scheduler.inputs.claims import constraints, device_catalog, needs, request_configs
from scheduler.inputs.objects import claims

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
    differ = _select_different_gpus(gpus, catalog)
    if not (differ or is_shared(gpus)) or not (_have_a_model(gpus) or _meet(gpus, catalog)):
        return ()
    # A constraint on only some of the shares may need them on GPUs of their own.
    differ |= any(len(rule.concerned) < len(gpus) for rule in constraints.of(specs, gpus))
    derives = len({need.derived for need in gpus}) > 1
    kept: list[Layout] = []
    for count in range(max(need.count for need in gpus), total + 1):
        layout = _spread(specs, gpus, count, catalog)
        if layout is not None and (differ or not kept or layout.milli < kept[-1].milli):
            kept.append(layout)
        elif layout is None and derives and (joined := _spread(specs, gpus, count, catalog, joins_derived=True)):
            kept.append(joined)
            differ = True  # The derived values may turn out equal, so the larger layouts are needed too.
    return tuple(sorted(_preparable(kept), key=lambda layout: len(layout.loads) * layout.milli))


def omit_constrained_groupings(
    layouts: Sequence[Layout],
    specs: Mapping[str, claims.Spec],
    rules: Sequence[constraints.Narrowing],
    catalog: device_catalog.Catalog,
) -> bool:
    """Return whether the constraints `rules` might be met by a grouping of the shares that is not among `layouts`.

    `of` returns one layout for each number of GPUs, which covers every grouping only if at most one pair of requests can
    share a GPU.
    """
    gpus = list(dict.fromkeys(need for layout in layouts[:1] for load in layout.loads for need in load))
    covered = {sum(need in rule.concerned for need in gpus) for rule in rules} - {0}
    if not covered or (covered == {len(gpus)} and not _select_different_gpus(gpus, catalog)):
        return False
    pairs = [(a, b) for a, b in itertools.combinations(gpus, 2) if _may_join(specs, a, (b,), catalog, True)]
    return len(pairs) > 1 or any(len(layouts) <= min(a.count, b.count) for a, b in pairs)


def _select_different_gpus(gpus: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    return (
        not _have_a_model(gpus)
        or needs.select_different_devices(gpus)
        or _select_different_models_of_a_node(gpus, catalog)
    )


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


def closed_on(load: Load, node: str) -> frozenset[str]:
    """Return the names of a node's GPUs that any request in `load` excludes."""
    own = (name for need in load for name in need.closed if name.startswith(f"{node}/"))
    return node_constraints.excluded_devices_by_node(own).get(node, frozenset())


def are_possible(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether the requests accept a common GPU model, or some node has an acceptable model for each."""
    if len({need.is_for_cards for need in wanted if need.kind in ("gpu", "mig")}) > 1:
        return False  # The cards beside GPUs are only counted.
    return _have_a_model(wanted) or _meet(wanted, catalog)


def is_shared(load: Sequence[needs.Need]) -> bool:
    """Return whether any of the requests is for a fraction of a GPU."""
    return any(need.milli < devices.WHOLE_GPU_MILLI for need in load)


def _spread(
    specs: Mapping[str, claims.Spec],
    gpus: Sequence[needs.Need],
    count: int,
    catalog: device_catalog.Catalog,
    joins_derived: bool = False,
) -> Layout | None:
    """Pack requests onto `count` GPUs, largest first and each onto the emptiest. Return None if they do not fit."""
    loads: list[Load] = [()] * count
    for need in sorted(gpus, key=lambda need: (-need.milli, -need.count)):
        able = [
            gpu for gpu, load in enumerate(loads) if not load or _may_join(specs, need, load, catalog, joins_derived)
        ]
        if len(able) < need.count:
            return None
        for gpu in sorted(able, key=lambda gpu: _milli(loads[gpu]))[: need.count]:
            loads[gpu] += (need,)
    return Layout(tuple(loads))


def _may_join(
    specs: Mapping[str, claims.Spec], need: needs.Need, load: Load, catalog: device_catalog.Catalog, joins_derived: bool
) -> bool:
    """Return whether capacity, selectors and constraints let `need` share a GPU with the requests in `load`.

    With `joins_derived`, requests that derive a distinct attribute in different ways may share one.
    """
    if _milli(load) + need.milli > devices.WHOLE_GPU_MILLI or not _have_a_model((need, *load)):
        return False
    if need.sharing != load[0].sharing:
        return False
    for rule in specs[need.claim].constraints:
        concerned = [each for each in (need, *load) if constraints.concerns(rule, each.request)]
        own = [each for each in concerned if each.claim == need.claim]
        if (attribute := rule.get("distinctAttribute")) and len(own) > 1:
            ways = {dict(each.derived).get(attribute) for each in own}
            if not joins_derived or len(ways) < len(own):
                return False
    by_shape = zip(*(catalog.match(each.wanted).devices for each in (need, *load)), strict=True)
    return any(first.intersection(*rest) for first, *rest in by_shape)


def _have_a_model(wanted: Sequence[needs.Need]) -> bool:
    named = [set(need.models) for need in wanted if need.models is not None]
    return not named or bool(set.intersection(*named))


def _meet(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether a single node has an acceptable GPU model for every request."""
    return any(
        all(_accepted(need, own) for need in wanted if need.models is not None) for own in _models_of_nodes(catalog)
    )


def _select_different_models_of_a_node(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> bool:
    """Return whether a node has a model for every request, and one that only some of them accept."""
    if len({need.models for need in wanted}) < 2:
        return False
    by_node = ({_accepted(need, own) for need in wanted} for own in _models_of_nodes(catalog))
    return any(len(accepted) > 1 and all(accepted) for accepted in by_node)


def _accepted(need: needs.Need, models: frozenset[str]) -> frozenset[str]:
    return models if need.models is None else models.intersection(need.models)


def _models_of_nodes(catalog: device_catalog.Catalog) -> Iterator[frozenset[str]]:
    for device_set in catalog.device_sets:
        yield frozenset(each.sort for each in device_set.devices.values() if each.kind in ("gpu", "mig"))


def _milli(load: Load) -> int:
    return sum(need.milli for need in load)


def _closed(load: Load) -> tuple[str, ...]:
    return tuple(sorted({name for need in load for name in need.closed if "/" in name}))
