"""Lets today's benchmarks run on a commit in which the folders of `scheduler/` were not yet in groups.

`adapt` copies this file into the sources of such a commit, where it serves today's module paths.
"""

import importlib
import importlib.abc
import shutil
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType

GROUPS = ("core", "inputs", "controller", "endpoints", "programs")
ENDPOINTS = {"webhook": "web", "extender": "web.extender_api", "explain": "explain", "console": "explain.console"}
"""The former place of each folder of `endpoints`. Its single modules were in `web`."""


def adapt(sources: Path) -> None:
    """Make the unpacked sources of a commit importable by today's paths."""
    package = sources / "scheduler"
    if not (package / GROUPS[0]).exists():
        shutil.copy(__file__, package / "former_layout.py")
        with (package / "__init__.py").open("a", encoding="utf-8") as file:
            file.write("\nfrom scheduler import former_layout\n\nformer_layout.install()\n")


def install() -> None:
    sys.meta_path.insert(0, _Importer())


class _Importer(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Imports a group as an empty package, and a module in it as the same object that has the former path."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        package, _, rest = name.partition(".")
        is_grouped = package == "scheduler" and rest.partition(".")[0] in GROUPS
        return ModuleSpec(name, self, is_package=True) if is_grouped else None

    def exec_module(self, module: ModuleType) -> None:
        package, group, *parts = module.__name__.split(".")
        if parts:
            if group == "endpoints":
                parts[0] = ENDPOINTS.get(parts[0], f"web.{parts[0]}")
            sys.modules[module.__name__] = importlib.import_module(".".join([package, *parts]))
