"""Lets callers pass a lookup function as ``objects``, as in earlier releases, instead of an `outlines.Objects`."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

from scheduler.compat import members


@functools.cache
def _converter() -> Any:
    """Import `operator_calls.typed` on first use, because its module imports the modules that are being wrapped."""
    return members.resolve("scheduler.compat.operator_calls.typed")


def accept_function(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that `objects`, its source of API objects, may also be a lookup function as in earlier releases."""
    position = list(inspect.signature(function).parameters).index("objects")

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if position < len(args):
            args = (*args[:position], _converter()(args[position]), *args[position + 1 :])
        elif "objects" in kwargs:
            kwargs["objects"] = _converter()(kwargs["objects"])
        return function(*args, **kwargs)

    return call
