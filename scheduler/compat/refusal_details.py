"""Serves the parameter ``detail`` of `Rejection`. It is loaded with the model, so it imports nothing above that."""

import functools
from collections.abc import Callable
from typing import Any

from scheduler.model.causes import Cause

POSITION = 8
"""Of ``detail``, after ``self``; ``causes`` has taken it."""


def accept_text(init: Callable[..., None]) -> Callable[..., None]:
    """Return a constructor that also takes a text in place of causes."""

    @functools.wraps(init)
    def call(*args: Any, **kwargs: Any) -> None:
        if "detail" in kwargs:
            kwargs["causes"] = quoted(kwargs.pop("detail"))
        elif len(args) > POSITION and isinstance(args[POSITION], str):
            args = (*args[:POSITION], quoted(args[POSITION]), *args[POSITION + 1 :])
        init(*args, **kwargs)

    call.former_parameters = {"detail": "causes"}  # type: ignore[attr-defined]
    return call


def quoted(text: str) -> tuple[Cause, ...]:
    """Return causes whose words are a text."""
    return (Cause.of("Note", text=text),) if text else ()
