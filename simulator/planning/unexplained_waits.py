"""Infers from the recorded jobs the likely reason why real waits differ from replayed ones."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from simulator.planning import cases, demands
from simulator.report import units
from simulator.trace import jobs

type Rows = NDArray[np.bool_]

ROUNDING_S = 2.0
"""Records are in whole seconds, so a job may seem to start before the one that it follows has ended."""

MOST = 0.5
"""Share of the unexplained waiting that a cause has to account for."""

NEARLY_ALL = 0.9
"""The same for causes that chance often imitates; also the share of a fleet from which it counts as full."""

LEAST_STOPPED = 3
"""Jobs that have to wait through a pause for it to count as one of the cluster."""


@dataclass(frozen=True, slots=True, eq=False)
class _Records:
    """The jobs with a recorded start; `excess` is by how much longer each waited than in the replay, or 0."""

    trace: jobs.Trace
    fleet_gpus: int
    gpus: jobs.Floats
    start_s: jobs.Floats
    excess: jobs.Floats

    def in_use(self, times: jobs.Floats, rows: Rows | slice = slice(None)) -> jobs.Floats:
        """Return the GPUs that some jobs held on the cluster at each time."""
        start, gpus, lasts = self.start_s[rows], self.gpus[rows], self.trace.duration_s[rows]
        moments = np.concatenate([start, start + np.maximum(lasts - ROUNDING_S, lasts / 2)])
        order = np.argsort(moments, kind="stable")
        gpus_in_use = np.append(0.0, np.cumsum(np.concatenate([gpus, -gpus])[order]))
        return np.asarray(gpus_in_use[np.searchsorted(moments[order], times, side="right")].round(3))

    def peak(self, rows: Rows | slice = slice(None)) -> float:
        """Return the most GPUs that some jobs held at once."""
        return float(self.in_use(self.start_s[rows], rows).max(initial=0.0))

    def needed(self, rows: Rows | slice = slice(None)) -> jobs.Floats:
        """Return the GPUs that some jobs would have held together, had each started in the middle of its wait."""
        return self.in_use((self.trace.submit_s[rows] + self.start_s[rows]) / 2, rows) + self.gpus[rows]

    def share(self, rows: Rows) -> float:
        """Return the share of the unexplained waiting that falls on some jobs."""
        return float(self.excess[rows].sum() / (self.excess.sum() or 1.0))


def likely_cause(result: cases.Result) -> str:
    """Return the cause and its remedy, for a replay of a trace with recorded starts that disagrees with them."""
    assert result.trace.recorded_wait_s is not None
    known = np.flatnonzero(np.isfinite(result.trace.recorded_wait_s) & np.isfinite(result.wait_s))
    trace, recorded, replayed = (
        result.trace.take(known, "started"),
        result.trace.recorded_wait_s[known],
        result.wait_s[known],
    )
    excess = np.maximum(recorded - replayed, 0.0)
    records = _Records(trace, result.fleet_gpus, trace.gpus(), trace.submit_s + recorded, excess)
    finders = (_larger_cluster, _pause, _smaller_cluster, _tenant_limit, _idle_gpus)
    is_longer = excess.sum() >= np.maximum(replayed - recorded, 0.0).sum() / 2
    found = (finder(records) for finder in (finders if is_longer else finders[:1]))
    return f"Likely cause: {next(filter(None, found), '') or _other_order(trace, is_longer)}"


def _larger_cluster(records: _Records) -> str:
    if (peak := records.peak()) <= records.fleet_gpus:
        return ""
    return (
        f"the fleet is smaller than the cluster, or jobs shared GPUs. Jobs held up to {peak:g} GPUs at once, and the fleet has"
        f" {records.fleet_gpus}. Add the missing nodes, also those that are drained today."
    )


def _pause(records: _Records) -> str:
    """Find the stretch without any start in which jobs waited longest."""
    submit, start = records.trace.submit_s, records.start_s
    edges = np.unique(np.append(start, submit[0]))
    if len(edges) < 2:
        return ""
    arrived, begun = np.searchsorted(submit, edges), np.searchsorted(np.sort(start), edges)
    waited = edges * (arrived - begun) - np.append(0.0, submit.cumsum())[arrived]
    waited += np.append(0.0, np.sort(start).cumsum())[begun]
    at = int(np.diff(waited).argmax())
    first, last = float(edges[at]), float(edges[at + 1])
    through = (submit < last) & (start >= last)
    is_idle = records.in_use(np.array([np.nextafter(last, 0.0)]))[0] <= MOST * records.fleet_gpus
    if through.sum() < LEAST_STOPPED or not is_idle or records.share(through) < MOST:
        return ""
    return (
        f"an outage or maintenance. No job started for {units.duration(last - first)} until {_moment(records.trace, last)},"
        f" while {int(through.sum())} waited. Describe it with --faults, or export another period."
    )


def _smaller_cluster(records: _Records) -> str:
    peak = records.peak()
    if (
        peak > NEARLY_ALL * records.fleet_gpus
        or records.share(records.needed() > NEARLY_ALL * peak) < NEARLY_ALL * NEARLY_ALL
    ):
        return ""
    return (
        f"these jobs could use only a part of the fleet. They never held more than {peak:g} of its {records.fleet_gpus} GPUs,"
        " and waited at that level. Leave out nodes that are new, reserved or in other partitions, or export all jobs."
    )


def _tenant_limit(records: _Records) -> str:
    trace = records.trace
    fitted = records.needed() <= records.fleet_gpus
    limited, limits = np.zeros(len(trace), dtype=np.bool_), []
    for tenant in np.argsort(-np.bincount(trace.tenant, records.excess), kind="stable")[:20].tolist():
        own = trace.tenant == tenant
        peak = records.peak(own)
        at_limit = own.copy()
        at_limit[own] = records.needed(own) > peak
        if peak <= NEARLY_ALL * records.fleet_gpus and records.share(at_limit) > MOST * records.share(own) > 0:
            limited |= at_limit & fitted
            limits.append(f"{trace.tenants[tenant]} at {peak:g} GPUs")
    if records.share(limited) < MOST:
        return ""
    return f"limits per tenant. Jobs waited beside idle GPUs with {units.listing(limits, 3)}. Specify the limits with --quota."


def _idle_gpus(records: _Records) -> str:
    share = records.share(records.needed() <= NEARLY_ALL * records.fleet_gpus)
    if share < MOST:
        return ""
    seen = f"Enough GPUs were idle during {units.percent(share, 0)} of the unexplained waiting."
    if records.trace.has_eligible_times:
        return (
            f"limits, partitions or reservations that the replay does not have, or CPU and memory. {seen}"
            " Plan each partition by itself, and give limits with --quota."
        )
    return (
        f"dependencies, holds or begin times; otherwise limits or reservations. {seen}"
        " Export when each job became eligible (sacct's field Eligible)."
    )


def _other_order(trace: jobs.Trace, is_longer: bool) -> str:
    if not is_longer:
        return (
            "jobs started sooner than any queue rule allows: the cluster preempts, orders by priority, or spreads jobs over"
            " partly used nodes. Export priorities, and try --preempt or a smaller --gpus-per-pod."
        )
    if not trace.expected_s.any():
        return (
            "the cluster orders jobs by something that the trace lacks: time limits for backfill, priorities or fair share."
            " Export time limits (sacct's field Timelimit) and priorities."
        )
    return (
        "the cluster orders or places jobs in another way, such as by priority or fair share: it was full, but other jobs"
        " waited. Export priorities if they are fixed; fair share can't be replayed."
    )


def _moment(trace: jobs.Trace, time_s: float) -> str:
    date = demands.date(trace, time_s)
    return f"{date:%Y-%m-%d %H:%M}" if date else f"{units.duration(time_s)} into the trace"
