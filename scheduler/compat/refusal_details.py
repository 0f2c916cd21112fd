"""Supports the released parameters ``detail`` of `Rejection` and ``text`` of `Shortage`.

This module is loaded together with those classes, so it may import only the model.
"""

import functools
from collections.abc import Callable
from typing import Any

from scheduler.core.model.causes import Cause

POSITION = 8
"""The former position of the ``detail`` argument, counting ``self`` as 0. ``causes`` is there now."""


def accept_text(init: Callable[..., None]) -> Callable[..., None]:
    """Wrap the constructor of `Rejection` so that it accepts a `detail` string in place of `causes`."""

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
    """Wrap free text as the only cause of a gang's wait or rejection. An empty string gives no causes."""
    return (Cause.of("Note", text=text),) if text else ()


def with_text(init: Callable[..., None]) -> Callable[..., None]:
    """Return a constructor of `used_quotas.Shortage` that also takes a `text` in the place of the cause."""

    @functools.wraps(init)
    def call(*args: Any, **kwargs: Any) -> None:
        if "text" in kwargs:
            kwargs["cause"] = next(iter(quoted(kwargs.pop("text"))), None)
        elif len(args) > 2 and isinstance(args[2], str):
            args = (*args[:2], next(iter(quoted(args[2])), None))
        init(*args, **kwargs)

    call.former_parameters = {"text": "cause"}  # type: ignore[attr-defined]
    return call
