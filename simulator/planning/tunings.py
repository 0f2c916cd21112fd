"""Tunes queue rule, starvation timeout and policy weights on a trace's first weeks, and validates on the rest."""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from scheduler.core.gang import queue_config
from scheduler.core.gang.parts import deadlines
from scheduler.core.placement import expected_pods, scoring_policies
from simulator import compare, workers
from simulator.planning import batches, cases, demands, goals
from simulator.report import figures, units
from simulator.trace import jobs
from simulator.trace.pods import recorded

LEAST_BLOCKS = 4
"""Two weeks, or days, to search on and two to validate on."""

PATIENCES_S = (0.0, 1800.0, 3600.0, 6 * 3600.0, 86_400.0)
LEAST_BANDWIDTHS = (0, 50, 80)
FACTORS = (0.5, 2.0)

POD_WEIGHTS = ("bandwidth", "fragmentation", "pressure", "value")
"""Weights of standalone pods that are tried; the others matter less."""

NEED_EXPECTED_PODS = {("pods", "fragmentation"), ("gangs", "pressure")}

LEAST_GAIN = 0.02
"""A smaller share of the waits is not worth a change."""

MOST_GPU_HOURS = 1.02
"""A setting may need this multiple of today's GPU-hours for the same work."""


@dataclass(frozen=True, slots=True, eq=False)
class Setting:
    """A candidate configuration of the scheduler: its queue settings and its scoring policy."""

    queue: queue_config.QueueConfig
    policy: scoring_policies.ScoringPolicy

    @property
    def key(self) -> str:
        """Return a text that no other setting has."""
        return f"{self.queue} {self.policy.spec.model_dump_json()}"

    @property
    def patience_s(self) -> float:
        """Return for how long a gang may be overtaken, 0 for ever; the queue ``quick`` has a bound of its own."""
        return (
            deadlines.limits_on_being_overtaken(self.queue).longest_s
            if self.queue.mode == "quick"
            else self.queue.patience_s
        )

    def changes(self, base: Setting) -> str:
        """Write what differs from another setting, "" for nothing."""
        own, other = self.queue, base.queue
        words = [f"queue {own.mode}"] if own.mode != other.mode else []
        if self.patience_s != base.patience_s:
            words.append(f"patience {units.duration(self.patience_s)}" if self.patience_s else "no limit to overtaking")
        if own.least_bandwidth != other.least_bandwidth:
            words.append(f"least bandwidth {own.least_bandwidth} %")
        if self.policy.spec.expected != base.policy.spec.expected:
            words.append("expected pods of the trace")
        for kind, weights in _weights(self.policy).items():
            before = _weights(base.policy)[kind]
            words += [
                f"{kind} {name} {weight}" for name, weight in weights.items() if weight != before.get(name, weight)
            ]
        return ", ".join(words)


def _weights(policy: scoring_policies.ScoringPolicy) -> dict[str, dict[str, int]]:
    return {
        "pods": scoring_policies.effective_pod_weights(policy),
        "gangs": scoring_policies.effective_gang_weights(policy.spec.gangs),
    }


@dataclass(frozen=True, slots=True, eq=False)
class Weeks:
    """Part of a trace, and where its weeks (or days) begin."""

    trace: jobs.Trace
    edges: tuple[int, ...]


class TooShortError(ValueError):
    """The trace is too short to hold out a part for validation."""


def split(trace: jobs.Trace) -> tuple[Weeks, Weeks]:
    """Return the weeks to search on and the later ones to validate on; days, where there are less than four weeks.

    Raises
    ------
    TooShortError
    """
    since = trace.submit_s - trace.submit_s[0] if len(trace) else trace.submit_s
    span = float(since[-1]) if len(trace) else 0.0
    length = next((block for block in (demands.WEEK_S, demands.DAY_S) if span >= (LEAST_BLOCKS - 0.5) * block), 0.0)
    if not length:
        raise TooShortError(
            f"{trace.name}: jobs of at least four days are needed, two to search on and two to evaluate on"
        )
    count = max(LEAST_BLOCKS, int(np.ceil(span / length)))
    edges = [*np.searchsorted(since, np.arange(count) * length).tolist(), len(trace)]
    half = (count + 1) // 2
    return _part(trace, edges[: half + 1], "searched"), _part(trace, edges[half:], "held out")


def _part(trace: jobs.Trace, edges: Sequence[int], words: str) -> Weeks:
    rows = np.arange(edges[0], edges[-1])
    return Weeks(trace.take(rows, words), tuple(edge - edges[0] for edge in edges))


@dataclass(frozen=True, slots=True)
class Measured:
    """The measure over all jobs and week by week, and the GPU-hours, scaled from the jobs that started to all."""

    value: float
    by_week: Sequence[float]
    gpu_hours: float
    is_estimate: bool = False


@dataclass(eq=False)
class Trying:
    """Replays some weeks with a setting.

    Jobs that never start count as if they had waited for the whole time.
    """

    case: cases.Case
    weeks: Weeks
    measure: goals.Measure

    def case_with(self, setting: Setting) -> cases.Case:
        """Return the case of these weeks with a setting."""
        return replace(self.case, trace=self.weeks.trace, queue=setting.queue, policy=setting.policy)

    def can_estimate(self, setting: Setting) -> bool:
        """Return whether an estimate is allowed, and shows the effect of a setting's queue."""
        return self.case.uses_estimates and _compilable(setting).queue == setting.queue and self._is_plain

    @functools.cached_property
    def _is_plain(self) -> bool:
        return cases.Ready(replace(self.case, trace=self.weeks.trace)).can_estimate

    def replay(self, setting: Setting, stopped: workers.Stopped) -> Measured | None:
        """Replay with all rules."""
        return self._measured(cases.Ready(self.case_with(setting)).run(0, stopped))

    def estimate(self, setting: Setting, stopped: workers.Stopped) -> Measured | None:
        """Replay in compiled code."""
        return self._measured(cases.Ready(self.case_with(setting)).estimate(0, stopped))

    def _measured(self, result: cases.Result | None) -> Measured | None:
        if result is None:
            return None
        seconds = result.seconds(self.measure)
        ends = np.nan_to_num(result.end_s, nan=0.0)
        last = max(float(ends.max(initial=0.0)), float(result.trace.submit_s[-1]))
        seconds = np.where(np.isinf(seconds), last - result.trace.submit_s, seconds)
        rows, counts = self.measure.rows(result.trace), self.measure.weights(result.trace)
        edges = self.weeks.edges
        parts = [slice(edges[0], edges[-1]), *map(slice, edges[:-1], edges[1:], strict=False)]
        work = result.trace.gpus() * result.trace.duration_s
        hours = float(result.gpu_hours().sum() * work.sum() / (work[np.isfinite(result.wait_s)].sum() or 1))
        measured = [np.flatnonzero(rows[part]) + part.start for part in parts if rows[part].any()]
        value, *by_week = (self.measure.of(seconds[own], counts[own]) for own in measured) if measured else (0.0,)
        return Measured(value, by_week, hours, result.is_estimate)


INTERRUPTED = Measured(np.inf, (), np.inf)

CONFIRMED = 2
"""The settings with the best estimates that are always replayed in full: the favourite and the runner-up."""


@dataclass(slots=True, eq=False)
class Search:
    """Looks for the best setting: the queue, the least bandwidth, expected pods, then weights one by one and together.

    Estimates only rank the candidates. A setting wins by its replay with all rules.
    """

    trying: Trying
    runner: batches.Runner = field(default_factory=batches.Runner)
    replayed: dict[str, Measured] = field(default_factory=dict)
    estimated: dict[str, Measured] = field(default_factory=dict)

    def run(self, base: Setting) -> Setting:
        """Return the best setting; `base` if nothing is better."""
        best = self._best(base, list(queues(base)))
        best = self._best(best, list(bandwidths(best)))
        best = self._best(best, [expecting(best, self.trying.weeks.trace)])
        plain = _compilable(best)
        singles = list(weights(plain, self.trying.case.trace, self.trying.case.learns))
        before, *values = self._estimates([plain, *singles])
        ranked = sorted(zip(values, singles, strict=True), key=lambda each: each[0])
        better = [single for value, single in ranked if value < before]
        finalists = (*better[:1], *_together(plain, better))
        return self._best(best, [replace(each, queue=best.queue) for each in finalists])

    def _best(self, leader: Setting, rivals: Sequence[Setting]) -> Setting:
        """Return the setting with the smallest measure, the first of equal ones, within `MOST_GPU_HOURS`.

        The rivals are replayed in the order of their estimates, until one is worse than a rival before it.
        """
        rivals = [each for each in rivals if each.key != leader.key]
        rated = [each for each in rivals if self.trying.can_estimate(each)]
        estimates = dict(zip(rated, self._estimates(rated), strict=True))
        ranked, count = sorted(rated, key=estimates.__getitem__), CONFIRMED
        self._replay([leader, *(each for each in rivals if each not in rated), *ranked[:count]])
        self._replay([each for each in rated if self._exact(each)])
        while count < len(ranked):
            *earlier, last = map(self._value, ranked[:count])
            if last > min(earlier) and estimates[ranked[count]] > estimates[ranked[0]]:
                break
            count += 1
            self._replay(ranked[:count])
        return min((each for each in (leader, *rivals) if each.key in self.replayed), key=self._value)

    def _value(self, setting: Setting) -> float:
        """Return the measure of a replayed setting; infinite if it needs too many more GPU-hours than the first."""
        today, own = next(iter(self.replayed.values())), self.replayed[setting.key]
        return own.value if own.gpu_hours <= MOST_GPU_HOURS * today.gpu_hours else np.inf

    def _replay(self, several: Sequence[Setting]) -> None:
        """Replay settings with all rules. The first of the first call is today's."""
        new = {setting.key: setting for setting in several if not self._exact(setting)}
        answers = dict(zip(new, self.runner.answers(self.trying.replay, list(new.values())), strict=True))
        self.replayed |= {each.key: self._exact(each) or answers[each.key] or INTERRUPTED for each in several}

    def _exact(self, setting: Setting) -> Measured | None:
        known = self.replayed.get(setting.key) or self.estimated.get(setting.key)
        return None if known is None or known.is_estimate else known

    def _estimates(self, several: Sequence[Setting]) -> list[float]:
        """Return the measure of some settings: estimated if all of them can be, else from replays with all rules."""
        if not all(map(self.trying.can_estimate, several)):
            self._replay(several)
            return [self.replayed[setting.key].value for setting in several]
        new = {setting.key: setting for setting in several if setting.key not in self.estimated}
        answers = self.runner.answers(self.trying.estimate, list(new.values()), counted=False)
        self.estimated |= {key: answer or INTERRUPTED for key, answer in zip(new, answers, strict=True)}
        return [self.estimated[setting.key].value for setting in several]

    def counts(self) -> tuple[int, int]:
        """Return how many settings were tried, and how many of them were only estimated."""
        only = [own for key, own in self.estimated.items() if key not in self.replayed]
        return len(self.replayed) + len(only), sum(own.is_estimate for own in only)


def _compilable(setting: Setting) -> Setting:
    """Return the nearest setting whose queue compiled code knows: weights are tried with it, the best with the real one."""
    if setting.queue.mode == "quick":
        return setting
    return replace(setting, queue=replace(setting.queue, patience_s=0.0, least_bandwidth=0))


def queues(base: Setting) -> Iterator[Setting]:
    """Yield the queue rules, and how long a gang may be overtaken."""
    for patience_s in PATIENCES_S:
        yield replace(base, queue=replace(base.queue, mode="skip", patience_s=patience_s))
    yield replace(base, queue=replace(base.queue, mode="quick", patience_s=0.0))  # by its own bound
    for mode in ("easy", "fifo"):
        yield replace(base, queue=replace(base.queue, mode=mode))


def bandwidths(base: Setting) -> Iterator[Setting]:
    """Yield how much of its bandwidth a gang has to have, for queues that ask."""
    if base.queue.mode in ("skip", "quick"):
        for percent in LEAST_BANDWIDTHS:
            yield replace(base, queue=replace(base.queue, least_bandwidth=percent))


def expecting(base: Setting, trace: jobs.Trace) -> Setting:
    """Return a setting whose policy expects the pods of a trace."""
    policy = scoring_policies.with_expected_pods(
        _with(base, {}).policy, expected_pods.expected_pods_from_requests(recorded(trace).requests())
    )
    return replace(base, policy=policy)


def weights(base: Setting, trace: jobs.Trace, learns: bool = False) -> Iterator[Setting]:
    """Yield policies of which one weight is halved or doubled, as far as the trace has pods for which it counts."""
    pods = figures.pods(trace)
    known = _weights(base.policy)
    names = [("pods", name) for name in POD_WEIGHTS if name in known["pods"] and (pods == 1).any()]
    names += [("gangs", name) for name in known["gangs"] if (pods > 1).any()]
    for kind, name in (each for each in names if learns or base.policy.spec.expected or each not in NEED_EXPECTED_PODS):
        for factor in FACTORS:
            yield _with(base, {(kind, name): round(known[kind][name] * factor)})


def _with(base: Setting, changed: dict[tuple[str, str], int]) -> Setting:
    """Return a setting with other weights."""
    spec = base.policy.spec
    pods = spec.pods.weights | {name: weight for (kind, name), weight in changed.items() if kind == "pods"}
    gangs = spec.gangs.weights | {name: weight for (kind, name), weight in changed.items() if kind == "gangs"}
    own = spec.model_copy(
        update={
            "pods": spec.pods.model_copy(update={"weights": pods}),
            "gangs": spec.gangs.model_copy(update={"weights": gangs}),
        }
    )
    named = scoring_policies.Metadata(name="tuned")
    return replace(base, policy=base.policy.model_copy(update={"metadata": named, "spec": own}))


def _together(base: Setting, better: Sequence[Setting]) -> Iterator[Setting]:
    """Yield the best two changes together, the best three, and so on."""
    before, changed = _weights(base.policy), dict[tuple[str, str], int]()
    for number, setting in enumerate(better[:4]):
        for kind, own in _weights(setting.policy).items():
            for name, weight in own.items():
                if weight != before[kind][name]:
                    changed.setdefault((kind, name), weight)
        if number:
            yield _with(base, changed)


@dataclass(frozen=True, slots=True, eq=False)
class Verdict:
    """How the best setting compares with the initial one on the held-out weeks.

    Attributes
    ----------
    searched, held_out : tuple of (float, float)
        The measure before and after, in seconds.
    gap : Interval
        Difference over the later weeks, one pair for each.
    tries : int
        Settings that were replayed.
    gpu_hours : tuple of (float, float)
        For the work of the later weeks, before and after.
    estimated : int
        Of the `tries`, those that were ruled out by an estimate.
    """

    base: Setting
    best: Setting
    searched: tuple[float, float]
    held_out: tuple[float, float]
    gap: compare.Interval
    tries: int
    gpu_hours: tuple[float, float] = (0.0, 0.0)
    estimated: int = 0

    @property
    def is_wasteful(self) -> bool:
        """Return whether the same work takes noticeably more GPU-hours."""
        return self.gpu_hours[1] > MOST_GPU_HOURS * self.gpu_hours[0]

    @property
    def is_worth_it(self) -> bool:
        """Return whether the gain is certain, large enough to be noticed, and not paid for with GPU-hours."""
        gain = self.held_out[0] - self.held_out[1]
        return self.gap.decided and self.gap.high < 0 and gain >= LEAST_GAIN * self.held_out[0] and not self.is_wasteful

    def assumptions(self) -> list[str]:
        """Say what the estimates decided."""
        words = (
            f"Compiled code, which knows no quotas or preemption, ruled out {self.estimated} of the {self.tries} settings."
            " All figures come from replays with all rules. To replay every setting, add --exact."
        )
        return [words] if self.estimated else []

    def sentence(self, measure: goals.Measure) -> str:
        """Return the answer."""
        before, after = (units.duration(value) for value in self.held_out)
        changes = self.best.changes(self.base)
        if not changes:
            return f"Nothing is worth changing: none of {self.tries} settings has a smaller {measure} for as few GPU-hours."
        later = f"in {self.gap.n} weeks or days that the search did not see"
        span = f"difference {_signed(self.gap.low)} to {_signed(self.gap.high)}, 95 %"
        hours = f"{self.gpu_hours[1]:,.0f} GPU-hours instead of {self.gpu_hours[0]:,.0f} for the same work"
        if self.is_wasteful:
            return f"Nothing is worth changing: the best of {self.tries} settings ({changes}) needs {hours} {later}."
        if self.is_worth_it:
            return f"{changes}: {measure} {after} instead of {before} {later} ({span}), and {hours}."
        return (
            f"Nothing is worth changing: the best of {self.tries} settings ({changes}) has a {measure} of {after}"
            f" instead of {before} {later}, which may be chance or too little to notice ({span})."
        )


def _signed(seconds: float) -> str:
    return f"{'+' if seconds > 0 else ''}{units.duration(seconds)}"


def as_live(case: cases.Case, patience_s: float, least_bandwidth: int) -> cases.Case:
    """Return a case whose queue has the settings of the live scheduler, and whose policy does not know future pods."""
    queue = replace(case.queue, patience_s=patience_s, least_bandwidth=least_bandwidth)
    return replace(case, queue=queue, knows_mix=False)


def tuned(case: cases.Case, measure: goals.Measure, runner: batches.Runner) -> Verdict | None:
    """Search on the first half of a trace and validate on the other; None if it was stopped.

    Raises
    ------
    TooShortError
    """
    first, later = split(case.trace)
    base = Setting(case.queue, case.policy)
    runner.later = 2
    search = Search(Trying(case, first, measure), runner)
    best = search.run(base)
    runner.later = 0
    judged = runner.answers(Trying(case, later, measure).replay, [base] if best is base else [base, best])
    today, changed = judged[0], judged[-1]
    if today is None or changed is None or runner.stopped():
        return None
    gap = compare.paired(changed.by_week, today.by_week)
    searched = (search.replayed[base.key].value, search.replayed[best.key].value)
    hours, (tries, estimated) = (today.gpu_hours, changed.gpu_hours), search.counts()
    return Verdict(base, best, searched, (today.value, changed.value), gap, tries, hours, estimated)
