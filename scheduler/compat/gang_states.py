"""Lets programs of earlier releases assign `TrackedGang.state`, which is derived today.

Such a gang belongs to a subclass until its next transition, so that other gangs pay nothing for this.
"""

import copy
import functools
import sys
from collections.abc import Callable
from typing import Any


@functools.cache
def _showing(state: Any) -> type:
    """Return the subclass of `TrackedGang` whose `state` is the given one."""
    module = sys.modules[type(state).__module__]
    base = module.TrackedGang

    def set_field(gang: Any, name: str, value: Any) -> None:
        if name in ("_verdict", "_ungating"):  # every transition sets one of them
            object.__setattr__(gang, "__class__", base)
        object.__setattr__(gang, name, value)

    def check(gang: Any) -> None:
        base.check(gang)
        if base.state.fget(gang) is not state:
            raise module.IllegalState(f"gang {gang.key} is {state.value}, which contradicts its plan or placement")

    def reduce(gang: Any) -> tuple[Any, ...]:
        fields = {name: getattr(gang, name) for name in base.__slots__}
        return base, (gang.workload,), (None, fields | {"state": state})

    members = {"__slots__": (), "__setattr__": set_field, "__reduce__": reduce, "check": check}
    return type(base.__name__, (base,), {**members, "state": property(lambda _: state, _assign)})


def _assign(gang: Any, state: Any) -> None:
    kind = type(state)
    gang._verdict = state if state in (kind.WAITING, kind.REJECTED) else kind.NEW
    gang._ungating = state is kind.WRITING
    if type(gang) is sys.modules[kind.__module__].TrackedGang:  # a program's own subclass must keep its methods
        gang.__class__ = _showing(state)


def assignable(init: Callable[..., None]) -> Callable[..., None]:
    """Give `TrackedGang.state` a setter, and keep the result of `dataclasses.replace` apart from its original."""
    owner = sys.modules[init.__module__].TrackedGang
    owner.state = owner.state.setter(_assign)

    @functools.wraps(init)
    def call(*args: Any, **kwargs: Any) -> None:
        if "_verdict" in kwargs:  # only `replace` passes it
            for part in ("phase", "binding", "startup", "recovery", "status", "_timers"):  # these hold former fields
                kwargs[part] = copy.copy(kwargs[part])
        init(*args, **kwargs)

    return call
