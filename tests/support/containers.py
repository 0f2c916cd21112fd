"""The sizes of all containers that a running program can reach, by the attribute or variable that holds them."""

import asyncio
import collections
import functools
import gc
import sys
import types
import weakref
from collections.abc import Collection, Iterator

CONTAINERS = (dict, list, set, frozenset, tuple, collections.deque, bytearray)
FOLLOWED = ("scheduler.", "prometheus_client.", "asyncio.queues", "weakref", "_weakrefset")
"""Modules whose objects are entered. Others lead to the event loop, and from there to the test and its API server."""

LINKS = (types.MethodType, types.CellType, functools.partial, types.MappingProxyType)
CACHE = type(functools.cache(len))


def sizes(*roots: object) -> collections.Counter[str]:
    """Count the entries below each ``Class.attribute``, from the roots, the scheduler's modules and its tasks.

    A container with a maximum size of its own counts as empty, since it may still be filling.
    """
    counts: collections.Counter[str] = collections.Counter()
    for holder, value in _walk(roots):
        if isinstance(value, CACHE):
            counts[holder] += value.cache_info().currsize if value.cache_info().maxsize is None else 0
        elif isinstance(value, CONTAINERS) and getattr(value, "maxlen", None) is None:
            counts[holder] += len(value)
    return counts


def holders(root: object, texts: Collection[str], skipped: Collection[str] = ()) -> set[str]:
    """Return each ``Class.attribute`` that has a string with one of the texts in it. The `skipped` are not entered."""
    return {
        holder
        for holder, value in _walk((root,), skipped)
        for each in (value if isinstance(value, dict) else (value,))  # the collector leaves out string keys
        if isinstance(each, str) and any(text in each for text in texts)
    }


def _walk(roots: tuple[object, ...], skipped: Collection[str] = ()) -> Iterator[tuple[str, object]]:
    """Yield each reachable object with its first holder, and each string with all its holders."""
    todo = collections.deque([*(("root", root) for root in roots), *_globals(), *_locals()])
    seen = {}  # holds the objects, so that no address is used twice
    while todo:
        holder, value = todo.popleft()
        if id(value) in seen or holder in skipped:
            continue
        yield holder, value
        if type(value) is not str:
            seen[id(value)] = value
        if isinstance(value, CONTAINERS):
            if getattr(value, "maxlen", None) is None:
                todo += ((holder, inner) for inner in gc.get_referents(value))
        elif isinstance(value, types.FunctionType):
            todo += ((value.__qualname__, cell) for cell in value.__closure__ or ())
        elif isinstance(value, LINKS):
            todo += ((holder, inner) for inner in gc.get_referents(value))
        elif type(value).__module__.startswith(FOLLOWED) and not isinstance(value, type | weakref.ref):
            todo += _attributes(value)


def _attributes(value: object) -> Iterator[tuple[str, object]]:
    kind = type(value)
    slots = (name for base in kind.__mro__ for name in getattr(base, "__slots__", ()) if not name.startswith("__"))
    for name in (*slots, *getattr(value, "__dict__", ())):
        yield f"{kind.__name__}.{name}", getattr(value, name, None)


def _globals() -> Iterator[tuple[str, object]]:
    for name, module in list(sys.modules.items()):
        if name.startswith("scheduler."):
            yield from ((f"{name}.{key}", value) for key, value in vars(module).items() if not key.startswith("__"))


def _locals() -> Iterator[tuple[str, object]]:
    """Yield the variables of the scheduler's coroutines that wait, and the tasks as if they were one list."""
    frames = []
    for task in asyncio.all_tasks():
        waiting = task.get_coro()
        while frame := getattr(waiting, "cr_frame", None):
            if frame.f_globals["__name__"].startswith("scheduler."):
                frames.append(frame)
            waiting = waiting.cr_await
    yield "coroutines", frames
    for frame in frames:
        yield from ((f"{frame.f_code.co_qualname}.{name}", value) for name, value in frame.f_locals.items())
