"""Decides what becomes of a Workload that has quota while its gang cannot start. It does no I/O.

Kueue's execution limit, its wait for ready pods and a Job's deadline all count from the admission, and MultiKueue gives
a job to the first cluster that admits it. So the check stays Pending, and is Ready early only for a node autoscaler,
which acts on pods alone, or if the wait stops all of Kueue's queues. Kueue has no timeout for a pending check, so the
limits on holding quota are here too.
"""

import enum
import math
from collections.abc import Callable
from dataclasses import dataclass

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import node_shortages
from scheduler.core.gang.reservations.start_prospects import Prospect
from scheduler.inputs.objects import kueue

REVIEW_S = node_shortages.SHOW_S
"""How often a waiting Workload is evaluated again. By the first time, its pods would be shown to autoscalers."""

HOLDS_QUOTA_S = 1800.0
"""How long a waiting Workload may keep quota from others. It is the default timeout of Kueue's ``waitForPodsReady``."""


class Course(enum.Enum):
    QUEUE = enum.auto()
    """The check stays Pending, and the gang waits in Muster's queue."""
    ADMIT = enum.auto()
    """The check is Ready, and the pods wait in Muster's queue."""
    YIELD = enum.auto()
    """The Workload gives its quota back, and its gang keeps its position for the next time that it has quota."""
    REFUSE = enum.auto()
    """The Workload gives its quota back, and its gang is forgotten."""


@dataclass(frozen=True, slots=True)
class Shortage:
    """What the control loop knows of a gang that cannot start. The callables search for a placement.

    Attributes
    ----------
    is_queued : bool
        Whether it is in the queue. One that exceeds the present nodes is not.
    needs_nodes : callable
        Whether more nodes would start it, and the free capacity would not.
    may_fit_soon : callable
        Whether jobs that are about to end may free enough for it.
    has_turn : bool
        Whether later gangs may no longer overtake it.
    has_given_notice : bool
        Whether its victims have notice, which a refusal would withdraw.
    """

    is_queued: bool = False
    needs_nodes: Callable[[], bool] = lambda: True
    prospect: Callable[[], Prospect] = lambda: Prospect.NONE
    may_fit_soon: Callable[[], bool] = lambda: False
    has_turn: bool = False
    has_given_notice: bool = False


@dataclass(frozen=True, slots=True)
class Setting:
    """What surrounds a Workload.

    Attributes
    ----------
    without_capacity : str
        The setting of its admission check.
    awaits_checks : bool
        Whether another controller's check is Pending. That may yet add nodes, or restrict them.
    by_topology : bool
        Whether one of its flavors has a topology, in which Kueue admits only what the present nodes can hold.
    has_autoscaler : bool
        Whether the cluster is known to have a node autoscaler.
    is_pool_empty : callable
        Whether one of its flavors has no node with devices, which suggests an autoscaler that Muster cannot detect.
    others_lack_quota : callable
        Whether any other Workload waits for quota.
    blocks_admission : callable
        Whether Kueue admits nothing until this Workload has ready pods, because of ``waitForPodsReady.blockAdmission``.
    """

    without_capacity: str = kueue.WAIT
    awaits_checks: bool = False
    by_topology: bool = False
    has_autoscaler: bool = False
    is_pool_empty: Callable[[], bool] = lambda: False
    others_lack_quota: Callable[[], bool] = lambda: False
    blocks_admission: Callable[[], bool] = lambda: False


def course(workload: kueue.Workload, setting: Setting, shortage: Shortage, now: float) -> Course:
    """Return what becomes of a Workload whose gang only lacks capacity. `now` is Unix time."""
    is_admitted = workload.admitted or (setting.without_capacity == kueue.ADMIT and not workload.is_copy)
    if shortage.has_given_notice:
        return Course.ADMIT if is_admitted else Course.QUEUE
    if is_admitted:
        return Course.ADMIT if may_wait_as_pods(setting, shortage.is_queued) else Course.REFUSE
    if setting.awaits_checks or (setting.without_capacity == kueue.RETRY and not workload.is_copy):
        return Course.REFUSE
    held_s = _quota_age_s(workload, now)
    if _may_get_nodes(workload, setting, shortage) and shortage.needs_nodes():
        return _admit_soon(workload, shortage, held_s)
    prospect = shortage.prospect()
    if prospect is Prospect.NONE:
        return Course.YIELD
    if setting.blocks_admission():  # the timeout that ends the block counts only from the admission
        return Course.YIELD if setting.without_capacity == kueue.RETRY else _admit_soon(workload, shortage, held_s)
    is_assured = shortage.has_turn and prospect is Prospect.CERTAIN
    return Course.YIELD if held_s >= HOLDS_QUOTA_S and not is_assured and setting.others_lack_quota() else Course.QUEUE


def may_wait_as_pods(setting: Setting, is_queued: bool) -> bool:
    """Return whether the check may be Ready without capacity, for a job whose pods exist or come anyway."""
    refuses = setting.awaits_checks or setting.without_capacity == kueue.RETRY
    return not refuses and (is_queued or not setting.by_topology)


def next_review(workload: kueue.Workload, now: float) -> float:
    """Return when to evaluate a waiting Workload again. It counts from the quota, so a new leader keeps the same times."""
    held_s = _quota_age_s(workload, now)
    return now + REVIEW_S - (held_s % REVIEW_S if held_s < math.inf else 0.0)


def _admit_soon(workload: kueue.Workload, shortage: Shortage, quota_age_s: float) -> Course:
    """Admit a Workload without devices, but first let jobs end, or let another cluster with capacity take a copy."""
    is_early = quota_age_s < REVIEW_S and (workload.is_copy or shortage.may_fit_soon())
    return Course.QUEUE if is_early else Course.ADMIT


def _may_get_nodes(workload: kueue.Workload, setting: Setting, shortage: Shortage) -> bool:
    if setting.by_topology or setting.without_capacity == kueue.RETRY:
        return False
    if setting.has_autoscaler or setting.without_capacity == kueue.ADMIT:
        return True
    # On a mere guess, a copy would take its job from the clusters that have nodes.
    return not (workload.is_copy or shortage.is_queued) and setting.is_pool_empty()


def has_had_quota_since(workload: kueue.Workload, moment: float, now: float) -> bool:
    """Return whether a Workload already had its present quota at the Unix time `moment`."""
    return now - moment < _quota_age_s(workload, now)


def _quota_age_s(workload: kueue.Workload, now: float) -> float:
    try:
        return max(0.0, now - timestamps.seconds(workload.quota.since))
    except ValueError:
        return math.inf
