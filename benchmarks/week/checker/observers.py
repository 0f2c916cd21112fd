"""Follows the changes of API objects, and adds up complaints, waits and idle GPUs over time."""

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from benchmarks.week.checker import causes, complaints, estimates, states
from benchmarks.week.checker.complaints import Complaint, Rule

RESOLUTION_S = 2
"""A state that lasts less counts as the one that follows it."""

NOT_BY_SCHEDULER = ("EvictionByEvictionAPI", "DeletionByTaintManager")


@dataclass
class History:
    """Of one Job, and of those that its user creates again under that name after a failure.

    `within_quota_s` is its longest unbroken wait while its team's quota had capacity for it. It is None for a Job that
    neither waited nor started within the quota.
    """

    submitted_s: float
    started_s: float | None = None
    completed_s: float | None = None
    wait_s: float = 0
    held_s: float = 0
    within_quota_s: float | None = None
    eviction: complaints.Eviction | None = None

    def note_within_quota(self, waited_s: float) -> None:
        self.within_quota_s = max(waited_s, self.within_quota_s or 0)


class Observer:
    """GPUs are counted until `counted_s`, because the cluster empties after the last submission.

    `epoch_s` is the Unix time at which `now` is 0. `recoveries_s` has, for each Job that lost a node, the time from
    the node's taint until all the Job's pods were ready again.
    """

    def __init__(self, counted_s: float = math.inf, epoch_s: float = 0) -> None:
        self.objects: dict[str, dict[str, Any]] = {kind: {} for kind in states.READERS}
        self.histories: dict[str, History] = {}
        self.evictions: list[complaints.Eviction] = []
        self.gpu_hours, self.wait_hours = Counter[str](), Counter[str]()
        self.recoveries_s: list[int] = []
        self._interrupted_s: dict[str, float] = {}
        self.estimates = estimates.Estimates()
        self._counted_s, self._epoch_s, self._now = counted_s, epoch_s, 0.0
        self._complaints: list[Complaint] = []
        self._lasting: dict[tuple[Rule, str], Complaint] = {}
        self._bindings: list[complaints.Binding] = []
        self._failed_s: dict[str, float] = {}

    def observe(self, now: float, kind: str, item: states.Item, deleted: bool = False) -> bool:
        """Take an object of a watch, and return whether anything that users look at has changed."""
        if kind not in states.READERS:
            return False
        key = states.key_of(item)
        old = self.objects[kind].get(key)
        new = None if deleted else states.read(kind, item, self.objects["nodes"].values())
        if new == old:
            return False
        if now >= self._now + RESOLUTION_S:
            self._advance(now)
        if new is None:
            del self.objects[kind][key]
            return True
        if kind == "pods" and old and old.node and old.is_active and new.grace_s is not None:
            self._before_deletion(now, old, new)
        self.objects[kind][key] = new
        if kind == "pods" and new.node and not (old and old.node):
            self._after_binding(now, new)
        elif kind == "jobs":
            self._after_job_change(now, key, new)
        elif kind == "nodes" and new.unreachable and not (old and old.unreachable):
            self._after_death(now, key)
        elif kind == "gangplacements" and new.estimate != (old and old.estimate):
            self._after_estimate(now, key.replace("/job-", "/", 1), new.estimate)
        return True

    def state(self) -> states.State:
        return states.State(self.objects)

    def waits_within_quota_s(self) -> list[int]:
        return [round(each.within_quota_s) for each in self.histories.values() if each.within_quota_s is not None]

    def finish(self, now: float) -> list[Complaint]:
        """Return all complaints in the order of time."""
        self._advance(now)
        self._close(list(self._lasting))
        self.recoveries_s += (round(now - since) for since in self._interrupted_s.values())
        of_evictions = complaints.of_evictions(self.evictions, self._bindings, self._failed_s)
        return sorted((*self._complaints, *of_evictions), key=lambda each: each.at_s)

    def _advance(self, now: float) -> None:
        state, passed_s = self.state(), now - self._now
        if self._now < self._counted_s:
            for cause, gpus in causes.of_gpus(state).items():
                self.gpu_hours[cause] += gpus * (min(now, self._counted_s) - self._now) / 3600
        for key in state.incomplete:
            if (cause := causes.of_wait(state, key)) == causes.HELD:
                self.histories[key].held_s += passed_s
            else:
                self.histories[key].wait_s += passed_s
                self.wait_hours[cause] += passed_s / 3600
        for key in [key for key in self._interrupted_s if self._has_recovered(state, key)]:
            self.recoveries_s.append(max(0, round(self._now - self._interrupted_s.pop(key))))
        present = dict.fromkeys(complaints.lasting(state, self._interrupted_s))
        self._close([each for each in self._lasting if each not in present])
        for rule, key in present:
            so_far = self._lasting.get((rule, key)) or Complaint(rule, key, self._now)
            detail = so_far.detail if so_far.lasted_s > complaints.LONG_S else state.status(key).message
            self._lasting[rule, key] = so_far._replace(lasted_s=now - so_far.at_s, detail=detail)
        self._now = now

    def _close(self, ended: Iterable[tuple[Rule, str]]) -> None:
        for each in map(self._lasting.pop, ended):
            if each.rule is Rule.WITHIN_QUOTA:
                self.histories[each.workload].note_within_quota(each.lasted_s)
            if each.lasted_s > complaints.TOLERATED_S.get(each.rule, complaints.LONG_S):
                self._complaints.append(each)

    def _complain(self, now: float, found: Iterable[tuple[Rule, str]], detail: str = "") -> None:
        self._complaints += (Complaint(rule, key, now, detail=detail) for rule, key in found)

    def _after_job_change(self, now: float, key: str, job: states.Job) -> None:
        history = self.histories.setdefault(key, History(now))
        if job.end == "Complete" and history.completed_s is None:
            history.completed_s = now
        elif job.end == "Failed":
            self._failed_s[key] = now

    def _after_death(self, now: float, node: str) -> None:
        for pod in self.objects["pods"].values():
            job = self.objects["jobs"].get(pod.workload)
            if pod.node == node and not pod.ended and job and not job.end:
                self._interrupted_s.setdefault(pod.workload, now)

    def _has_recovered(self, state: states.State, key: str) -> bool:
        """A Job that has failed recovers only when its user has created it again."""
        ready = sum(pod.ready for pod in state.bound.get(key, ()))
        return self.histories[key].completed_s is not None or (key in state.jobs and ready >= state.jobs[key].pods)

    def _after_estimate(self, now: float, key: str, estimate: states.Estimate | None) -> None:
        if estimate is None:
            self.estimates.withdrawn(key)
        elif key in (state := self.state()).incomplete:
            self.estimates.shown(self._epoch_s + now, state, key, estimate)

    def _after_binding(self, now: float, pod: states.Pod) -> None:
        key = pod.workload
        self._bindings.append(complaints.Binding(now, key, pod.node))
        if (history := self.histories.get(key)) and key not in (state := self.state()).incomplete:
            if history.started_s is None:
                self._complain(now, complaints.of_first_start(state, key), key)
            if state.is_within_quota(key):
                history.note_within_quota(0)
            if complaints.is_split_early(state, key):
                self._complain(now, [(Rule.SPLIT, key)])
            self.estimates.started(self._epoch_s + now, key)
            history.started_s, history.eviction = now, None

    def _before_deletion(self, now: float, old: states.Pod, new: states.Pod) -> None:
        """A scheduler evicts by giving a pod a reason, or by suspending its Job, whose controller gives none."""
        key, job = old.workload, self.objects["jobs"].get(old.workload)
        if new.disruption in NOT_BY_SCHEDULER:
            return
        if key not in self.histories and new.disruption and old.ready:
            self._complain(now, complaints.of_evicted_pod(self.state(), key, new.disruption), new.disruption)
        elif job and not job.end:
            history = self.histories[key]
            if history.eviction is None:
                history.eviction = self._eviction(now, new, ran_s=now - (history.started_s or 0))
                self.evictions.append(history.eviction)
            history.eviction.nodes.add(old.node)

    def _eviction(self, now: float, first: states.Pod, ran_s: float) -> complaints.Eviction:
        key, state = first.workload, self.state()
        had_time = first.noticed or (first.grace_s or 0) >= state.jobs[key].notice_s
        return complaints.Eviction(
            key,
            now,
            first.disruption,
            was_whole=key not in state.incomplete and all(pod.node in state.free for pod in state.bound[key]),
            within_quota=state.is_within_quota(key),
            lacked_notice=not had_time and ran_s > complaints.WORTH_SAVING_S,
        )
