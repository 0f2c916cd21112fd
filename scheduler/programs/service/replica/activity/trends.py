"""Decides from consecutive readings whether a workload is idle or hung. This module does no I/O."""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from scheduler.core.model.activities import Activity
from scheduler.programs.service.replica.activity import readings

FULL_PERCENT = 99.0

LOADING_MIB = 16
"""A larger change of the used memory means that a program is loading something."""

WAITING_WATTS = {
    r"T4|L4": 40,
    r"A30": 60,
    r"A10|V100": 80,
    r"A[18]00": 110,
    r"A40|L[24]0|A6000|6000.Ada|MI2[15]0": 130,
    r"G?H[128]00|H20": 160,
    r"MI3[02][05]X": 230,
    r"G?B[23]00": 280,
}
"""By GPU model, an estimate of the most that a GPU draws while it is idle or only waits for its peers."""

IDLE_WATTS, HUNG_SHARE = 100, 0.4
"""For other models: the most that an idle GPU draws, and a waiting one as a fraction of the workload's highest draw."""


class Periods(NamedTuple):
    """How long GPUs must look idle or hung, and how long a new pod may leave them unused before that time counts."""

    after_s: float
    startup_s: float


class PodUse(NamedTuple):
    """A pod with GPUs, and their metrics. `age_s` is the time since its start, and None unless it runs and is ready."""

    uid: str
    gpus: int
    model: str
    age_s: float | None
    reading: readings.Reading


class Trend(NamedTuple):
    """What is remembered of a workload between readings: its GPUs have had these `looks` from `since` to `read_at`.

    `unused` has an entry (pod UID, n) with the time since which more than n of that pod's GPUs have been unused.
    """

    looks: Activity = Activity.UNKNOWN
    since: float = 0.0
    read_at: float = -math.inf
    started_at: float = -math.inf
    most_watts: float = 0.0
    uids: frozenset[str] = frozenset()
    unused: Mapping[tuple[str, int], float] = MappingProxyType({})

    @property
    def never_worked(self) -> bool:
        """Whether the GPUs have looked idle since the first window that followed the start."""
        return self.looks is Activity.IDLE and self.since <= self.started_at + readings.WINDOW_S

    def idle_gpus(self, periods: Periods) -> Counter[str]:
        """Count by pod UID the GPUs that have been unused for as long as an idle workload's."""
        earliest, latest = self.started_at + periods.startup_s, self.read_at - periods.after_s
        return Counter(uid for (uid, _), since in self.unused.items() if max(since, earliest) <= latest)

    def activity(self, periods: Periods) -> Activity:
        """Return the verdict. A workload counts as active until it has looked idle or hung for long enough."""
        since = max(self.since, self.started_at + periods.startup_s) if self.looks is Activity.IDLE else self.since
        settled = self.looks is Activity.UNKNOWN or self.read_at >= since + periods.after_s
        return self.looks if settled else Activity.ACTIVE


def advance(before: Trend, pods: Sequence[PodUse], now: float) -> Trend:
    """Add a reading of all pods of a workload. The time starts again after a change of pods, and after any gap."""
    uids = frozenset(pod.uid for pod in pods)
    most_watts = max([before.most_watts, *(pod.reading.watts for pod in pods if pod.reading.watts > 0)])
    started_at = max([before.started_at, *(now - (pod.age_s or 0.0) for pod in pods)])
    looks = _looks(pods, most_watts)
    if now - before.read_at > readings.WINDOW_S:
        before = Trend()
    since = before.since if (looks, uids) == (before.looks, before.uids) else now
    unused = {(pod.uid, n): before.unused.get((pod.uid, n), now) for pod in pods for n in range(_unused_gpus(pod))}
    return Trend(looks, since, now, started_at, most_watts, uids, unused)


def _looks(pods: Sequence[PodUse], most_watts: float) -> Activity:
    if not pods or not all(map(_is_measured, pods)):
        return Activity.UNKNOWN
    if any(pod.reading.moved_mib > LOADING_MIB for pod in pods):
        return Activity.ACTIVE
    if all(pod.reading.peak == 0 and not _shows_work(pod.model, pod.reading.watts) for pod in pods):
        return Activity.IDLE
    # The rank that the others wait for often shows no utilisation, so one spinning GPU is enough.
    spins = sum(pod.gpus for pod in pods) > 1 and any(pod.reading.sustained >= FULL_PERCENT for pod in pods)
    if spins and all(0 < pod.reading.watts <= _waiting_watts(pod.model, HUNG_SHARE * most_watts) for pod in pods):
        return Activity.HUNG
    return Activity.ACTIVE


def _is_measured(pod: PodUse) -> bool:
    reading = pod.reading
    return pod.age_s is not None and reading.gpus >= pod.gpus and reading.peak >= 0 and reading.moved_mib >= 0


def _unused_gpus(pod: PodUse) -> int:
    is_certain = _is_measured(pod) and not _shows_work(pod.model, pod.reading.unused_watts)
    working = int(pod.reading.gpus - pod.reading.unused)
    return pod.gpus - working if is_certain else 0


def _shows_work(model: str, watts: float) -> bool:
    """Return whether a GPU draws too much to be idle. Exporters are known to report no utilisation for busy GPUs."""
    return watts > _waiting_watts(model, IDLE_WATTS)


def _waiting_watts(model: str, default: float) -> float:
    known = (watts for name, watts in WAITING_WATTS.items() if re.search(rf"({name})(?!\d)", model, re.IGNORECASE))
    return next(known, default)
