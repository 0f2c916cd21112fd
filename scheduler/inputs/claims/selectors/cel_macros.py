"""The CEL macros that bind variables: loops over lists and maps, and ``cel.bind``."""

import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.inputs.claims.selectors import cel_device, cel_terms
from scheduler.inputs.claims.selectors.cel_device import CelError, Device
from scheduler.inputs.claims.selectors.cel_terms import Run
from scheduler.inputs.claims.selectors.libraries import lists

type Names = Sequence[str]
type Macro = Callable[[Run, Names, Sequence[Run]], Run]
"""Builds a macro's evaluator from its receiver, its variable names, and the expressions in which they are bound."""


@dataclass(frozen=True, slots=True)
class _Deferred:
    """A lazily evaluated variable, whose error is raised only if the variable is read."""

    read: Callable[[], Any]


def variable(name: str) -> Run:
    """Return an evaluator that reads a bound variable."""

    def run(device: Device) -> Any:
        value = device.variables[name]
        return value.read() if isinstance(value, _Deferred) else value

    return run


def bind(name: str, value: Run, term: Run) -> Run:
    """Return an evaluator for ``cel.bind(name, value, term)``. An error in `value` is raised only if it is read."""

    def run(device: Device) -> Any:
        try:
            bound = value(device)
        except CelError as error:
            bound = _Deferred(functools.partial(_fail, error))
        return term(_with(device, {name: bound}))

    return run


def _fail(error: CelError) -> None:
    raise error


def _with(device: Device, variables: Mapping[str, Any]) -> Device:
    return replace(device, variables={**device.variables, **variables})


def _each(of: Run, names: Names, device: Device) -> Iterator[tuple[Any, Device]]:
    """Yield, for each loop iteration, the first variable's value and a copy of the device with all variables bound.

    A single variable gets a list's items or a map's keys. Two get indexes and items, or keys and values.
    """
    items = of(device)
    pairs: Iterator[tuple[Any, Any]]
    if type(items) is dict:
        device.read.update(items)
        pairs = ((key, _Deferred(functools.partial(cel_device.known, device, items[key], key))) for key in items)
    elif isinstance(items, Mapping):
        pairs = iter(items.items())
    elif isinstance(items, list):
        pairs = enumerate(items) if len(names) > 1 else ((item, None) for item in items)
    else:
        raise CelError(f"a list or a map is expected, got {cel_device.kind_of(items)}")
    for pair in pairs:
        cel_device.spend(device, 1)
        yield pair[0], _with(device, dict(zip(names, pair, strict=False)))


def _any(decisive: bool) -> Macro:
    """Return the macro ``exists`` if `decisive`, else ``all``. An item that decides the result suppresses errors."""

    def macro(of: Run, names: Names, terms: Sequence[Run]) -> Run:
        test = cel_terms.truth(terms[0])

        def run(device: Device) -> bool:
            failed: CelError | None = None
            for _, bound in _each(of, names, device):
                try:
                    if bool(test(bound)) is decisive:
                        return decisive
                except CelError as error:
                    failed = cel_terms.graver(failed, error)
            if failed is not None:
                raise failed
            return not decisive

        return run

    return macro


def _passing(of: Run, names: Names, tests: Sequence[Run], device: Device) -> Iterator[tuple[Any, Device]]:
    """Yield the iterations of a CEL macro over a list or map for which all `tests` are true."""
    truths = [cel_terms.truth(test) for test in tests]
    return ((first, bound) for first, bound in _each(of, names, device) if all(test(bound) for test in truths))


def _exists_one(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    return lambda device: len(list(_passing(of, names, terms, device))) == 1


def _filter(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    return lambda device: [item for item, _ in _passing(of, names, terms, device)]


def _map(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    *tests, result = terms
    return lambda device: [result(bound) for _, bound in _passing(of, names, tests, device)]


def _new_values(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    *tests, result = terms
    return lambda device: cel_device.Map((key, result(bound)) for key, bound in _passing(of, names, tests, device))


def _new_entries(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    maps = _map(of, names, terms)

    def run(device: Device) -> cel_device.Map:
        joined = cel_device.Map()
        for entries in maps(device):
            if not isinstance(entries, dict):
                raise CelError(f"a map is expected, got {cel_device.kind_of(entries)}")
            for key, value in entries.items():
                cel_device.spend(device, 1)
                if key in joined:
                    raise CelError(f"the key {key!r} comes twice")
                joined[key] = cel_device.known(device, value, key) if type(entries) is dict else value
        return joined

    return run


def _sort_by(of: Run, names: Names, terms: Sequence[Run]) -> Run:
    def run(device: Device) -> list[Any]:
        items = cel_device.listed(of(device))
        return lists.sorted_by(items, _map(lambda _: items, names, terms)(device))

    return run


def _opt_map(flat: bool) -> Macro:
    def macro(of: Run, names: Names, terms: Sequence[Run]) -> Run:
        def run(device: Device) -> Any:
            content = cel_device.content(of(device))
            if not content:
                return cel_device.Optional()
            value = terms[0](_with(device, {names[0]: content[0]}))
            return value if flat else cel_device.Optional((value,))

        return run

    return macro


MACROS: dict[str, tuple[Macro, tuple[int, ...], int]] = {
    "all": (_any(False), (1, 2), 1),
    "exists": (_any(True), (1, 2), 1),
    "exists_one": (_exists_one, (1, 2), 1),
    "existsOne": (_exists_one, (1, 2), 1),
    "filter": (_filter, (1,), 1),
    "map": (_map, (1,), 2),
    "sortBy": (_sort_by, (1,), 1),
    "transformList": (_map, (2,), 2),
    "transformMap": (_new_values, (2,), 2),
    "transformMapEntry": (_new_entries, (2,), 2),
    "optMap": (_opt_map(False), (1,), 1),
    "optFlatMap": (_opt_map(True), (1,), 1),
}
"""Maps each macro name to its builder, its allowed numbers of variables, and its maximum number of expressions."""
