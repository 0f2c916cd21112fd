"""The scheduling history of each gang, which is kept whether the gang is queued, placed or in back-off."""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from scheduler.core.gang.parts import gang_allocations, shared_budgets
from scheduler.core.model import gangs, node_constraints

RETRY_S = 1.0
"""The initial back-off after a failed binding. As in kube-scheduler it doubles each time, up to `RETRY_MAX_S`."""

RETRY_MAX_S = 64.0

MAX_DOUBLINGS = 16
"""The cap on the exponent of a time that doubles. More has no effect, and about a thousand would overflow a float."""


class BackOff(NamedTuple):
    """A gang that returns to the queue at `until`, with its former sequence `number`."""

    until: float
    gang: gangs.Gang
    number: int


class HiddenGang(NamedTuple):
    """A running gang whose devices are not published in ResourceSlices, but which still counts against quota.

    `holders` are the names under which its resources are meanwhile counted like those of non-gang pods.
    """

    gang: gangs.Gang
    holders: tuple[str, ...]
    started_at: float


class SchedulingHistory(NamedTuple):
    """The scheduling history of one gang, stored until it finishes or is cancelled. Copies of the state share it.

    Attributes
    ----------
    submitted : float or None
        The time of its first submission, in mode ``quick`` or if it is resumable.
    lasts_s : float or None
        The run time estimate that came with its submission and fixes its starvation deadline.
    failures : int
        The number of its exponential back-offs so far.
    broken_budgets : int
        The number of disruption budgets that its eviction would violate.
    claimed_share : bool
        Whether it has preempted borrowers from beyond its nominal quota. Repeating that could cause eviction loops.
    restarts_on : NodeConstraints or None
        See `events.RestartChecked`.
    resumed_s : float
        How long a resumable gang has run before its evictions.
    hosts : tuple of str
        The starving gangs on whose reserved nodes it has last started; see `evictable_backfill`.
    first_start : float
        When a gang that was moved had started before its moves, or infinity. Any other eviction resets it.
    evictions : int
        How often Muster has evicted it; see `longer_jobs`.
    deadline_percent : int or None
        How the sweeps that were waiting at its first submission have changed its deadline; see `Sweeps`.
    """

    submitted: float | None = None
    lasts_s: float | None = None
    failures: int = 0
    back_off: BackOff | None = None
    hidden: HiddenGang | None = None
    broken_budgets: int = 0
    cover: shared_budgets.CoveringBudgets = ()
    claimed_share: bool = False
    restarts_on: node_constraints.NodeConstraints | None = None
    resumed_s: float = 0.0
    hosts: tuple[str, ...] = ()
    first_start: float = math.inf
    evictions: int = 0
    deadline_percent: int | None = None


EMPTY = SchedulingHistory()

_POSITIONS = {key: position for position, key in enumerate(SchedulingHistory._fields)}

INDEXED_FIELDS = ("back_off", "hidden", "broken_budgets", "cover", "claimed_share", "hosts")
"""The fields that few gangs have. An index finds those gangs without a scan, in the order in which they got a value."""


@dataclass(slots=True, eq=False)
class SchedulingHistories:
    """The scheduling history of each gang by name, such as its submission time and back-off. Empty entries are omitted."""

    _records: dict[str, SchedulingHistory] = field(default_factory=dict)
    _indexes: dict[str, dict[str, Any]] = field(default_factory=lambda: {key: {} for key in INDEXED_FIELDS})
    _last_number: int = 0

    def __iter__(self) -> Iterator[str]:
        return iter(self._records)

    def copy(self) -> SchedulingHistories:
        indexes = {key: dict(index) for key, index in self._indexes.items()}
        return SchedulingHistories(dict(self._records), indexes, self._last_number)

    def history_of(self, name: str) -> SchedulingHistory:
        """Return a gang's scheduling history, such as its submission time and back-off. It is empty for an unknown gang."""
        return self._records.get(name, EMPTY)

    def delete_history(self, name: str) -> None:
        """Drop all that is remembered about a gang."""
        if self._records.pop(name, None) is not None:
            for index in self._indexes.values():
                index.pop(name, None)

    def _set_field(self, name: str, field_name: str, value: Any) -> None:
        """Change one field of a gang's scheduling history, and update the index of the gangs that have the field set."""
        values, position = list(self._records.get(name, EMPTY)), _POSITIONS[field_name]
        if values[position] is value:
            return
        values[position] = value  # `_replace` is too slow for every submission
        record = self._records[name] = SchedulingHistory._make(values)
        if record == EMPTY:
            del self._records[name]
        if (index := self._indexes.get(field_name)) is None:
            return
        if value:
            index[name] = value
        else:
            index.pop(name, None)

    # The position in the queue.

    def assign_submission_number(self, queued_us: int) -> int:
        """Return a gang's sequence number in the queue: `queued_us` if set, otherwise one above the highest so far."""
        number = queued_us or self._last_number + 1
        self._last_number = max(self._last_number, number)
        return number

    def first_submission_time(self, name: str, default: float) -> float:
        """Return the time of a gang's first submission, or `default` if none is recorded."""
        at = self.history_of(name).submitted
        return default if at is None else at

    def set_first_submission_time(self, name: str, at: float | None) -> None:
        self._set_field(name, "submitted", at)

    def set_run_time_estimate(self, name: str, lasts_s: float | None) -> None:
        self._set_field(name, "lasts_s", lasts_s)

    def set_deadline_delay_percent(self, name: str, percent: int | None) -> None:
        """Store the delay until a gang's starvation deadline, in percent of the usual delay, or clear it with None."""
        self._set_field(name, "deadline_percent", percent)

    # Back-off.

    @property
    def gangs_in_back_off(self) -> Mapping[str, BackOff]:
        return self._indexes["back_off"]

    def next_back_off_end(self) -> float:
        """Return when the next back-off ends, or infinity."""
        return min((each.until for each in self.gangs_in_back_off.values()), default=math.inf)

    def start_exponential_back_off(self, placed: gang_allocations.PlacedGang, now: float) -> None:
        """Count a failure of a gang that has lost its devices, and start its exponential back-off."""
        failures = self.history_of(placed.gang.name).failures
        self._set_field(placed.gang.name, "failures", failures + 1)
        self.start_back_off_until(placed, now + min(RETRY_MAX_S, RETRY_S * 2 ** min(failures, MAX_DOUBLINGS)))

    def start_back_off_until(self, placed: gang_allocations.PlacedGang, until: float) -> None:
        """Start a back-off that does not count as a failure."""
        self._set_field(placed.gang.name, "back_off", BackOff(until, placed.gang, placed.submission_number))

    def update_gang_in_back_off(self, gang: gangs.Gang) -> None:
        """If a changed gang is in back-off, let it return to the queue in its new form."""
        if back_off := self.gangs_in_back_off.get(gang.name):
            self._set_field(gang.name, "back_off", back_off._replace(gang=gang))

    def end_back_off(self, name: str) -> None:
        self._set_field(name, "back_off", None)

    # Running gangs that could not be adopted.

    @property
    def untracked_gangs(self) -> Mapping[str, HiddenGang]:
        """By name, the running gangs that count against quota although their devices cannot be tracked yet."""
        return self._indexes["hidden"]

    def find_untracked_gang(self, name: str) -> gangs.Gang | None:
        """Return the named gang if it is running but its devices cannot be tracked yet, otherwise None."""
        hidden = self.history_of(name).hidden
        return hidden.gang if hidden else None

    def untracked_gang_pods_and_claims(self, name: str) -> Collection[str]:
        """Return the pods and claims through which the devices of an untracked running gang are counted."""
        hidden = self.untracked_gangs.get(name)
        return hidden.holders if hidden else ()

    def all_untracked_pods_and_claims(self) -> set[str]:
        """Return the pods and claims through which the devices of all untracked running gangs are counted."""
        return {holder for each in self.untracked_gangs.values() for holder in each.holders}

    def set_untracked_gang(self, name: str, untracked_gang: HiddenGang | None) -> None:
        """Record that a running gang's devices cannot be tracked yet or, with None, clear that."""
        self._set_field(name, "hidden", untracked_gang)

    # Preemption.

    @property
    def violated_budget_counts(self) -> Mapping[str, int]:
        """By gang, the number of PodDisruptionBudgets that its eviction would violate. Zeros are omitted."""
        return self._indexes["broken_budgets"]

    @property
    def disruption_budgets_by_gang(self) -> Mapping[str, shared_budgets.CoveringBudgets]:
        """The disruption budgets that cover each gang, if any do."""
        return self._indexes["cover"]

    def set_disruption_budgets(self, name: str, violated_count: int, budgets: shared_budgets.CoveringBudgets) -> None:
        """Record the PodDisruptionBudgets that select a gang's pods, and how many its eviction would violate."""
        self._set_field(name, "broken_budgets", max(0, violated_count))
        self._set_field(name, "cover", budgets)

    @property
    def fair_share_preemptors(self) -> Collection[str]:
        """The gangs that have preempted borrowers from beyond their own nominal quota."""
        return self._indexes["claimed_share"]

    def mark_as_fair_share_preemptor(self, name: str) -> None:
        """Record that a gang has preempted borrowers although it was beyond its own nominal quota."""
        self._set_field(name, "claimed_share", True)

    # Restarts.

    def set_restart_node_constraints(self, name: str, nodes: node_constraints.NodeConstraints | None) -> None:
        """Record the node constraints of a gang's recreated pods, or None if its job may not survive an eviction."""
        self._set_field(name, "restarts_on", nodes)

    @property
    def reservation_owners_by_backfiller(self) -> Mapping[str, tuple[str, ...]]:
        """For each gang that has started on reserved nodes, the starving gangs for which those nodes are reserved."""
        return self._indexes["hosts"]

    def set_backfilled_reservation_owners(self, name: str, owner_names: tuple[str, ...]) -> None:
        """Record the starving gangs on whose reserved nodes a gang has started."""
        self._set_field(name, "hosts", owner_names)

    def set_start_time_before_moves(self, name: str, at: float) -> None:
        """Record when a moved gang first started. Infinity clears the time."""
        self._set_field(name, "first_start", at)

    def increment_eviction_count(self, name: str) -> None:
        self._set_field(name, "evictions", self.history_of(name).evictions + 1)

    def restore_eviction_count(self, name: str, count: int) -> None:
        """Raise a gang's number of evictions to the `count` that an earlier leader has saved."""
        self._set_field(name, "evictions", max(self.history_of(name).evictions, count))

    def add_run_time_before_eviction(self, name: str, ran_s: float) -> None:
        """Add to the total time that a resumable gang has run before its evictions."""
        self._set_field(name, "resumed_s", self.history_of(name).resumed_s + ran_s)
