"""The releases had no `Gang.parents`: a follower's name was its leader's, a dot, and more."""

import functools
from collections.abc import Callable
from typing import Any


def accept_dotted_name(follows: Callable[[Any, str], bool]) -> Callable[[Any, str], bool]:
    """Return a `Gang.follows` that goes by the name of a gang without parents."""

    @functools.wraps(follows)
    def call(self: Any, leader: str) -> bool:
        return follows(self, leader) if self.parents else bool(self.name.startswith(f"{leader}."))

    return call
