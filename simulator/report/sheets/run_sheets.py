"""An outcome as tables: waits by size and tenant, gangs, bandwidth, reasons."""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import nodes
from simulator import metrics, outcomes, scenario
from simulator.report import figures, sheet, units, words
from simulator.trace import summary

SHOWN = 10


def answer(run: scenario.Run) -> str:
    """Say in a sentence how long jobs wait, and how many never start."""
    outcome = run.outcome
    there = figures.submitted(outcome)
    wait = outcome.jobs.wait_s[there]
    never = int((outcome.jobs.starts == 0).sum())
    if not len(wait):
        return "No job could start."
    middle, most = (units.duration(summary.percentile(wait, percent)) for percent in (50, 90))
    words = f"Half of the {units.count(len(outcome.trace))} jobs wait {middle} at most, nine of ten {most}"
    return f"{words}; {units.count(never)} never start." if never else f"{words}; all start."


def headline(run: scenario.Run) -> sheet.Sheet:
    """Return the key figures of a run."""
    outcome, measures = run.outcome, figures.measures(run.outcome)
    waits = ", ".join(f"p{p} {units.duration(measures[f'wait, p{p} (s)'])}" for p in (50, 90, 99))
    fate = {state: int((outcome.jobs.state == state).sum()) for state in outcomes.State}
    fates = ", ".join(f"{units.count(n)} {state.name.lower()}" for state, n in fate.items() if n)
    rows = [
        ("result", f"PARTIAL: {outcome.partial}" if outcome.partial else "whole"),
        ("jobs", f"{units.count(len(outcome.trace))}: {fates}"),
        ("completion time, mean", units.duration(measures[figures.COMPLETION])),
        (
            "GPU-hours",
            f"{measures[figures.GPU_HOURS]:,.1f}; {measures[figures.SPLIT]:.0f} % of the gangs' work ran split",
        ),
        ("wait", f"{waits}, mean {units.duration(measures['wait, mean (s)'])}"),
        ("bounded slowdown, mean", f"{measures['bounded slowdown, mean']:.2f}"),
        ("utilisation while jobs arrive", f"{measures['utilisation (%)']:.1f} %"),
        ("goodput", f"{measures['goodput (%)']:.1f} % of GPU time in service was useful work, to the end"),
        ("fragmentation", f"{measures['fragmentation (% of GPUs)']:.1f} % of GPUs free but unusable"),
        ("predicted bandwidth", _share_of_best(outcome, measures["bandwidth (% of the best)"])),
        ("makespan", units.duration(measures["makespan (s)"])),
    ]
    if outcome.evictions:
        causes = ", ".join(f"{units.count(n)} {name}" for name, n in outcome.evictions.items())
        rows.append(("evictions", f"{causes}; {measures['GPU-hours lost']:,.1f} GPU-hours lost"))
        rows.append(
            ("effective training time", f"{measures['effective training time (%)']:.1f} % since the first starts")
        )
    fleet = f"{units.count(len(outcome.topology.nodes))} nodes, {units.count(outcome.topology.total_gpus)} GPUs"
    return sheet.sheet(f"{outcome.trace.name} on {fleet}, policy {outcome.policy}", "<figure|<value", rows)


def waits_by_size(outcome: outcomes.Outcome) -> sheet.Sheet:
    """Return wait percentiles by GPUs of the job."""
    size, there = figures.sizes(outcome.trace), figures.submitted(outcome)
    groups = [
        (_size_label(low, high), there & (size >= low) & (size <= high)) for low, high in figures.bins(size[there])
    ]
    return _waits("Wait by job size", "<GPUs", outcome, groups)


def waits_by_tenant(outcome: outcomes.Outcome) -> sheet.Sheet:
    """Return wait percentiles by tenant, the largest first."""
    there = figures.submitted(outcome)
    counts = np.bincount(outcome.trace.tenant[there], minlength=len(outcome.trace.tenants))
    order = [t for t in np.argsort(-counts, kind="stable").tolist() if counts[t]]
    groups = [(outcome.trace.tenants[t], there & (outcome.trace.tenant == t)) for t in order[: 2 * SHOWN]]
    note = f"The {2 * SHOWN} largest of {len(order)} tenants." if len(order) > 2 * SHOWN else ""
    return _waits("Wait by tenant", "<tenant", outcome, groups, note) if len(order) > 1 else _none("Wait by tenant")


def waits_by_type(outcome: outcomes.Outcome) -> sheet.Sheet:
    """Return wait percentiles by the GPU type that jobs ask for."""
    there = figures.submitted(outcome)
    groups = [(name, there & rows) for name, rows in metrics.by_type(outcome.trace).items() if (there & rows).any()]
    note = f"The {2 * SHOWN} most frequent of {len(groups)} types." if len(groups) > 2 * SHOWN else ""
    title = "Wait by requested GPU type"
    return _waits(title, "<type", outcome, groups[: 2 * SHOWN], note) if len(groups) > 1 else _none(title)


def _size_label(low: int, high: int) -> str:
    if high == 0:
        return "none"
    return str(high) if low == high else f"{low}-{high}"


def _waits(
    title: str, first: str, outcome: outcomes.Outcome, groups: Sequence[tuple[str, figures.Rows]], note: str = ""
) -> sheet.Sheet:
    rows = []
    for name, group in groups:
        wait = outcome.jobs.wait_s[group]
        marks = [summary.percentile(wait, percent) for percent in (50, 90, 99)]
        waited = float((wait > 0).mean()) if len(wait) else 0.0
        times = [units.duration(mark) for mark in (*marks, float(wait.max(initial=0.0)))]
        rows.append((name, units.count(len(wait)), units.percent(waited, 0), *times))
    return sheet.sheet(title, f"{first}|jobs|waited|p50|p90|p99|longest", rows, note)


def _none(title: str) -> sheet.Sheet:
    return sheet.sheet(title, "<", [])


def assumed(outcome: outcomes.Outcome) -> str:
    """Return what follows a figure of bandwidth: " (links assumed)" if those of any node are."""
    is_assumed = any(layout.machine.links is nodes.Links.ASSUMED for layout in outcome.topology.shapes)
    return " (links assumed)" if is_assumed else ""


def _share_of_best(outcome: outcomes.Outcome, percent: float) -> str:
    unknown = any(layout.machine.links is nodes.Links.UNKNOWN for layout in outcome.topology.shapes)
    if unknown and not outcome.jobs.bandwidth_mb_s.any():
        return "none: the links are unknown"
    return f"{percent:.1f} % of the best possible{assumed(outcome)}"


def bandwidth_by_size(outcome: outcomes.Outcome) -> sheet.Sheet:
    """Return predicted collective bandwidth of jobs of several whole GPUs, and how tightly they were placed."""
    jobs, size = outcome.jobs, figures.sizes(outcome.trace)
    known = (jobs.starts > 0) & (jobs.reference_mb_s > 0) & (jobs.bandwidth_mb_s > 0)
    rows = []
    for low, high in figures.bins(size[known]) if known.any() else []:
        group = known & (size >= low) & (size <= high)
        best = (jobs.bandwidth_mb_s[group] >= jobs.reference_mb_s[group]).mean()
        cells = [units.bandwidth(float(c[group].mean())) for c in (jobs.bandwidth_mb_s, jobs.reference_mb_s)]
        share = units.percent(figures.share_of_best(outcome, group))
        rows.append(
            (
                _size_label(low, high),
                units.count(int(group.sum())),
                *cells,
                share,
                units.percent(best),
                _level(outcome, group),
            )
        )
    return sheet.sheet(
        f"Predicted collective bandwidth{assumed(outcome)}",
        "<GPUs|jobs|mean|best possible|share of best|got the best|<in one",
        rows,
        "Bus bandwidth of a ring over all GPUs of the job; the best is that of the same gang on the empty fleet.",
    )


def _level(outcome: outcomes.Outcome, group: figures.Rows) -> str:
    """Write the levels of the tightest common domains, most frequent first."""
    levels = outcome.topology.tree.levels
    counts = Counter(levels[level] for level in outcome.jobs.level[group].tolist())
    return ", ".join(f"{name} {units.percent(n / int(group.sum()), 0)}" for name, n in counts.most_common(3))


def gang_sheet(runs: Sequence[scenario.Run]) -> sheet.Sheet:
    """Return what became of the gangs, a row per policy."""
    rows = []
    for run in runs:
        made = figures.gangs(run.outcome)
        cells = (made.total, made.whole, made.reduced, made.refused, made.waiting, made.unexplained)
        rows.append((run.outcome.policy, *map(units.count, cells), units.percent(made.success)))
    return sheet.sheet(
        "Gangs of several pods",
        "<policy|gangs|placed whole|at reduced size|refused|waiting|unexplained|success",
        rows if any(figures.gangs(run.outcome).total for run in runs) else [],
        "Success: placed whole (or at the size that the gang allows), or refused or kept waiting with a true reason.",
    )


def reasons_sheet(run: scenario.Run) -> sheet.Sheet:
    """Return why jobs had to wait or were refused, with words."""
    outcome = run.outcome
    first = Counter(waited.reason for waited in run.waited.values())
    now = Counter(refused.reason.value for refused in outcome.refusals.values())
    order = sorted({*first, *now}, key=lambda name: (-first[name], -now[name], name))
    rows = [(name, words.by_name(name), units.count(first[name]), units.count(now[name])) for name in order]
    return sheet.sheet("Why jobs had to wait", "<reason|<which means|waited first for it|blocked at the end", rows)


def blocked_sheet(run: scenario.Run) -> sheet.Sheet:
    """Return jobs that never started, with the constraint that blocked each and the nearest domain."""
    outcome, size = run.outcome, figures.sizes(run.outcome.trace)
    rows = []
    for row, refused in sorted(outcome.refusals.items())[:SHOWN]:
        fate = "refused" if outcome.jobs.state[row] == outcomes.State.REJECTED else "waiting"
        rows.append((str(outcome.trace.names[row]), str(size[row]), fate, refusal_messages.summary(refused)))
    note = f"The first {SHOWN} of {len(outcome.refusals)}." if len(outcome.refusals) > SHOWN else ""
    return sheet.sheet("Jobs that did not run", "<job|GPUs|<fate|<why", rows, note)


def longest_sheet(run: scenario.Run) -> sheet.Sheet:
    """Return the jobs that waited longest, what each waited for first, and how many later ones started before it."""
    outcome, size = run.outcome, figures.sizes(run.outcome.trace)
    order = np.argsort(-outcome.jobs.wait_s, kind="stable")[:SHOWN]
    submit_s, start_s = outcome.trace.submit_s, outcome.jobs.start_s
    rows, most = [], 0
    for row in order.tolist():
        if outcome.jobs.wait_s[row] <= 0:
            break
        name = str(outcome.trace.names[row])
        why = run.waited[name].says if name in run.waited else _unsaid(run)
        waited_until = outcome.end_s if np.isnan(start_s[row]) else start_s[row]
        overtaken = int(((submit_s > submit_s[row]) & (start_s < waited_until)).sum())
        most = max(most, overtaken)
        wait = units.duration(float(outcome.jobs.wait_s[row]))
        rows.append((name, str(size[row]), wait, units.count(overtaken), why))
    note = "Overtaken is the number of later jobs that started first; see --queue and --patience." if most else ""
    return sheet.sheet("Longest waits", "<job|GPUs|wait|overtaken|<what it first waited for", rows, note)


def _unsaid(run: scenario.Run) -> str:
    """Say why there is no reason."""
    if not run.reasoned:
        return "compiled code keeps no reasons: see muster-sim explain, or replay with --backend numpy"
    return "it was evicted and queued again"


def bandwidth_bars(runs: Sequence[scenario.Run]) -> tuple[list[str], list[tuple[str, list[float]]]]:
    """Return the share of the best bandwidth, per cent, by job size and policy."""
    known = [run.outcome.jobs.reference_mb_s > 0 for run in runs]
    several = np.concatenate([figures.sizes(run.outcome.trace)[rows] for run, rows in zip(runs, known, strict=True)])
    groups = figures.bins(several) if len(several) else []
    series = []
    for run, rows in zip(runs, known, strict=True):
        size = figures.sizes(run.outcome.trace)
        parts = [rows & (size >= low) & (size <= high) for low, high in groups]
        series.append((run.outcome.policy, [100 * figures.share_of_best(run.outcome, part) for part in parts]))
    return [_size_label(low, high) for low, high in groups], series
