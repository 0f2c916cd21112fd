"""Notifies a caller whenever numba starts to compile a function. Loading cached code does not count."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from numba.core import event

_install: Any = event.install_listener  # it has no annotations


class _Listener(event.Listener):
    def __init__(self, notify: Callable[[], None]) -> None:
        self._notify = notify

    def on_start(self, _: object) -> None:
        self._notify()

    def on_end(self, _: object) -> None:
        pass


@contextlib.contextmanager
def before_compiling(notify: Callable[[], None]) -> Iterator[None]:
    """Call `notify` before each function is compiled. If it raises, the function is not compiled."""
    with _install("numba:compile", _Listener(notify)):
        yield
