"""Postpones new gangs whose device selectors are costly to evaluate, so that they delay no other gang.

A gang's selectors get a short trial before it is reconciled. If that does not settle their cost, the gang leaves the batch,
and gets longer trials between batches, up to the whole budget. A trial cannot be interrupted, so the long ones wait for a
quiet moment, and a pause follows each. Namespaces take turns, and the shortest trial of a namespace comes first.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from scheduler.controller.messages import step_messages
from scheduler.controller.writer import kubernetes_events
from scheduler.core.model import names
from scheduler.inputs.claims import selector_costs
from scheduler.inputs.claims.selector_costs import QUICK_STEPS
from scheduler.inputs.claims.selectors import budgets
from scheduler.inputs.cluster import ownership
from scheduler.inputs.objects import claims, pods
from scheduler.inputs.workloads.observed_gangs import Identity
from scheduler.programs.service.loop import decisions

FAILED_TRIALS = 4
"""After so many failed trials, a batch postpones all gangs with unknown selectors. So its work has a bound."""

GROWTH = 13
"""The factor from the length of one trial to that of the next. The third has the whole budget."""

INTERVAL_S_PER_STEP = 40e-6
"""The time from the start of a long trial to the next. A step takes up to a quarter of this."""

QUIET_S, BUSY_S = 1.0, 3.0
"""A long trial waits until no gang has changed for `QUIET_S`, but no longer than `BUSY_S`."""


@dataclass(slots=True, eq=False)
class _Postponed:
    """A gang, the requests of its pods whose cost is unknown, and the limit of its next trial."""

    identity: Identity
    unknown: list[list[claims.Request]]
    steps: int


@dataclass(slots=True, eq=False)
class CostlyGangs:
    """The postponed gangs of one term.

    Attributes
    ----------
    _settled : set of gang key
        Gangs whose trials have ended. They join the next batch even if the devices have changed again.
    _turns : Counter of namespace
        The steps that each namespace with postponed gangs has had, counted from the least when it arrived.
    """

    core: decisions.Decisions
    postponed: dict[str, _Postponed] = field(default_factory=dict, init=False)
    _settled: set[str] = field(default_factory=set, init=False)
    _turns: Counter[str] = field(default_factory=Counter, init=False)
    _pause_ends: float = field(default=-math.inf, init=False)
    _busy_at: float = field(default=-math.inf, init=False)
    _failed: int = field(default=0, init=False)
    _affordable: set[bytes] = field(init=False)
    _counted: int = field(default=0, init=False)

    def __post_init__(self) -> None:
        self._affordable = self.core.cache.live.catalog().costs.affordable  # Later catalogs share the set.

    def __contains__(self, key: object) -> bool:
        return key in self.postponed or key in self._settled

    @property
    def next_due(self) -> float:
        """When the next trial is due."""
        if not self.postponed:
            return math.inf
        if any(each.steps == QUICK_STEPS for each in self.postponed.values()):
            return self._busy_at
        return self._long_trial_at

    @property
    def _long_trial_at(self) -> float:
        return max(self._pause_ends, min(self._busy_at + QUIET_S, self._pause_ends + BUSY_S))

    def admit(self, gangs: Iterable[Identity], now: float) -> Iterator[Identity]:
        """Yield the gangs that can be reconciled now, and postpone the others."""
        if not self.postponed:
            self._pause_ends = max(self._pause_ends, now)
        self._failed = 0
        for identity in gangs:
            self._busy_at, steps = now, QUICK_STEPS if self._failed < FAILED_TRIALS else 0
            if unknown := self._try_pods(identity, steps):
                entry = _Postponed(identity, unknown, max(QUICK_STEPS, steps * GROWTH))
                self.postponed.setdefault(identity.key, entry).unknown = unknown
                self._turns.setdefault(identity.namespace, min(self._turns.values(), default=0))
            else:
                self.postponed.pop(identity.key, None)
                self._settled.discard(identity.key)
                yield identity

    def step(self, now: float) -> None:
        """Run one trial if it is due, and requeue a gang once the cost of all its selectors is known."""
        cache, may_be_long = self.core.cache, now >= self._long_trial_at
        due = [each for each in self.postponed.values() if may_be_long or each.steps == QUICK_STEPS]
        if due:
            self._run_trial(min(due, key=lambda each: (self._turns[each.identity.namespace], each.steps)), now)
        waiting = {each.identity.namespace for each in self.postponed.values()}
        for namespace in self._turns.keys() - waiting:
            del self._turns[namespace]
        if self._counted != len(self._affordable):  # Other drivers' devices are counted only for these selectors.
            self._counted = len(self._affordable)
            cache.pending.mark_foreign()
            cache.pending.wake.set()

    def _run_trial(self, gang: _Postponed, now: float) -> None:
        steps = min(gang.steps, budgets.MAX_STEPS)
        self._turns[gang.identity.namespace] += steps
        if gang.steps > QUICK_STEPS:
            self._pause_ends = now + steps * INTERVAL_S_PER_STEP
        if not self._settle(gang.unknown[0], steps):
            gang.steps *= GROWTH
            if gang.steps >= budgets.MAX_STEPS:
                self._report(gang.identity)
            return
        settled = gang.unknown[0]
        for key, each in list(self.postponed.items()):  # Many gangs may have the same selectors.
            each.unknown = [asked for asked in each.unknown if asked != settled]
            if not each.unknown:
                del self.postponed[key]
                self._settled.add(key)
                self.core.registry.mark(each.identity)

    def _try_pods(self, identity: Identity, steps: int) -> list[list[claims.Request]]:
        """Return the distinct requests of a gang's pods whose cost is still unknown after at most one failed trial."""
        core, unknown = self.core, list[list[claims.Request]]()
        if identity.key in self._settled or core.machine.is_tracking_gang(identity.key):
            return unknown
        members = core.members(identity.key)
        for asked in (ownership.request_options_of_pod(pod, core.cache) for pod in members if pod.claims):
            if asked not in unknown and not self._settle(asked, 0 if unknown else steps):
                unknown.append(asked)
        return [] if unknown and any(map(self._may_hold_devices, members)) else unknown

    def _settle(self, asked: list[claims.Request], steps: int) -> bool:
        """Try selectors for so many steps, and return whether their cost is known."""
        if not any(option.selectors for option in asked):
            return True
        catalog = self.core.cache.live.catalog()
        failed = len(catalog.costs.exceeded)
        answer = selector_costs.try_within(steps, asked, self.core.cache.device_classes(), catalog)
        self._failed += len(catalog.costs.exceeded) > failed
        return answer is not None

    def _may_hold_devices(self, pod: pods.Pod) -> bool:
        own = (self.core.cache.claim(pod.namespace, ref.claim) for ref in pod.claims if ref.template and ref.claim)
        return bool(pod.node or pod.place or pod.ungated or pod.evicted or any(claim and claim.rows for claim in own))

    def _report(self, identity: Identity) -> None:
        members = self.core.members(identity.key)
        if pod := next((pod for pod in members if names.GATE in pod.gates or pod.binds_directly), None):
            subject, text = kubernetes_events.Subject.pod(pod), step_messages.costly_selectors(identity.where)
            self.core.executor.recorder.record(subject, kubernetes_events.Reason.GANG_WAITING, text)
