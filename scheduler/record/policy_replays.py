"""Replays the gangs of a decision log under other scoring policies.

A log also holds the consequences of its own decisions, such as when a gang was bound or finished. The replay drops or
shifts those events, because it decides differently. Pods of other schedulers keep their nodes and times.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import numpy as np

from scheduler.core.forecast import policy_trials
from scheduler.core.gang import effects, events
from scheduler.core.model import requests
from scheduler.record import logs

SAMPLES = 200
"""The number of evenly spaced times in the log at which stranded GPUs are measured."""

ANSWERS = (events.Bound, events.BindFailed, events.Reconsidered, events.EvictionRequested)


@dataclass(slots=True, eq=False)
class Survey:
    """A first pass over a log that collects each gang's run time for a policy replay. Events are identified by number.

    Attributes
    ----------
    runs : dict of int to Run
        The run of each gang that started and ended, keyed by its submission event.
    left_out : set of int
        The events to skip: the ends of those gangs, and repeated submissions or adoptions of a gang.
    policies : set of str
        The names of all ScoringPolicy objects that were ever in effect.
    """

    log: logs.Log
    runs: dict[int, policy_trials.Run] = field(default_factory=dict)
    left_out: set[int] = field(default_factory=set)
    pods: Counter[requests.PodRequest] = field(default_factory=Counter)
    policies: set[str] = field(default_factory=set)
    first_s: float = 0.0
    last_s: float = 0.0
    entries: int = 0
    _submitted: dict[str, int | None] = field(default_factory=dict)  # None for a gang that was adopted while running.
    _started: dict[str, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for entry in self.log.entries():
            self.first_s = self.first_s if self.entries else entry.now
            self.last_s, self.entries = entry.now, entry.number
            self._note(entry)
            for decision in entry.decisions:
                if decision.kind is effects.Start:
                    self._started[decision.gang] = entry.now
                elif decision.kind is effects.Reject:
                    self._close(decision.gang)

    def _note(self, entry: logs.Entry) -> None:
        match event := entry.event:
            case events.GangSubmitted(gang) | events.Adopted(gang) if gang.name in self._submitted:
                self.left_out.add(entry.number)
            case events.GangSubmitted(gang):
                self._close(event.instead_of)
                self._submitted[gang.name] = entry.number
                self.pods.update(policy_trials.count_pods_by_request([gang]))
            case events.HandoverBegan(names):  # Replicas end when they are replaced, however long they have run.
                for name in names:
                    self._close(name)
            case events.GangsWithheld(names):
                for name in names:
                    self._close(name)
            case events.Adopted(gang):
                self._submitted[gang.name] = None
                self.pods.update(policy_trials.count_pods_by_request([gang]))
            case events.GangFinished(name) | events.GangCancelled(name):
                submission, start = self._close(name)
                if submission is not None and start is not None:
                    self.runs[submission] = policy_trials.Run(start, entry.now, event, entry.number)
                    self.left_out.add(entry.number)
            case events.PoliciesChanged(assignment):
                self.policies.update(assignment.named)

    def _close(self, name: str) -> tuple[int | None, float | None]:
        return self._submitted.pop(name, None), self._started.pop(name, None)

    def steps(self) -> Iterator[policy_trials.Step]:
        """Yield the logged events that do not depend on scheduling decisions, up to the last surveyed entry."""
        for _, entry in zip(range(self.entries), self.log.entries(), strict=False):
            if entry.number not in self.left_out and not isinstance(entry.event, ANSWERS):
                yield policy_trials.Step(entry.now, entry.number, entry.event, self.runs.get(entry.number))


def compare(
    survey: Survey, change: policy_trials.PolicyChange, progress: Callable[[int, int], None] = lambda *_: None
) -> policy_trials.Comparison:
    """Replay a log under the original and the changed policies, and compare the outcomes.

    Raise `LogError` if the log cannot be read.
    """
    trial = policy_trials.PolicyTrial.from_machine_copies(
        survey.log.build_initial_decision_machine(), change, survey.pods
    )
    times = np.linspace(survey.last_s, survey.first_s, SAMPLES).tolist()
    for step in survey.steps():
        while times and times[-1] < step.now:
            trial.advance_and_sample_stranded_gpus(times.pop())
        trial.replay_step_on_both_sides(step)
        progress(step.order, survey.entries)
    while times:
        trial.advance_and_sample_stranded_gpus(times.pop(), survey.entries + 1)
    return trial.build_comparison()
