"""The import hook that serves the table of former names.

A module that moved is the same object under its former path, and a former name is looked up when its module does not have it.
Both warn with a DeprecationWarning, except for the modules in `former_names.DOCUMENTED`. A real file always goes before a
row, so another project's package ``proto`` is not hidden.
"""

import functools
import importlib
import importlib.abc
import importlib.util
import re
import sys
import warnings
from collections.abc import Mapping, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from scheduler.compat import former_names, members

COMMANDS = (
    "muster-sim",
    "muster-dra-driver",
    "muster-scheduler",
    "muster-gateway",
    "kubectl-muster",
    "kubectl_complete-muster",
)
WORKER = re.compile(rf"from (?:{'|'.join(former_names.PACKAGES)})[\w.]* import (\w+); \1\.main\(\)")
"""What the programs give to ``python -c`` for their worker processes."""


def install() -> None:
    """Install the import hook that keeps the module and member names of earlier releases working."""
    sys.meta_path.insert(0, Finder(former_names.MODULES, former_names.NAMES))


def is_own_program() -> bool:
    """Return whether this process is one of Muster's programs.

    They load no code of users, so nothing in them calls by a former name, and their functions need no wrappers.
    """
    main = sys.modules.get("__mp_main__") or sys.modules.get("__main__")
    if spec := getattr(main, "__spec__", None):
        return spec.name.partition(".")[0] in former_names.PACKAGES
    if sys.argv[:1] == ["-c"]:
        return any(map(WORKER.fullmatch, sys.orig_argv))
    return bool(sys.argv) and Path(sys.argv[0]).stem in COMMANDS


class Finder(importlib.abc.MetaPathFinder):
    """An import finder for modules that have moved or have renamed members, and for the packages above them."""

    def __init__(self, modules: Mapping[str, str], names: Mapping[str, Mapping[str, str]]) -> None:
        self._modules, self._names = modules, names
        paths = [name.split(".") for name in (*modules, *names)]
        self._packages = {".".join(path[:depth]) for path in paths for depth in range(1, len(path))}

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Return the import spec of a module that has moved or has renamed members, or None for other modules."""
        if name not in self._modules and name not in self._names and name not in self._packages:
            return None
        others = (finder.find_spec(name, path, target) for finder in sys.meta_path if finder is not self)
        real, rows = next(filter(None, others), None), self._names.get(name, {})
        if real is not None and real.origin is not None:
            if rows and isinstance(real.loader, SourceFileLoader):
                real.loader = _Present(real.loader, rows)
            return real
        # What was found by now is a folder without __init__.py: proto/ of a checkout, or the byte code that a move left behind.
        if name in self._modules and name not in self._packages:
            return ModuleSpec(name, _Moved(self._modules[name]))
        if real is not None and not rows and name not in self._modules:
            return real
        return ModuleSpec(name, _Gone(rows, self._modules.get(name)), is_package=True)


class _Moved(importlib.abc.Loader):
    """Loads a module by its former path."""

    def __init__(self, new: str) -> None:
        self._new = new

    def exec_module(self, module: ModuleType) -> None:
        if module.__name__ not in former_names.DOCUMENTED:
            warnings.warn(f"{module.__name__} is {self._new} now", DeprecationWarning, stacklevel=2)
        sys.modules[module.__name__] = importlib.import_module(self._new)

    def get_code(self, name: str) -> CodeType | None:
        """Return the code that ``python -m`` runs."""
        spec = importlib.util.find_spec(self._new)
        return spec.loader.get_code(spec.name) if spec and isinstance(spec.loader, SourceFileLoader) else None


class _Gone(importlib.abc.Loader):
    """Makes an empty package in place of one whose contents are elsewhere.

    It can't be an alias of its successor: Python would look for the former submodules under the successor's name.
    """

    def __init__(self, rows: Mapping[str, str], successor: str | None) -> None:
        self._rows, self._successor = rows, successor

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = (
            self._forward if self._successor else functools.partial(_look_up, module, self._rows)
        )

    def _forward(self, name: str) -> Any:
        successor = importlib.import_module(str(self._successor))
        if name == "__all__":
            every = getattr(successor, name, vars(successor))
            return [each for each in _public(*every) if not isinstance(vars(successor).get(each), ModuleType)]
        value = getattr(successor, name)
        if isinstance(value, ModuleType):  # a submodule of that name may be another than the former one
            raise AttributeError(name)
        return value


class _Present(SourceFileLoader):
    """Loads a module of today and adds its former names."""

    def __init__(self, loader: SourceFileLoader, rows: Mapping[str, str]) -> None:
        super().__init__(loader.name, loader.path)
        self._rows = rows

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        members.add_members(module, self._rows)
        if is_own_program():  # a module with __getattr__ is slower to read from, and a wrapped function slower to call
            return
        if any(old.isidentifier() for old in self._rows):
            vars(module)["__getattr__"] = functools.partial(_look_up, module, self._rows)
        members.add_parameters(module, self._rows)


def _public(*names: str) -> list[str]:
    return [name for name in names if name.isidentifier() and not name.startswith("_")]


def _look_up(module: ModuleType, rows: Mapping[str, str], name: str) -> Any:
    if name == "__all__":  # for ``import *``
        return _public(*vars(module), *rows)
    if name not in rows:
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
    warnings.warn(f"{module.__name__}.{name} is {rows[name]} now", DeprecationWarning, stacklevel=2)
    return members.resolve(rows[name]) if "." in rows[name] else getattr(module, rows[name])
