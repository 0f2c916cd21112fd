"""How long jobs are expected to run, compiled: twin of ``gang.parts.run_times``."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang.parts import deadlines, run_limits, run_times
from scheduler.core.gang.queries import gang_times
from scheduler.core.model import gangs
from simulator.kernel import jit

type Ints = NDArray[np.int64]
type Floats = NDArray[np.float64]

UNKNOWN = -1.0
"""Sentinel for a run time that cannot be estimated."""

OWN, NO_KIND = 2, -1
"""The number of columns of `RunTimes.likes` that are those of a template, and their value without one."""


class RunTimes(NamedTuple):
    """What every job has `declared`, and the row of `likes` that lists its kinds, nearest first.

    `runs` has the latest runs of each kind as a ring, `learned` how many it has had. A job without a declared run time
    or history is assumed to run for `unknown_s`. At most `most` kinds have runs, and `stored` lists them; `latest`
    numbers the last use of each. A job that has run for `endless_s`, and for what it declared, has no end.

    `queued_s` is each job's `own_s` at its arrival. By row, `fallback_s` replaces the runs of other templates in
    the queue, unless it is 0. `tenant` numbers the tenant of each kind that has one and no template, and `of_tenant`
    counts those of each tenant that have runs.
    """

    declared: Floats
    row: Ints
    likes: Ints
    runs: Floats
    learned: Ints
    unknown_s: float
    most: int = run_times.KINDS
    latest: Ints = np.zeros(0, dtype=np.int64)
    endless_s: float = gang_times.ENDLESS_S
    stored: Ints = np.zeros(0, dtype=np.int64)
    queued_s: Floats = np.zeros(0)
    fallback_s: Floats = np.zeros(0)
    tenant: Ints = np.zeros(0, dtype=np.int64)
    of_tenant: Ints = np.zeros(0, dtype=np.int64)


def new_run_times(
    declared: Floats, examples: Sequence[gangs.Gang], row: Ints, templates: NDArray[Any] | None = None
) -> RunTimes:
    """Number the kinds of jobs, each of which is like the example in its `row` but for its template; none has ended."""
    kinds: dict[run_times.Kind, int] = {}
    others = [[kinds.setdefault(kind, len(kinds)) for kind in run_times.fallback_categories(gang)] for gang in examples]
    likes = np.array([[NO_KIND] * OWN + each for each in others or [[]]], dtype=np.int64)
    fallback_s: Floats = np.zeros(len(likes))
    if templates is not None and (named := templates != "").any():
        likes = likes[row]
        likes[named, :OWN] = len(kinds) + _own_kinds(examples, row[named], templates[named])
        fallback_s = np.where(
            np.strings.startswith(templates, run_limits.STANDALONE_POD_PREFIX), float(deadlines.SERVICE_RUN_TIME_S), 0.0
        )
        row = np.arange(len(row))
    count = int(likes.max()) + 1
    tenants: dict[str, int] = {}
    tenant = np.full(count, NO_KIND, dtype=np.int64)
    tenant[: len(kinds)] = [tenants.setdefault(kind.tenant, len(tenants)) if kind.tenant else NO_KIND for kind in kinds]
    return RunTimes(
        declared=declared,
        row=row,
        likes=likes,
        runs=np.zeros((count, run_times.RUNS_PER_CATEGORY)),
        learned=np.zeros(count, dtype=np.int64),
        unknown_s=deadlines.DEFAULT_RUN_TIME_S,
        most=run_times.KINDS,
        latest=np.zeros(count + 1, dtype=np.int64),  # the last entry counts all uses
        endless_s=gang_times.ENDLESS_S,
        stored=np.full(run_times.KINDS, NO_KIND, dtype=np.int64),
        queued_s=np.zeros(len(declared)),
        fallback_s=fallback_s,
        tenant=tenant,
        of_tenant=np.zeros(len(tenants) + 1, dtype=np.int64),  # the last entry counts the tenants that have any
    )


def _own_kinds(examples: Sequence[gangs.Gang], row: Ints, templates: NDArray[Any]) -> Ints:
    """Number the ``run_times.same_template_categories`` of jobs. A gang for each template would take longer than the replay."""
    tenant = _numbered(np.array([gang.tenant for gang in examples]))[row]
    size = _numbered(np.array([gang.gpus for gang in examples]))[row]
    any_size = _numbered(_numbered(templates) * len(examples) + tenant)
    return np.column_stack([any_size.max() + 1 + _numbered(any_size * len(examples) + size), any_size])


def _numbered(values: NDArray[Any]) -> Ints:
    return np.unique(values, return_inverse=True)[1]


@jit.inner
def learn(known, job, ran_s):  # type: ignore[no-untyped-def]
    """Record the run time of a finished job."""
    for i in range(known.likes.shape[1]):
        kind = known.likes[known.row[job], i]
        if kind == NO_KIND:
            continue
        known.runs[kind, known.learned[kind] % known.runs.shape[1]] = np.rint(ran_s)
        known.learned[kind] += 1
        known.latest[-1] += 1
        known.latest[kind] = known.latest[-1]
        if known.learned[kind] == 1:
            _store(known, kind)


@jit.inner
def _store(known, kind):  # type: ignore[no-untyped-def]
    """List a new kind, in place of the least recently run one if there are too many."""
    _count_tenant(known, kind, np.int64(1))
    oldest, used = 0, known.latest[-1]
    for slot in range(known.most):
        if known.stored[slot] == NO_KIND:
            known.stored[slot] = kind
            return
        if known.latest[known.stored[slot]] < used:
            oldest, used = slot, known.latest[known.stored[slot]]
    known.learned[known.stored[oldest]] = 0
    _count_tenant(known, known.stored[oldest], np.int64(-1))
    known.stored[oldest] = kind


@jit.inner
def _count_tenant(known, kind, change):  # type: ignore[no-untyped-def]
    tenant = known.tenant[kind]
    if tenant != NO_KIND:
        known.of_tenant[-1] -= known.of_tenant[tenant] > 0
        known.of_tenant[tenant] += change
        known.of_tenant[-1] += known.of_tenant[tenant] > 0


@jit.inner
def expected_s(known, job, ran_s):  # type: ignore[no-untyped-def]
    """Return for how long a job that has run for some time is expected to run in all, or `UNKNOWN`."""
    declared = known.declared[job]
    for i in range(1 if declared else known.likes.shape[1]):
        kind = known.likes[known.row[job], i]
        if kind != NO_KIND and known.learned[kind]:
            if declared and 2 * _count_longer(known, kind, declared) < min(known.runs.shape[1], known.learned[kind]):
                break
            return _median_of_longer(known, kind, ran_s)
    if not declared:
        return UNKNOWN
    return declared if declared > ran_s else 2 * ran_s


@jit.inner
def own_s(known, job):  # type: ignore[no-untyped-def]
    """Return the run time by which a job is queued, or 0 if nothing predicts it."""
    if known.declared[job]:
        return expected_s(known, job, 0.0)
    only_own = known.fallback_s[known.row[job]] > 0 or known.of_tenant[-1] < 2
    for i in range(OWN if only_own else known.likes.shape[1]):
        kind = known.likes[known.row[job], i]
        if kind != NO_KIND and known.learned[kind]:
            count, total = min(known.runs.shape[1], known.learned[kind]), 0.0
            for run in range(count):
                total += known.runs[kind, run]
            return max(1.0, total // count)
    return 0.0


@jit.inner
def expected_end(known, job, started, now):  # type: ignore[no-untyped-def]
    """Return when a job that runs is expected to end, or infinity."""
    ran_s = now - started
    if ran_s >= max(known.endless_s, known.declared[job]):
        return np.inf
    lasts_s = expected_s(known, job, ran_s)
    return now + max(1.0, known.unknown_s if lasts_s == UNKNOWN else lasts_s - ran_s)


@jit.hot
def endless_at(known, jobs, job):  # type: ignore[no-untyped-def]
    """Return the time from which a job that still runs is not expected to end."""
    return jobs.start[job] + max(known.endless_s, known.declared[job])


@jit.inner
def _count_longer(known, kind, seconds):  # type: ignore[no-untyped-def]
    longer = 0
    for i in range(min(known.runs.shape[1], known.learned[kind])):
        longer += known.runs[kind, i] > seconds
    return longer


@jit.inner
def _median_of_longer(known, kind, ran_s):  # type: ignore[no-untyped-def]
    """Return the upper median of a kind's run times above `ran_s`, or twice `ran_s` if there are none."""
    count = min(known.runs.shape[1], known.learned[kind])
    longer = _count_longer(known, kind, ran_s)
    if longer == 0:
        return 2 * ran_s
    median = np.inf
    for i in range(count):
        if not ran_s < known.runs[kind, i] < median:
            continue
        above = 0
        for j in range(count):
            above += known.runs[kind, j] > known.runs[kind, i]
        if above <= (longer - 1) // 2:
            median = known.runs[kind, i]
    return median
