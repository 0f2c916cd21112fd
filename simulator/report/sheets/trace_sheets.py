"""Describes the jobs of a trace as tables."""

from collections.abc import Sequence

from simulator.report import sheet, units
from simulator.trace import jobs, summary


def sheets(trace: jobs.Trace, fleet_gpus: int = 0) -> list[sheet.Sheet]:
    """Return the figures of a trace; with the size of a fleet also the load that the trace offers to it."""
    made = summary.summarise(trace)
    return [_whole(made, fleet_gpus), _gangs(made), _tenants(made)]


def demands(made: Sequence[summary.Demand]) -> sheet.Sheet:
    """Return what jobs ask of a fleet's GPU models."""
    rows = [
        (
            each.models,
            units.count(each.jobs),
            units.count(each.largest),
            units.count(round(each.gpu_hours)),
            units.count(each.fleet_gpus),
            units.percent(each.load),
        )
        for each in made
    ]
    return sheet.sheet("Demand and fleet", "<GPU model|jobs|largest job|GPU-hours|GPUs of the fleet|load", rows)


def _whole(made: summary.Summary, fleet_gpus: int) -> sheet.Sheet:
    rows = [
        ("jobs", units.count(made.jobs)),
        ("pods", units.count(made.pods)),
        ("kinds", ", ".join(f"{units.count(n)} {kind}" for kind, n in made.kinds)),
        ("GPU-hours", units.count(round(made.gpu_hours))),
        *[("of these, estimated", units.count(round(made.estimated_gpu_hours)))] * bool(made.never_started),
        ("span of arrivals", units.duration(made.span_s)),
        ("run time", ", ".join(f"p{p} {units.duration(s)}" for p, s in made.duration_s)),
        ("jobs that declared a run time", units.count(made.declared)),
        ("between arrivals", ", ".join(f"p{p} {units.duration(s)}" for p, s in made.between_s)),
        ("burstiness (CV of gaps)", f"{made.arrival_cv:.2f}"),
    ]
    if fleet_gpus:
        rows.append((f"load offered to {units.count(fleet_gpus)} GPUs", units.percent(made.offered_load(fleet_gpus))))
    rows += [("note", note) for note in made.notes]
    rows.append(("sha256", made.sha256))
    return sheet.sheet(made.name, "<figure|<value", rows)


def _gangs(made: summary.Summary) -> sheet.Sheet:
    """Count jobs by size; many sizes are folded into powers of two."""
    folded: dict[str, tuple[int, float]] = {}
    for gpus, count, hours in made.gangs:
        label = str(gpus) if len(made.gangs) <= 14 or gpus <= 1 else _span(gpus)
        had = folded.get(label, (0, 0.0))
        folded[label] = (had[0] + count, had[1] + hours)
    total = sum(hours for _, hours in folded.values()) or 1.0
    rows = [(k, units.count(n), units.count(round(h)), units.percent(h / total)) for k, (n, h) in folded.items()]
    return sheet.sheet("Jobs by size", "<GPUs|jobs|GPU-hours|share of GPU-hours", rows)


def _span(gpus: int) -> str:
    high = 1 << (gpus - 1).bit_length()
    return f"{high // 2 + 1}-{high}" if high > 2 else "2"


def _tenants(made: summary.Summary) -> sheet.Sheet:
    shown = made.tenants[:20] if len(made.tenants) > 1 else ()
    rows = [(name, units.count(jobs), units.count(round(hours))) for name, jobs, hours in shown]
    note = f"The 20 largest of {len(made.tenants)}." if len(made.tenants) > len(shown) > 1 else ""
    return sheet.sheet("Tenants", "<tenant|jobs|GPU-hours", rows, note)
