"""Functions of the compiled replay with the parameters that they had in release f5088670."""

from collections.abc import Callable
from typing import Any

from scheduler.compat import removed_parameters


def with_pressure(today: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `tree_of`, whose fourth parameter was `pressure`. Callers must pass `stated` by keyword."""

    def tree_of(fleet: Any, gangs: Any, tiers: Any, *, stated: Any = ()) -> Any:
        return today(fleet, gangs, tiers, stated)

    return removed_parameters.accept(tree_of, ["pressure"])
