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
type RequestOptions = Sequence[claims.Request | claim_drivers.DeviceKind]

MAX_CACHED = 4096

QUICK_STEPS = 1000
"""The steps that selectors get while other work waits: about as long as the rest of a small gang's reconciliation."""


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
    return bool(try_within(budgets.MAX_STEPS, asked, classes, catalog))


def try_within(steps: int, asked: RequestOptions, classes: Classes, catalog: device_catalog.Catalog) -> bool | None:
    """Return the answer of `are_too_costly`, or None if it is not cached and takes more than `steps` to find."""
    if not any(option.selectors for option in asked):
        return False
    kinds, known = _kinds(asked, classes), catalog.costs
    key = _digest(b"".join(kinds))
    if key not in known.too_costly and known.exceeded.get(key, 0) < steps:
        for cached in (known.too_costly, known.exceeded, known.affordable):
            if len(cached) >= MAX_CACHED:
                cached.clear()
        limit = steps if steps < budgets.MAX_STEPS else None
        if not _exceed(kinds.values(), catalog, budgets.Budget(catalog.size, limit)):
            known.too_costly[key] = False
            known.affordable.update(kinds)
        elif limit is None:
            known.too_costly[key] = True
        else:
            known.exceeded[key] = limit
    return known.too_costly.get(key)


def are_known_to_be_affordable(asked: RequestOptions, classes: Classes, catalog: device_catalog.Catalog) -> bool:
    """Return whether selectors are within the budget. Those that no pod has needed yet get only `QUICK_STEPS`."""
    answer = try_within(QUICK_STEPS, asked, classes, catalog)
    if answer is None:
        own = _kinds([option for option in asked if option.selectors], classes)
        return catalog.costs.affordable.issuperset(own) and not are_too_costly(asked, classes, catalog)
    return not answer


def _kinds(asked: RequestOptions, classes: Classes) -> dict[bytes, tuple[str, ...]]:
    """Return the selectors of each kind of request. Each is evaluated later, even if only capacity or tolerations differ."""
    return {
        _digest(msgspec.json.encode((selectors, option.capacity, option.tolerations))): selectors
        for option in asked
        for selectors in (device_classes.selectors_of(option, classes),)
    }


def _digest(content: bytes) -> bytes:
    return hashlib.blake2b(content, digest_size=16).digest()


def _exceed(kinds: Iterable[tuple[str, ...]], catalog: device_catalog.Catalog, budget: budgets.Budget) -> bool:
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
