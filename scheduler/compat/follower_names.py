"""Supports gangs without `Gang.parents`. Earlier releases named a dependent gang `<leader>.<suffix>` instead."""

import functools
from collections.abc import Callable
from typing import Any


def accept_dotted_name(follows: Callable[[Any, str], bool]) -> Callable[[Any, str], bool]:
    """Wrap `Gang.follows`, which tests whether a gang has the workers of a leader gang, to accept the former naming rule.

    A gang without `parents` then matches if its name starts with `<leader>.`.
    """

    @functools.wraps(follows)
    def call(self: Any, leader: str) -> bool:
        return follows(self, leader) if self.parents else bool(self.name.startswith(f"{leader}."))

    return call
