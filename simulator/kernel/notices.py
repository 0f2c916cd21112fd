"""Notifies a caller when numba starts compiling, which takes minutes. Loading cached code does not count."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from numba.core import event

_events: Any = event  # it has no annotations


class _First(event.Listener):
    def __init__(self, say: Callable[[], None]) -> None:
        self.pending = [say]

    def on_start(self, _: object) -> None:
        if self.pending:
            self.pending.pop()()

    def on_end(self, _: object) -> None:
        pass


@contextlib.contextmanager
def before_compiling(say: Callable[[], None]) -> Iterator[None]:
    """Call `say` once, when the first compilation begins."""
    with _events.install_listener("numba:compile", _First(say)):
        yield
