"""``muster-sim tune``: the queue rule, patience and policy weights that suit a trace."""

from pathlib import Path
from typing import Any

import click
import yaml

from scheduler.service import config
from simulator import scenario, whole_files, workers
from simulator.commands import console, inputs, plan, replay
from simulator.fleet import fleets
from simulator.planning import goals, plan_documents, tunings
from simulator.report import sheet, units


@click.command()
@click.argument("trace")
@click.option("--fleet", required=True, help="Preset, Fleet document, node list or dump.")
@click.option(
    "--measure",
    "words",
    default="completion mean",
    show_default=True,
    help='What shall become small, such as "wait p90 of 64+ GPUs" or "completion mean of tenant nlp".',
)
@click.option(
    "--policy", default="muster", show_default=True, help="Today's policy: built-in name or ScoringPolicy file."
)
@click.option(
    "--queue",
    type=inputs.QUEUES,
    default=inputs.LIVE["queue"].default,
    show_default=True,
    help="Today's.",
)
@click.option(
    "--least-bandwidth",
    type=inputs.PERCENT,
    default=inputs.LIVE["least_bandwidth"].default,
    show_default=True,
    help=f"Today's. {inputs.BANDWIDTH_HELP}",
)
@click.option(
    "--patience",
    type=inputs.SECONDS,
    show_default="that of the live scheduler",
    help=f"Today's. {inputs.PATIENCE_HELP}",
)
@click.option("--preempt", is_flag=True, help="Higher priorities evict lower ones; tenants reclaim what others borrow.")
@click.option("--quota", help="Quotas document.")
@click.option(
    "--out", type=click.Path(path_type=Path, file_okay=False), help="Folder for policy.yaml and settings.yaml."
)
@plan.runtime_options("collectives")
@console.workers_option
@console.json_option
def command(
    trace: str, fleet: str, words: str, out: Path | None, workers: workers.Processes, as_json: bool, **given: Any
) -> None:
    """Find the queue rule, patience and policy weights that serve the jobs of TRACE best on a fleet.

    The first half of the trace is searched, week by week or day by day; the other half, which the search does not see, says
    whether the best setting is worth a change. If it is, --out gets what the live scheduler reads.

    \b
    muster-sim tune jobs.csv --fleet fleet.yaml --out tuned
    muster-scheduler run --config tuned/settings.yaml
    """
    measure = goals.measure(words)
    spec = plan_documents.PlanSpec(
        trace=trace, fleet=fleet, **{name: given[name] for name in ("quota", "queue", "policy", "preempt")}
    )
    case = plan.Reading(spec, given).case("today", spec)
    console.note([*case.trace.notes, *fleets.notes(case.fleet), *inputs.missing_gpus(case.trace, case.fleet)])
    live = config.Config(queue=given["queue"], patience_s=given["patience"])
    case = tunings.as_live(case, live.patience, given["least_bandwidth"])
    goals.check(goals.Goal(measure, 0.0, words), case.trace)
    with scenario.interruptible() as stopped, replay.progress("tune", "replays") as step:
        verdict = tunings.tuned(case, measure, (workers, stopped), step)
    if verdict is None:
        raise click.Abort
    if out and verdict.is_worth_it:
        write(out, verdict.best)
    if as_json:
        console.put_json(_as_json(verdict, measure))
        return
    click.echo(verdict.sentence(measure))
    console.show([_table(verdict, measure)])
    if out:
        click.echo(f"{out / 'settings.yaml'}" if verdict.is_worth_it else "nothing was written", err=True)


def write(folder: Path, best: tunings.Setting) -> None:
    """Write the policy and the settings that name it."""
    folder.mkdir(parents=True, exist_ok=True)
    document = best.policy.model_dump(by_alias=True, mode="json")
    whole_files.write_text(folder / "policy.yaml", yaml.safe_dump(document, sort_keys=False))
    whole_files.write_text(folder / "settings.yaml", yaml.safe_dump(settings(best, folder), sort_keys=False))


def settings(best: tunings.Setting, folder: Path) -> dict[str, Any]:
    """Return the settings of the live scheduler, by their names there."""
    queue = best.queue
    own = {"queue": queue.mode, "patience_s": queue.patience_s, "least_bandwidth": queue.least_bandwidth}
    return {"policy": str(folder / "policy.yaml"), **own}


def _table(verdict: tunings.Verdict, measure: goals.Measure) -> sheet.Sheet:
    rows = [
        (name, *(units.duration(value) for value in values))
        for name, *values in (
            ("weeks or days of the search", *verdict.searched),
            ("held-out weeks or days", *verdict.held_out),
        )
    ]
    return sheet.sheet(f"{measure}".capitalize(), "<jobs of the|today|best setting", rows)


def _as_json(verdict: tunings.Verdict, measure: goals.Measure) -> dict[str, Any]:
    gap = verdict.gap
    return {
        "answer": verdict.sentence(measure),
        "worth_changing": verdict.is_worth_it,
        "changes": verdict.best.changes(verdict.base),
        "measure": str(measure),
        "searched": dict(zip(("today", "best"), verdict.searched, strict=True)),
        "held_out": dict(zip(("today", "best"), verdict.held_out, strict=True)),
        "difference": {"mean": gap.mean, "low": gap.low, "high": gap.high, "n": gap.n},
        "settings_tried": verdict.tries,
        "settings": settings(verdict.best, Path()),
        "policy": verdict.best.policy.model_dump(by_alias=True, mode="json"),
    }
