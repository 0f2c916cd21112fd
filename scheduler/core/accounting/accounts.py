"""GPU time by period, tenant, workload, GPU model and state."""

import enum
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.model import devices

HOUR_S, DAY_S = 3600.0, 86400.0

HOURLY_RETENTION_S, RETENTION_S = 2 * DAY_S, 92 * DAY_S
"""The ages at which the hours of a day are merged, and at which the day is dropped."""

MAX_ENTRIES = 20_000

MAX_TENANTS = 100
"""The first so many tenants have their own `Account.totals`. Choosing by size would make a total shrink."""

MAX_ESTIMATE_S = 1800.0
"""The longest gap between two leaders' records that is estimated. A longer one is reported as missing."""

OTHER = "(other)"
"""Stands for the workloads of a namespace that were merged to keep the account small."""


class State(enum.StrEnum):
    """What a GPU's time went to. Each GPU is in exactly one state at a time."""

    USED = "used"
    IDLE = "idle"
    LOST_TO_FAILURES = "lostToFailures"
    LOST_TO_EVICTIONS = "lostToEvictions"
    RESERVED = "reserved"
    UNAVAILABLE = "unavailable"
    FREE = "free"
    MISSING = "missing"


class Key(NamedTuple):
    """What GPU time is booked under. `tenant` and `workload` are empty for GPUs that belong to nobody."""

    tenant: str
    workload: str
    model: str
    state: State

    def without_workload_name(self) -> Key:
        """Return the key without the workload's name. The namespace stays, because it decides who may read the entry."""
        namespace, slash, _ = self.workload.rpartition("/")
        return Key(self.tenant, self.workload and namespace + slash + OTHER, self.model, self.state)


type Rates = Mapping[Key, int]
"""The milli-GPUs that each key currently has."""


@dataclass(slots=True)
class Period:
    """An hour or a day, with the seconds of it that are estimated, and those in which some gang had GPU metrics.

    `omitted` names the kinds of accelerator that the cluster had then, and that `gpu_s` lacks.
    """

    gpu_s: defaultdict[Key, float] = field(default_factory=lambda: defaultdict(float))
    estimated_s: float = 0.0
    idle_measured_s: float = 0.0
    omitted: frozenset[str] = frozenset()

    def add(self, other: Period) -> None:
        for key, gpu_s in other.gpu_s.items():
            self.gpu_s[key] += gpu_s
        self.estimated_s += other.estimated_s
        self.idle_measured_s += other.idle_measured_s
        self.omitted |= other.omitted


@dataclass(slots=True, eq=False)
class Account:
    """The GPU-seconds that were spent in each period, by tenant, workload, GPU model and state.

    It integrates `rates`, the milli-GPUs that each key currently has, over time. An entry is updated only when its
    rate changes, or on `accrue_usage_until`.

    Attributes
    ----------
    began, until : float
        The times between which `periods` is complete.
    hourly : bool
        If false, there is only one period.
    periods : dict of (start, end) to Period
    totals : dict of (tenant, model, state) to float
        The GPU-seconds that this object has counted. They only grow, so lost time also remains in `State.USED`.
    """

    began: float = 0.0
    until: float = 0.0
    hourly: bool = True
    periods: defaultdict[tuple[float, float], Period] = field(default_factory=lambda: defaultdict(Period))
    rates: dict[Key, int] = field(default_factory=dict)
    totals: defaultdict[tuple[str, str, State], float] = field(default_factory=lambda: defaultdict(float))
    _measures_idle: bool = False
    _omitted: frozenset[str] = frozenset()
    _since: dict[Key, float] = field(default_factory=dict)
    _models: dict[str, None] = field(default_factory=dict)
    _tenants: set[str] = field(default_factory=lambda: {""})

    def adjust_current_gpu_usage(self, deltas: Rates, now: float) -> None:
        """Add `deltas` to the milli-GPUs in use from `now` on, by tenant, workload, GPU model and state.

        The GPU time before `now` is booked first.
        """
        for key, milli in deltas.items():
            if milli:
                self._accrue_usage_of_key(key, now)
                self._models[key.model] = None
                self.rates[key], self._since[key] = self.rates.get(key, 0) + milli, now
                if not self.rates[key]:
                    del self.rates[key], self._since[key]

    def accrue_usage_until(self, now: float) -> None:
        """Book all GPU time up to `now`, assuming that the milli-GPUs in use have not changed since the last booking."""
        for key in self.rates:
            self._accrue_usage_of_key(key, now)
        for period, seconds in (
            self._split_interval_into_periods(self.until, now) if self._measures_idle or self._omitted else ()
        ):
            period.idle_measured_s += seconds * self._measures_idle
            period.omitted |= self._omitted
        self.until = max(self.until, now)

    def set_idle_metrics_available(self, available: bool, now: float) -> None:
        """Record whether any gang has GPU metrics from `now` on."""
        if available != self._measures_idle:
            self.accrue_usage_until(now)
            self._measures_idle = available

    def set_omitted_accelerator_kinds(self, kinds: frozenset[str], now: float) -> None:
        """Record which kinds of accelerator the cluster has from `now` on that this account does not count."""
        if kinds != self._omitted:
            self.accrue_usage_until(now)
            self._omitted = kinds

    def reclassify_usage_as_lost(
        self,
        tenant: str,
        workload: str,
        cause: State,
        lost_from: float,
        lost_until: float,
        milli_by_model: Mapping[str, int] | None = None,
    ) -> None:
        """Rebook the GPU time that a workload used between two past times as lost, under the state `cause`.

        Call this before the workload's rates are lowered. `milli_by_model` has the milli-GPUs whose work is lost. By
        default, that is all that the workload has.
        """
        for model in self._models:
            own = Key(tenant, workload, model, State.USED)
            milli = self.rates.get(own, 0) + self.rates.get(own._replace(state=State.IDLE), 0)
            milli = milli if milli_by_model is None else min(milli, milli_by_model.get(model, 0))
            if not milli:
                continue
            self._accrue_usage_of_key(own, lost_until)
            for (start, end), period in self.periods.items():
                if (seconds := min(end, lost_until) - max(start, lost_from)) <= 0:
                    continue
                key = own if own in period.gpu_s else own.without_workload_name()
                if gpu_s := min(period.gpu_s.get(key, 0.0), seconds * milli / devices.WHOLE_GPU_MILLI):
                    period.gpu_s[key] -= gpu_s
                    period.gpu_s[key._replace(state=cause)] += gpu_s
                    self._add_to_totals(key._replace(state=cause), gpu_s)

    def merge_previous_leader_account(
        self, earlier: Account, rates_at_takeover: Rates, max_save_delay_s: float
    ) -> None:
        """Add the previous leader's account, and fill the gap between its end and the beginning of this one.

        That leader saved each change within `max_save_delay_s`, so its last rates probably held for most of a long gap.
        """
        for span, period in earlier.periods.items():
            self.periods[span].add(period)
        first, last = max(earlier.until, self.began - RETENTION_S), self.began
        if last - first > MAX_ESTIMATE_S:
            for key, milli in earlier.rates.items():
                self._add_usage_to_periods(Key("", "", key.model, State.MISSING), milli, first, last)
        else:
            turn = last - min((last - first) / 2, max_save_delay_s)
            for rates, start, end in ((earlier.rates, first, turn), (rates_at_takeover, turn, last)):
                for key, milli in rates.items():
                    self._add_usage_to_periods(key, milli, start, end)
            for period, seconds in self._split_interval_into_periods(first, last):
                period.estimated_s += seconds
        self.began = min(self.began, earlier.began)

    def compact_history(self, max_entries: int) -> None:
        """Merge old hours into days, and keep at most `max_entries` entries.

        Small and old workloads lose their names first, which changes no tenant's sum. The oldest periods are dropped
        if the entries without names would take more than half of the space.
        """
        for start, end in sorted(self.periods):
            day = start - start % DAY_S
            if end <= self.until - RETENTION_S:
                self._drop_period(start, end)
            elif end - start < DAY_S and day + DAY_S <= self.until - HOURLY_RETENTION_S:
                self.periods[day, day + DAY_S].add(self.periods.pop((start, end)))
        if sum(len(period.gpu_s) for period in self.periods.values()) <= max_entries:
            return
        merged = {
            key: key.without_workload_name()
            for key in set[Key]().union(*(each.gpu_s for each in self.periods.values()))
        }
        sizes = {span: len({merged[key] for key in self.periods[span].gpu_s}) for span in sorted(self.periods)}
        for span in list(sizes):
            if sum(sizes.values()) > max_entries // 2:
                self._drop_period(*span)
                del sizes[span]
        named = self._workloads_to_keep_named(
            max_entries * 9 // 10 - sum(sizes.values())
        )  # the spare tenth postpones the next merge
        for period in self.periods.values():
            for key in [key for key in period.gpu_s if key.workload not in named]:
                gpu_s = period.gpu_s.pop(key)
                period.gpu_s[merged[key]] += gpu_s

    def _workloads_to_keep_named(self, max_entries: int) -> set[str]:
        """Return the workloads that keep their names within `max_entries`: running, then large and recent ones."""
        weights, sizes = defaultdict[str, float](float), Counter[str]()
        for (start, _), period in self.periods.items():
            for key, gpu_s in period.gpu_s.items():
                weights[key.workload] += gpu_s / max(DAY_S, self.until - start)
                sizes[key.workload] += 1
        running, named = {key.workload for key in self.rates}, set()
        for name in sorted(weights, key=lambda name: (name not in running, -weights[name], name)):
            if name and not name.endswith(OTHER) and sizes[name] <= max_entries:
                named.add(name)
                max_entries -= sizes[name]
        return named

    def _drop_period(self, start: float, end: float) -> None:
        del self.periods[start, end]
        self.began = max(self.began, min(end, self.until))

    def _accrue_usage_of_key(self, key: Key, now: float) -> None:
        """Book the GPU time of one tenant, workload, GPU model and state (`key`) from its last update up to `now`."""
        since = self._since.get(key, now)
        if since < now:
            self._add_usage_to_periods(key, self.rates[key], since, now)
            self._add_to_totals(key, self.rates[key] * (now - since) / devices.WHOLE_GPU_MILLI)
            self._since[key] = now

    def _add_to_totals(self, key: Key, gpu_s: float) -> None:
        """Add GPU-seconds to `totals`. Tenants beyond the first `MAX_TENANTS` are counted as "other"."""
        if len(self._tenants) <= MAX_TENANTS:
            self._tenants.add(key.tenant)
        self.totals[key.tenant if key.tenant in self._tenants else "other", key.model, key.state] += gpu_s

    def _add_usage_to_periods(self, key: Key, milli: int, start_time: float, end_time: float) -> None:
        """Add the use of `milli` milli-GPUs between two times to the periods that this interval overlaps."""
        for period, seconds in self._split_interval_into_periods(start_time, end_time):
            period.gpu_s[key] += milli * seconds / devices.WHOLE_GPU_MILLI

    def _split_interval_into_periods(self, start_time: float, end_time: float) -> Iterator[tuple[Period, float]]:
        """Yield each period that overlaps an interval, with the seconds of the overlap. Missing periods are created."""
        while start_time < end_time:
            hour = start_time // HOUR_S * HOUR_S
            start, end = (hour, hour + HOUR_S) if self.hourly else (self.began, math.inf)
            yield self.periods[start, end], min(end, end_time) - start_time
            start_time = end
