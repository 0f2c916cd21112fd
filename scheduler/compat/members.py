"""Adds released member names to current classes, and released parameter names to current functions."""

import dataclasses
import functools
import importlib
import inspect
import operator
from collections.abc import Mapping
from types import ModuleType
from typing import Any

from scheduler.compat import former_names, removed_parameters


def resolve(path: str) -> Any:
    """Import and return the object at a dotted path such as ``package.module.name``."""
    module, _, name = path.rpartition(".")
    return getattr(importlib.import_module(module), name)


def add_members(module: ModuleType, rows: Mapping[str, str]) -> None:
    """Add an alias or adapter to the module's classes for each former member name ``Class.old`` in `rows`.

    Existing members are not changed.
    """
    for old, new in rows.items():
        if "(" in old or "." not in old:
            continue
        owner, _, name = old.partition(".")
        if former_names.is_path(new):
            holder = getattr(module, owner)
            member: object = _Adapter(new)
        else:
            owner, _, attribute = new.partition(".")
            holder = getattr(module, owner)
            member = _alias(holder, attribute)
        if name in vars(holder) or name in inspect.get_annotations(holder):
            raise ImportError(f"{module.__name__}.{owner}.{name} is a former name; give the new member another name")
        setattr(holder, name, member)


def add_parameters(module: ModuleType, rows: Mapping[str, str]) -> None:
    """Wrap each function that `rows` lists as ``function(old)``, so that it accepts its former parameters."""
    functions: dict[str, dict[str, str]] = {}
    for old, new in rows.items():
        function, _, parameter = old.removesuffix(")").partition("(")
        if parameter:
            functions.setdefault(function, {})[parameter] = new
    for function, renamed in functions.items():
        _wrap(module, function, renamed)


def _alias(holder: type, name: str) -> object:
    """Return a class member that stands for the method, property or attribute `name`."""
    if dataclasses.is_dataclass(holder) and any(field.name == name for field in dataclasses.fields(holder)):
        return _forwarded(name)  # the class attribute may be only the field's default
    return inspect.getattr_static(holder, name, _forwarded(name))


def _forwarded(name: str) -> property:
    return property(lambda owner: getattr(owner, name), lambda owner, value: setattr(owner, name, value))


def of_part(part: str, name: str) -> property:
    """Return a property that reads and writes the attribute `name` of the object's `part`, which is a dotted path."""
    owner = operator.attrgetter(part)
    return property(lambda whole: getattr(owner(whole), name), lambda whole, value: setattr(owner(whole), name, value))


class _Adapter:
    """A member that is a function, property or constant of another module, which is imported on first use."""

    def __init__(self, path: str) -> None:
        self._path = path

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        target = resolve(self._path)
        return target.__get__(instance, owner) if hasattr(type(target), "__get__") else target

    def __set__(self, instance: object, value: object) -> None:
        resolve(self._path).__set__(instance, value)


def _wrap(module: ModuleType, path: str, renamed: dict[str, str]) -> None:
    *owners, name = path.split(".")
    holder: Any = functools.reduce(getattr, owners, module)
    if inspect.isclass(getattr(holder, name)):
        holder, name = getattr(holder, name), "__init__"
    member = inspect.getattr_static(holder, name)
    decorator = type(member) if isinstance(member, staticmethod | classmethod) else None
    function = member.__func__ if decorator else member
    positional = removed_parameters.IGNORED, removed_parameters.POSITIONAL_ATTRIBUTE
    for old in [old for old, new in renamed.items() if new in positional]:
        function = removed_parameters.accept(function, old.split(", "), renamed[old] != removed_parameters.IGNORED)
        del renamed[old]
    for old in [old for old, new in renamed.items() if former_names.is_path(new)]:
        function = resolve(renamed.pop(old))(function)
    if assigned := [old for old, new in renamed.items() if new == removed_parameters.ATTRIBUTE]:
        function = removed_parameters.assign(function, assigned)
        renamed = {old: new for old, new in renamed.items() if old not in assigned}

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if not renamed.keys().isdisjoint(kwargs):
            # The former name wins, because `dataclasses.replace` also passes the old value under the current name.
            former = {new: kwargs.pop(old) for old, new in renamed.items() if old in kwargs}
            kwargs.update(former)
        return function(*args, **kwargs)

    call.former_parameters = renamed  # type: ignore[attr-defined]
    wrapper = call if renamed else function
    setattr(holder, name, decorator(wrapper) if decorator else wrapper)
