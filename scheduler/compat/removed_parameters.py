"""Serves the rows ``function(old, ...) -> ignored``: parameters that are accepted, warn, and have no effect.

They stood after today's positional parameters. Those that followed them have to be keyword-only today, so that a call by
position has one meaning. A row also lists those of today's parameters that stood between the removed ones.
"""

import functools
import inspect
import warnings
from collections.abc import Callable, Sequence
from typing import Any

IGNORED = "ignored"
ATTRIBUTE = "attribute"
POSITIONAL_ATTRIBUTE = "attribute by position"


def accept(function: Callable[..., Any], removed: Sequence[str], assigns: bool = False) -> Callable[..., Any]:
    """Wrap a function so that it accepts the `removed` parameters, by keyword or in their former positions.

    Their values are ignored with a warning. With `assigns`, the function is a constructor and they are set as
    attributes.
    """
    signature = inspect.signature(function)
    today = list(signature.parameters.values())
    first = sum(each.kind is not each.KEYWORD_ONLY for each in today)
    named = [each for each in today[first:] if each.name not in removed]
    later, gone = [*removed, *(each.name for each in named)], frozenset(removed) - signature.parameters.keys()

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if len(args) <= first and gone.isdisjoint(kwargs):
            return function(*args, **kwargs)
        given = former.bind(*args, **kwargs).arguments
        for name in () if assigns else gone & given.keys():
            owner = function.__qualname__.removesuffix(".__init__")
            warnings.warn(f"{owner} ignores {name} and follows today's rules", DeprecationWarning, stacklevel=2)
        kwargs |= dict(zip(later, args[first:], strict=False))
        result = function(*args[:first], **{name: value for name, value in kwargs.items() if name not in gone})
        for name in (name for name in removed if assigns and name in gone and name in given):
            setattr(args[0], name, given[name])
        return result

    kind = inspect.Parameter.POSITIONAL_OR_KEYWORD
    between = [inspect.Parameter(name, kind, default=None) for name in removed]
    former = signature.replace(parameters=[*today[:first], *between, *(each.replace(kind=kind) for each in named)])
    call.__signature__ = former  # type: ignore[attr-defined]
    return call


def assign(init: Callable[..., None], names: Sequence[str]) -> Callable[..., None]:
    """Return a constructor that also takes some former fields by name, and sets them as attributes."""

    @functools.wraps(init)
    def call(self: object, *args: Any, **kwargs: Any) -> None:
        former = {name: kwargs.pop(name) for name in names if name in kwargs}
        init(self, *args, **kwargs)
        for name, value in former.items():
            setattr(self, name, value)

    signature = inspect.signature(init)
    added = (inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None) for name in names)
    call.__signature__ = signature.replace(parameters=[*signature.parameters.values(), *added])  # type: ignore[attr-defined]
    return call
