"""Programs written against a released version import what they imported, and use it as they did."""

import enum
import importlib
import inspect
import itertools
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.released import public_names, stored

NUMBERS = {"int": ("int", "float"), "float": ("int", "float")}
"""What a constant may be instead."""


class Reordered(str):
    """A problem that only calls by position have."""


@pytest.mark.parametrize("package", public_names.PACKAGES)
def test_what_a_release_offered_is_there_and_is_used_the_same_way(release: Path, package: str) -> None:
    modules = {
        name: was for name, was in stored.load("public_names.json", release).items() if name.split(".")[0] == package
    }
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        problems = [problem for name, was in modules.items() for problem in missing(name, was)]
    if release == stored.RELEASES[0]:  # f5088670 put fields between those of 0.1.0; where they disagree, it holds
        problems = [problem for problem in problems if not isinstance(problem, Reordered)]
    assert not problems, "\n".join(problems)


def missing(module: str, offered: dict[str, Any]) -> Iterator[str]:
    """Yield what a module offered and does not offer any more."""
    try:
        now = importlib.import_module(module)
    except ImportError as error:
        yield f"{module} is gone: {error}"
        return
    for name, was in offered.items():
        path = f"{module}.{name}"
        if not hasattr(now, name):
            yield f"{path} is gone"
            continue
        value = getattr(now, name)
        yield from refused(value, was.get("parameters"), path)
        for member, parameters in was.get("members", {}).items():
            if has(value, member):
                bound = isinstance(inspect.getattr_static(value, member, None), staticmethod | classmethod)
                yield from refused(
                    getattr(value, member, None), parameters, f"{path}.{member}", () if bound else ("self",)
                )
            else:
                yield f"{path}.{member} is gone"
        kept = (*was.get("fields", ()), *was.get("attributes", ()))
        yield from (f"{path} has no attribute {name}" for name in kept if not has(value, name))
        for member, text in was.get("values", {}).items():
            if not (issubclass(value, enum.Enum) and member in value.__members__ and str(value[member].value) == text):
                yield f"{path}.{member} is not {text!r} any more"
        kind = type(value).__name__
        is_same_class = getattr(now, was.get("type", ""), None) is type(value)  # also under a former name
        if "type" in was and not is_same_class and kind not in NUMBERS.get(was["type"], (was["type"],)):
            yield f"{path} is a {kind}, it was a {was['type']}"


def has(owner: Any, member: str) -> bool:
    """Return whether a class has a member, or its objects have a field."""
    return hasattr(owner, member) or member in public_names.fields(owner) or member in attributes(owner)


def attributes(owner: Any) -> set[str]:
    """Return what the objects of a class have by its annotations and methods, and by those of the classes above it."""
    kinds = getattr(owner, "__mro__", ())
    return {name for kind in kinds for name in (*getattr(kind, "__annotations__", {}), *public_names.attributes(kind))}


def refused(
    function: Any, were: list[list[Any]] | None, path: str, owner: tuple[str, ...] = ("self",)
) -> Iterator[str]:
    """Yield the calls that the old parameters allowed and the new ones refuse; `owner` stands for ``self``."""
    if were is None or not callable(function) or [row[1] for row in were] == ["VAR_POSITIONAL", "VAR_KEYWORD"]:
        return
    now = public_names.parameters(function)
    if now is None:
        return
    signature = inspect.signature(function)
    if were and were[0][0] == "self":
        were = were[1:]
    else:
        owner = ()
    former = getattr(function.__init__ if inspect.isclass(function) else function, "former_parameters", {})
    by_position = list(itertools.takewhile(lambda row: not row[0].startswith("_"), were))
    were = [[former.get(row[0], row[0]), *row[1:]] for row in were if not (row[0].startswith("_") and row[2])]
    plain = [row for row in were if row[1] in ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")]
    named = [row for row in were if row[1] == "KEYWORD_ONLY"]
    calls = [
        (tuple(row[0] for row in plain), {row[0]: row[0] for row in named}),
        (tuple(row[0] for row in plain if not row[2]), {row[0]: row[0] for row in named if not row[2]}),
    ]
    if not any(row[1] == "POSITIONAL_ONLY" or row[0].startswith("_") for row in plain):
        calls.append(((), {row[0]: row[0] for row in plain + named}))
    for args, kwargs in calls:
        try:
            signature.bind(*owner, *args, **kwargs)
        except TypeError as error:
            yield f"{path}: {error}"
    order = [name for name, row in signature.parameters.items() if row.kind is row.POSITIONAL_OR_KEYWORD][len(owner) :]
    for row, name in zip(plain[: len(by_position)], order, strict=False):
        if row[0] != name and row[0] in order:
            yield Reordered(f"{path}: {name} has taken the position of {row[0]}")
