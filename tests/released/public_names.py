"""Writes the public names of a checkout: ``.venv/bin/python tests/released/public_names.py > FILE``.

A name is public in the module that defines it. A release keeps its list; `test_public_names` holds later code to it.
"""

import ast
import dataclasses
import enum
import functools
import importlib
import inspect
import json
import pkgutil
import sys
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

PACKAGES = ("scheduler", "dra_driver", "simulator", "muster_gateway")
WITHOUT = ("_pb2", "_pb2_grpc")  # generated


def modules() -> list[str]:
    """Return the modules of all packages, by walking their folders."""
    names = list(PACKAGES)
    for package in PACKAGES:
        folders = importlib.import_module(package).__path__
        names += [module.name for module in pkgutil.walk_packages(folders, f"{package}.")]
    return sorted(name for name in names if not name.endswith((*WITHOUT, "__main__")))


def parameters(function: Callable[..., object]) -> list[list[object]] | None:
    """Return name, kind and whether it may be left out, for each parameter; None if Python does not know them."""
    try:
        signature = inspect.signature(function)
    except (TypeError, ValueError):
        return None
    return [[row.name, row.kind.name, row.default is not row.empty] for row in signature.parameters.values()]


def fields(kind: type) -> list[str]:
    """Return the fields of a dataclass, a pydantic model or a msgspec structure."""
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind) if not field.name.startswith("_")]
    return list(getattr(kind, "__pydantic_fields__", ())) or list(getattr(kind, "__struct_fields__", ()))


@functools.cache
def written(module: str) -> dict[str, frozenset[str]]:
    """Return the names that a module assigns, under "", and the attributes that the methods of each class set."""
    tree = ast.parse(Path(inspect.getfile(importlib.import_module(module))).read_bytes())
    targets = [
        target
        for line in tree.body
        if isinstance(line, ast.Assign | ast.AnnAssign)
        for target in (line.targets if isinstance(line, ast.Assign) else [line.target])
    ]
    constants = frozenset(name.id for target in targets for name in ast.walk(target) if isinstance(name, ast.Name))
    classes = {line.name: line for line in tree.body if isinstance(line, ast.ClassDef)}
    return {"": constants} | {name: frozenset(_attributes(tree)) for name, tree in classes.items()}


def _attributes(tree: ast.ClassDef) -> Iterator[str]:
    """Yield the public attributes that methods set on ``self``."""
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()) if not name.startswith("_"):
                yield name


def attributes(kind: type) -> list[str]:
    """Return the attributes that the methods of a class itself set."""
    return sorted(written(kind.__module__).get(kind.__qualname__, ())) if kind.__module__.startswith(PACKAGES) else []


def describe(value: Any) -> dict[str, object]:
    """Return what callers of a class, a function or a constant rely on."""
    if inspect.isclass(value):
        members = {
            member: parameters(function) if inspect.isroutine(function) else None
            for member, function in inspect.getmembers_static(value)
            if not member.startswith("_") and member in vars(value)
        }
        entry: dict[str, object] = {"parameters": parameters(value), "members": members}
        if fields(value):
            entry["fields"] = fields(value)
        if set(attributes(value)) - set(fields(value)):
            entry["attributes"] = [name for name in attributes(value) if name not in fields(value)]
        if issubclass(value, enum.Enum):
            entry["values"] = {member.name: str(member.value) for member in value}
        return entry
    if callable(value):
        return {"parameters": parameters(value)}
    return {"type": type(value).__name__}


def names(module: ModuleType) -> dict[str, object]:
    """Return what a module defines for others; its logger is its own."""
    return {
        name: describe(value) if getattr(value, "__module__", module.__name__) == module.__name__ else {}
        for name, value in vars(module).items()
        if not name.startswith("_")
        and name != "log"
        and not isinstance(value, ModuleType)
        and (getattr(value, "__module__", module.__name__) == module.__name__ or name in written(module.__name__)[""])
    }


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    lines = [
        f"{json.dumps(name)}: {json.dumps(names(importlib.import_module(name)), sort_keys=True)}" for name in modules()
    ]
    sys.stdout.write("{\n" + ",\n".join(lines) + "\n}\n")
