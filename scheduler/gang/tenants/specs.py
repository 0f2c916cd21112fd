"""Tenants as administrators write them, before percentages and parents are resolved."""

import math
from dataclasses import dataclass

from scheduler.model import time_limits

ANY = ""
"""In the place of a GPU model: GPUs of all models together."""


@dataclass(frozen=True, slots=True)
class Amount:
    """A number of GPUs, or a percentage of those that the cluster has."""

    value: float
    percent: bool = False

    def gpus(self, in_cluster: int) -> int:
        """Return it in whole GPUs, rounded down.

        >>> Amount(25, percent=True).gpus(30), Amount(8).gpus(30)
        (7, 8)
        """
        return math.floor(round(self.value * in_cluster / 100, 6) if self.percent else self.value)


@dataclass(frozen=True, slots=True)
class GpuQuota:
    """The quota for one GPU model, or for `ANY`. A limit of None is no limit; a nominal of None is the children's."""

    model: str = ANY
    nominal: Amount | None = None
    borrowing_limit: Amount | None = None
    lending_limit: Amount | None = None


@dataclass(frozen=True, slots=True)
class Tenant:
    """One Tenant object.

    Attributes
    ----------
    parent : str
        "" at the top of the tree.
    half_life_s : float or None
        Of past use; None inherits it.
    gpu_weights : tuple of (str, float)
        What a GPU of a model counts for the fair share, here and below.
    namespaces : tuple of str
        Those whose pods may name it, beside the ones whose own tenant it is. No decision rests on them.
    """

    name: str
    parent: str = ""
    weight: float = 1.0
    quotas: tuple[GpuQuota, ...] = ()
    half_life_s: float | None = None
    gpu_weights: tuple[tuple[str, float], ...] = ()
    namespaces: tuple[str, ...] = ()
    times: time_limits.TimeLimits = time_limits.NONE
