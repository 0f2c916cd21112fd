"""What users would complain of: states that last too long, and wrong starts and evictions."""

import enum
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from benchmarks.week.checker.states import State, tenant_of

LONG_S = 900
WORTH_SAVING_S = 60


class Rule(enum.StrEnum):
    FITS = "fits on free GPUs, and waits"
    WITHIN_QUOTA = "waits within its quota"
    BEHIND_LOWER = "waits behind its team's lower priorities"
    HALF = "runs in part"
    HANGS = "hangs after a node has died"
    REPLICA_WAITS = "a replica waits within its quota"
    NOTEBOOK_WAITS = "a notebook waits within its quota"
    HELD_STARTS = "starts although held or stopped"
    OVERTAKEN = "is raised, and overtaken"
    SPLIT = "is split while a rack becomes free"
    IN_VAIN = "is evicted, and nobody takes its GPUs"
    COVERED = "is evicted within its team's quota"
    UNSAVED = "is evicted without time to save"
    STRANDED = "is moved, and does not restart"
    REPEATED = "is evicted three times or more"
    FAILS = "fails after evictions"
    BELOW_BUDGET = "a service falls below its budget"
    NOTEBOOK_EVICTED = "a notebook is evicted early"


TOLERATED_S = {Rule.REPLICA_WAITS: 600, Rule.NOTEBOOK_WAITS: 300}
"""How long a state may last, if not `LONG_S`."""


class Complaint(NamedTuple):
    rule: Rule
    workload: str
    at_s: float
    lasted_s: float = 0
    detail: str = ""


class Binding(NamedTuple):
    at_s: float
    workload: str
    node: str


@dataclass
class Eviction:
    """A scheduler has stopped pods of a Job. The flags describe the moment before the first one."""

    workload: str
    at_s: float
    reason: str
    was_whole: bool
    within_quota: bool
    lacked_notice: bool
    nodes: set[str] = field(default_factory=set)


def lasting(state: State, interrupted: Iterable[str]) -> Iterator[tuple[Rule, str]]:
    """Yield the states that become a complaint if they last. `interrupted` Jobs have not run since they lost a node."""
    yield from ((Rule.HANGS, key) for key in interrupted if state.lacks_pods(key))
    yield from ((Rule.HALF, key) for key in state.incomplete if key in state.bound)
    behind_lower = {}
    for key, job in state.waiting.items():
        if key in state.fitting:
            yield Rule.FITS, key
        if state.is_within_quota(key, job.gpus):
            yield Rule.WITHIN_QUOTA, key
        if (alike := (tenant_of(key), job, state.priority(key))) not in behind_lower:
            behind_lower[alike] = _is_behind_lower(state, key)
        if behind_lower[alike]:
            yield Rule.BEHIND_LOWER, key
    for key, pods in state.pending.items():
        if key not in state.jobs and state.is_within_quota(key, pods[0].gpus):
            yield Rule.REPLICA_WAITS if key in state.replicas else Rule.NOTEBOOK_WAITS, key


def _is_behind_lower(state: State, key: str) -> bool:
    job = state.jobs[key]
    team = (other for other in state.bound if other in state.jobs and tenant_of(other) == tenant_of(key))
    lower = [pod for other in team if state.priority(other) < state.priority(key) for pod in state.bound[other]]
    return bool(lower) and state.fits(job, state.free_without(lower))


def of_first_start(state: State, key: str) -> Iterator[tuple[Rule, str]]:
    """Evaluate a Job that has just started for the first time."""
    job = state.jobs[key]
    if state.is_held(key):
        yield Rule.HELD_STARTS, key
    for other in sorted(state.raised.keys() & state.waiting.keys()):
        raised = state.jobs[other]
        had_capacity = len(state.pending.get(other, ())) == raised.pods <= job.pods and raised.pod_gpus <= job.pod_gpus
        if had_capacity and tenant_of(other) == tenant_of(key) and state.priority(other) > state.priority(key):
            yield Rule.OVERTAKEN, other


def is_split_early(state: State, key: str) -> bool:
    """Return whether a Job that has just started across racks would fit in one once the ending pods are gone."""
    own = state.bound[key]
    holding = (pod for pod in state.pods.values() if not pod.ended)
    ending = [pod for pod in holding if pod.workload in state.ending or not pod.is_active]
    is_split = len({state.nodes[pod.node].rack for pod in own}) > 1
    return is_split and bool(ending) and bool(state.nodes_for(state.jobs[key], state.free_without(own + ending)))


def of_evicted_pod(state: State, key: str, reason: str) -> Iterator[tuple[Rule, str]]:
    """Evaluate the eviction of a ready pod outside Jobs. Every service tolerates one unavailable replica."""
    if key not in state.replicas:
        if reason != "TimeLimitExceeded":
            yield Rule.NOTEBOOK_EVICTED, key
    elif sum(pod.ready for pod in state.bound[key]) < state.replicas[key]:
        yield Rule.BELOW_BUDGET, key


def of_evictions(
    evictions: Sequence[Eviction], bindings: Sequence[Binding], failed_s: Mapping[str, float]
) -> Iterator[Complaint]:
    """Evaluate evictions by what followed. Stopping the rest of a broken gang counts only if the Job then fails."""
    times = Counter[str]()
    for each in (each for each in evictions if each.was_whole):
        key, soon = each.workload, [one for one in bindings if each.at_s <= one.at_s < each.at_s + LONG_S]
        takers = {tenant_of(one.workload) for one in soon if one.node in each.nodes and one.workload != key}
        restarts = any(one.workload == key for one in soon)
        times[key] += 1
        broken = {
            Rule.IN_VAIN: not takers,
            Rule.COVERED: each.within_quota and takers and tenant_of(key) not in takers and not restarts,
            Rule.UNSAVED: each.lacked_notice,
            Rule.STRANDED: each.reason == "MovedToMakeRoom" and not restarts,
            Rule.REPEATED: times[key] == 3,
        }
        yield from (Complaint(rule, key, each.at_s, detail=each.reason) for rule, holds in broken.items() if holds)
    for key, at_s in failed_s.items():
        if any(each.workload == key and each.at_s <= at_s for each in evictions):
            yield Complaint(Rule.FAILS, key, at_s)
