"""How the requests of a pod lie on GPUs, where it has several shares or its requests mean different GPUs.

As in Kubernetes, the devices of one request differ, and shares of different requests may be of one GPU. A plan holds the same
part of each GPU of a pod, which is what the pod takes of the fullest.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from scheduler.kube.device_requests import constraints, device_catalog, needs
from scheduler.kube.objects import claims
from scheduler.model import devices, requests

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
    differ = not common or len({_closed((need,)) for need in gpus}) > 1
    if not (differ or is_shared(gpus)) or not (common or _meet(gpus, catalog)):
        return ()
    kept: list[Layout] = []
    for count in range(max(need.count for need in gpus), total + 1):
        layout = _spread(specs, gpus, count, catalog)
        if layout is not None and (differ or not kept or layout.milli < kept[-1].milli):
            kept.append(layout)
    return tuple(sorted(kept, key=lambda layout: len(layout.loads) * layout.milli))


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
