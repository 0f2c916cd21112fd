"""Limits the GPU time that stays idle while nodes are drained for starving gangs.

Each reservation has a debt in GPU-seconds. It grows by the free GPUs on the reserved nodes, and falls by a percentage
of the GPUs that the gang can use. No other reservation begins on those nodes until the debt is paid off, so in the long
run that percentage bounds the idle time.
"""

import math
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

type Key = tuple[int, str]
"""A gang's submission number, and its tenant for a reservation of quota or "" for one of nodes."""


class UsableCapacity(NamedTuple):
    """The nodes on which a gang's pods with GPUs could run in an empty cluster, and the GPUs of those nodes."""

    nodes: NDArray[np.bool_]
    gpus: int


@dataclass(frozen=True, slots=True)
class Drain:
    """The idle GPU time (debt) that one reservation has caused. The record is kept until the debt is paid off.

    Attributes
    ----------
    number : int
        The gang's submission number, which it keeps under a new leader and when its pods are recreated.
    nodes : tuple of str
        All nodes that have been reserved, sorted.
    gpus : int
        The gang's `UsableCapacity.gpus`.
    backfill_until : float or None
        The earliest start that was ever predicted. None once the gang has started, or is no longer expected to.
    debt_gpu_s, at : float
        The debt, and the time at which it had that value.
    tenant : str
        Set if it reserves quota. It then has no nodes, and `backfill_until` only says whether it has ended.
    """

    number: int
    nodes: tuple[str, ...]
    gpus: int
    backfill_until: float | None
    debt_gpu_s: float
    at: float
    tenant: str = ""

    @property
    def key(self) -> Key:
        """The gang's submission number, and the tenant for a reservation of quota or "" for one of nodes."""
        return self.number, self.tenant

    def with_idle_gpu_time_added(self, idle_gpus: int, idle_budget_percent: float, now: float) -> Drain:
        """Return a copy whose excess idle time is updated to `now`, given that `idle_gpus` have been idle since `at`.

        The excess (`debt_gpu_s`) is the idle GPU-seconds that the reservation has caused beyond a budget of
        `idle_budget_percent` of its `gpus`.
        """
        growth = idle_gpus - idle_budget_percent / 100 * self.gpus
        return replace(self, debt_gpu_s=max(0.0, self.debt_gpu_s + growth * max(0.0, now - self.at)), at=now)

    def idle_budget_restored_at(self, idle_budget_percent: float, usable_gpus: int = 0) -> float:
        """Return when the reservation's idle GPU time is back within the budget.

        The budget is `idle_budget_percent` of the usable GPUs, so that time comes sooner for a gang that has more
        `usable_gpus` than the gang of this reservation.
        """
        return self.at + self.debt_gpu_s / (idle_budget_percent / 100 * max(1, self.gpus, usable_gpus))

    def with_times_shifted(self, by_s: float) -> Drain:
        """Return a copy with `by_s` seconds added to its times, to convert them to another clock."""
        until = None if self.backfill_until is None else self.backfill_until + by_s
        return replace(self, backfill_until=until, at=self.at + by_s)


@dataclass(slots=True, eq=False)
class DrainDebts:
    """The idle GPU time (debt) of each reservation that is active or not paid off, in the order in which they began."""

    _drains: dict[Key, Drain] = field(default_factory=dict)

    def __iter__(self) -> Iterator[Drain]:
        return iter(self._drains.values())

    def copy(self) -> DrainDebts:
        return DrainDebts(dict(self._drains))

    def restore(self, known: Iterable[Drain]) -> None:
        """Add the records that an earlier leader has saved. Existing records take precedence."""
        self._drains = {each.key: each for each in known} | self._drains

    def has_active_reservation(self, submission_number: int, tenant: str = "") -> bool:
        """Return whether a gang's reservation of nodes or, with `tenant`, of quota has begun and not ended."""
        drain = self._drains.get((submission_number, tenant))
        return drain is not None and drain.backfill_until is not None

    def count_earlier_reservations(self, submission_number: int) -> int:
        """Return how many recorded reservations began before a gang's node reservation, or all if the gang has none."""
        return next(
            (turn for turn, key in enumerate(self._drains) if key == (submission_number, "")), len(self._drains)
        )

    def next_quota_reservation_allowed_at(self, tenant: str, idle_budget_percent: float) -> float:
        """Return when a tenant may reserve quota again, because its earlier reservations' idle time is within budget."""
        return max(
            (
                each.idle_budget_restored_at(idle_budget_percent)
                for each in self
                if each.debt_gpu_s and each.tenant == tenant
            ),
            default=-math.inf,
        )

    def next_node_reservation_allowed_at(
        self, usable_capacity: UsableCapacity, node_indexes: Mapping[str, int], idle_budget_percent: float
    ) -> float:
        """Return when the nodes of `usable_capacity` may be reserved again.

        That is when the idle time of earlier reservations is within budget.
        """
        owed = (
            each
            for each in self
            if each.debt_gpu_s
            and any(usable_capacity.nodes[node_indexes[node]] for node in each.nodes if node in node_indexes)
        )
        return max(
            (each.idle_budget_restored_at(idle_budget_percent, usable_capacity.gpus) for each in owed),
            default=-math.inf,
        )

    def reserve_and_get_backfill_deadline(self, reservation: Drain, idle_budget_percent: float) -> float:
        """Begin a reservation, or continue it with more nodes and a new predicted start.

        Returns the time by which backfilling gangs must end, which is the earliest start that was ever predicted.
        """
        before = self._drains.get(reservation.key, reservation).with_idle_gpu_time_added(
            0, idle_budget_percent, reservation.at
        )
        until = min(time for time in (before.backfill_until, reservation.backfill_until) if time is not None)
        nodes = tuple(sorted({*before.nodes, *reservation.nodes}))
        if not self.has_active_reservation(*reservation.key):
            self._drains.pop(reservation.key, None)
        self._drains[reservation.key] = replace(
            reservation, nodes=nodes, backfill_until=until, debt_gpu_s=before.debt_gpu_s
        )
        return until

    def add_idle_gpu_time(self, key: Key, idle_gpus: int, idle_budget_percent: float, now: float) -> None:
        """Add to a reservation's record the time up to `now` for which `idle_gpus` have been idle, less the budget."""
        self._drains[key] = self._drains[key].with_idle_gpu_time_added(idle_gpus, idle_budget_percent, now)

    def end_reservations_of_gang(self, submission_number: int, tenant: str) -> None:
        """End a gang's reservations, if it has any. The idle GPU time that they caused still counts against the budget."""
        for key in self._drains.keys() & {(submission_number, ""), (submission_number, tenant)}:
            self._drains[key] = replace(self._drains[key], backfill_until=None)

    def drop_records_within_idle_budget(
        self, waiting_submission_numbers: Container[int], idle_budget_percent: float, now: float
    ) -> None:
        """Drop the records of reservations whose idle GPU time is back within the budget.

        The active reservations of the gangs in `waiting_submission_numbers` stay.
        """
        self._drains = {
            each.key: each
            for each in self
            if (each.number in waiting_submission_numbers and self.has_active_reservation(*each.key))
            or each.idle_budget_restored_at(idle_budget_percent) > now
        }
