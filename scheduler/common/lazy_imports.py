"""Imports that wait until their module is used, so that ``--help`` and a usage error load no engine and no HTTP client.

The modules that declare commands and options import everything else like this::

    with lazy_imports.deferred():
        from scheduler.programs.service import app

Such a file can defer only modules, not classes or functions. A dataclass evaluates the annotations of its fields, so a
file in which these name a deferred module needs ``from __future__ import annotations``.
`importlib.util.LazyLoader` would not do: it changes the module for all importers.
"""

import builtins
import contextlib
import importlib
import threading
from collections.abc import Iterator, Sequence
from types import ModuleType, SimpleNamespace
from typing import Any

_LOCK = threading.RLock()


class _Deferred(ModuleType):
    """A module proxy that imports on first use, and then replaces itself in the importer's globals."""

    def __init__(self, name: str, importer: dict[str, Any], submodules: Sequence[str] = ()) -> None:
        super().__init__(name)
        vars(self).update(_importer=importer, _submodules=submodules)

    def _load(self) -> ModuleType:
        for name in self._submodules:
            importlib.import_module(name)
        module = importlib.import_module(self.__name__)
        self._importer.update({name: module for name, value in tuple(self._importer.items()) if value is self})
        return module

    def __getattr__(self, name: str) -> Any:
        return getattr(self._load(), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._load(), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._load(), name)


@contextlib.contextmanager
def deferred() -> Iterator[None]:
    """Defer the import statements in the block. Those of other threads are not affected."""
    thread = threading.get_ident()

    def defer(name: str, importer: Any = None, local: Any = None, names: Sequence[str] = (), level: int = 0) -> Any:
        if threading.get_ident() != thread:
            return usual(name, importer, local, names, level)
        if names:
            return SimpleNamespace(**{each: _Deferred(f"{name}.{each}", importer) for each in names})
        package = name.partition(".")[0]  # ``import a.b`` and ``import a.c`` bind the same name
        earlier = vars(importer[package]).get("_submodules", ()) if package in importer else ()
        return _Deferred(package, importer, (*earlier, name))

    with _LOCK:
        usual = builtins.__import__
        builtins.__import__ = defer  # type: ignore[assignment]
        try:
            yield
        finally:
            builtins.__import__ = usual
