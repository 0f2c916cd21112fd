"""Lets programs of earlier releases assign `TrackedGang.state`, which is derived today."""

import sys
from collections.abc import Callable
from typing import Any


def _assign(gang: Any, state: Any) -> None:
    kind = type(state)
    gang._verdict = state if state in (kind.WAITING, kind.REJECTED) else kind.NEW
    gang._ungating = state is kind.WRITING


def assignable(init: Callable[..., None]) -> Callable[..., None]:
    """Give `state` a setter. A state with a plan or a placement shows once the gang has that too."""
    owner = sys.modules[init.__module__].TrackedGang
    owner.state = owner.state.setter(_assign)
    return init
