"""The releases took a function for the parameter ``objects``, where there is an `outlines.Objects` today."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

from scheduler.compat import members


@functools.cache
def _converter() -> Any:
    """It imports the modules whose functions are wrapped, so it is not loaded before the first call."""
    return members.resolve("scheduler.compat.operator_calls.typed")


def accept_function(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that takes either."""
    position = list(inspect.signature(function).parameters).index("objects")

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if position < len(args):
            args = (*args[:position], _converter()(args[position]), *args[position + 1 :])
        elif "objects" in kwargs:
            kwargs["objects"] = _converter()(kwargs["objects"])
        return function(*args, **kwargs)

    return call
