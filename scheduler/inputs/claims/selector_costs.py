"""Checks that all selectors of a claim or pod fit in one budget, before other code evaluates them request by request."""

import contextlib
import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from scheduler.inputs.claims import claim_drivers, device_catalog, needs, passthrough_requests
from scheduler.inputs.claims.selectors import budgets, cel_device
from scheduler.inputs.objects import claims, device_classes

type Classes = Mapping[str, device_classes.DeviceClass]
type RequestOptions = Sequence[claims.Request] | Sequence[claim_drivers.DeviceKind]

MAX_CACHED = 4096


def request_options(specs: Iterable[claims.Spec]) -> Iterator[claims.Request]:
    """Yield the requests of claims, with their alternatives in place of those that have some."""
    return (option for spec in specs for request in spec.requests for option in request.alternatives or (request,))


def check(specs: Mapping[str, claims.Spec], classes: Classes, catalog: device_catalog.Catalog) -> None:
    """Raise `RequestError` if the selectors of a pod's claims exceed the budget."""
    if are_too_costly(list(request_options(specs.values())), classes, catalog):
        named = [name for name, spec in specs.items() if any(option.selectors for option in request_options([spec]))]
        raise needs.RequestError(
            f"claim {', '.join(named[:4])}",
            f"can't be planned by Muster; selectors: {budgets.OverBudget()}; use fewer or simpler selectors, "
            "and avoid loops in those that read a UUID",
        )


def affordable(spec: claims.Spec, classes: Classes, catalog: device_catalog.Catalog) -> list[claims.Request]:
    """Return the `request_options` of a claim. If their selectors exceed the budget, only those of their classes remain."""
    every = list(request_options([spec]))
    return [replace(option, selectors=()) for option in every] if are_too_costly(every, classes, catalog) else every


def are_too_costly(asked: RequestOptions, classes: Classes, catalog: device_catalog.Catalog) -> bool:
    """Return whether the selectors of some requests together exceed the budget. The answer is cached."""
    if not any(option.selectors for option in asked):
        return False
    # Each kind of request is evaluated by itself later, even if only its capacity or tolerations differ.
    kinds = {
        msgspec.json.encode((selectors, option.capacity, option.tolerations)): selectors
        for option in asked
        for selectors in (device_classes.selectors_of(option, classes),)
    }
    key = hashlib.blake2b(b"".join(kinds), digest_size=16).digest()
    if key not in catalog.too_costly:
        if len(catalog.too_costly) >= MAX_CACHED:
            catalog.too_costly.clear()
        catalog.too_costly[key] = _exceed(kinds.values(), catalog)
    return catalog.too_costly[key]


def _exceed(kinds: Iterable[tuple[str, ...]], catalog: device_catalog.Catalog) -> bool:
    budget = catalog.budget()
    try:
        for selectors in kinds:
            budget.charge(sum(map(len, selectors)) // budgets.CHARACTERS_PER_STEP)
            catalog.evaluate(device_catalog.DeviceFilter(selectors), budget)
            for kind in passthrough_requests.FIELDS:
                passthrough_requests.on_sample(selectors, kind, budget)
            for device in (device for group in catalog.foreign for device in group.devices):
                with contextlib.suppress(cel_device.CelError):
                    all(budget.holds(text, device) for text in selectors)
    except budgets.OverBudget:
        return True
    return False
