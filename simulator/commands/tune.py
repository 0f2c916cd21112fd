"""``muster-sim tune``: the queue rule, starvation timeout and policy weights that suit a trace."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from simulator.commands import console, inputs, plan, saved_records

with lazy_imports.deferred():
    import yaml

    from scheduler.inputs.policies import proposals, scoring_documents
    from scheduler.programs.service import config
    from simulator import defaults, output_folders, scenario, whole_files, workers
    from simulator.commands import replay, slow_paths
    from simulator.planning import batches, cases, goals, plan_answers, plan_documents, tunings
    from simulator.report import sheet, units

FILES = ("values.yaml", "policy.yaml", "settings.yaml")


@click.command(cls=inputs.Command)
@saved_records.argument
@click.option(
    "--fleet", required=True, help="Cluster to simulate: a preset, a Fleet document, a node list or a cluster dump."
)
@click.option(
    "--measure",
    "words",
    default="completion mean",
    show_default=True,
    help='Metric to minimise, such as "wait p90 of 64+ GPUs" or "completion mean of tenant nlp".',
)
@click.option(
    "--policy",
    default="muster",
    show_default=True,
    help="Current scoring policy: a built-in name or a ScoringPolicy file.",
)
@click.option(
    "--queue",
    type=inputs.LIVE_QUEUES,
    default=inputs.LIVE["queue"].default,
    show_default=True,
    help="Current queue mode.",
)
@click.option(
    "--least-bandwidth",
    type=inputs.PERCENT,
    default=inputs.LIVE["least_bandwidth"].default,
    show_default=True,
    help=f"The current setting. {inputs.BANDWIDTH_HELP}",
)
@click.option(
    "--patience-s",
    "--patience",
    "patience",
    type=inputs.SECONDS,
    show_default="that of the live scheduler",
    help=f"The current setting. {inputs.PATIENCE_HELP}",
)
@inputs.RESERVATION_IDLE
@inputs.FAIR_SHARE_AFTER
@inputs.CHARGE
@inputs.PREEMPT
@click.option(
    "--target",
    type=click.Choice([inputs.LEARNED, "none"]),
    default=inputs.LEARNED,
    show_default=True,
    help="Whether a policy without expectedPods learns the pod mix, as in the live scheduler, or has none.",
)
@click.option("--quotas", "--quota", "quota", help="File with a Quotas document.")
@click.option(
    "--out", type=click.Path(path_type=Path, file_okay=False), help="Directory for the tuned chart values and settings."
)
@console.exact_option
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
    helm upgrade muster deploy/chart --namespace muster-system --reset-then-reuse-values -f tuned/values.yaml
    kubectl apply -f tuned/policy.yaml  # or only the policy, without a restart
    """
    measure = goals.measure(words)
    target = output_folder(out, console.input_files()) if out else None
    shared = ("quota", "queue", "policy", "target", "reservation_idle_percent", "fair_share_after_s")
    spec = plan_documents.PlanSpec(  # Whatever the policy and the queue are, it is Muster that runs them.
        trace=trace,
        fleet=fleet,
        preempt=defaults.INSTALLED.preempt if given["preempt"] is None else given["preempt"],
        charge=given["charge"] or inputs.LIVE["charge"].default,
        **{name: given[name] for name in shared},
    )
    case = plan.Reading(spec, given).case("today", spec)
    case = replace(case, terms=case.terms.with_run_time(case.policy.spec.run_time, case.fleet))
    console.note(case.notes)
    live = config.Config(queue=given["queue"], patience_s=given["patience"])
    case = tunings.as_live(case, live.patience, given["least_bandwidth"])
    goals.check(goals.Goal(measure, 0.0, words), case.trace)
    choice = _prepare(case, workers, given["exact"])
    with scenario.interruptible() as stopped, replay.progress("tune", "replays") as step:
        verdict = tunings.tuned(choice.apply(case), measure, batches.Runner(choice.processes, stopped, step))
    if verdict is None:
        raise click.Abort
    assumptions = [*plan_answers.of_replays(case), *verdict.assumptions()]
    if target and verdict.is_worth_it:
        with target.stage_and_publish_files() as folder:
            write(folder, verdict.best)
    if as_json:
        console.put_json(_as_json(verdict, measure) | {"assumptions": assumptions})
        return
    click.echo(verdict.sentence(measure))
    console.assumptions(assumptions)
    console.show([_table(verdict, measure)])
    if out:
        click.echo(f"{out / 'values.yaml'}" if verdict.is_worth_it else "nothing was written", err=True)


def _prepare(case: cases.Case, processes: workers.Processes, exact: bool) -> slow_paths.Choice:
    """Return `slow_paths.prepare` for the settings that are known to be tried."""
    searched = replace(case, trace=tunings.split(case.trace)[0].trace)
    base = tunings.Setting(case.queue, case.policy)
    queues = [setting.queue for setting in (base, *tunings.queues(base), *tunings.bandwidths(base))]
    work = [(replace(searched, name=f"queue {queue.mode}", queue=queue), 1) for queue in queues]
    plain = replace(searched, queue=replace(case.queue, patience_s=0.0, least_bandwidth=0))
    work.append((plain, len(list(tunings.weights(base, case.trace, case.learns)))))
    with replay.progress("compiling", "loops") as step:
        return slow_paths.prepare(work, processes, step, exact=exact, searches=True)


def output_folder(path: Path, input_files: list[Path | str]) -> output_folders.OutputFolder:
    """Return the folder for the tuned files. They have their own list, so they can share a folder with a plan's results."""
    return output_folders.OutputFolder(path, FILES, input_files, ".muster-tuned")


def write(folder: Path, best: tunings.Setting) -> None:
    """Write values for the chart; and without it, the policy for ``kubectl apply`` or for the settings that name it."""
    policy = proposals.as_object(scoring_documents.Scoped(best.policy, cluster=True))
    documents = {"values": values(best), "policy": policy, "settings": settings(best, Path())}
    for name, document in documents.items():
        whole_files.write_text(folder / f"{name}.yaml", yaml.safe_dump(document, sort_keys=False))


def settings(best: tunings.Setting, folder: Path) -> dict[str, Any]:
    """Return the settings of the live scheduler, by their names there; `folder` has the policy, seen from their file."""
    return {"policy": str(folder / "policy.yaml"), **_queue(best)}


def values(best: tunings.Setting) -> dict[str, Any]:
    """Return the values for ``helm upgrade -f``."""
    flags = {name.replace("_", "-"): value for name, value in _queue(best).items()}
    return {"scheduler": {"settings": flags, "documents": {"policy": _policy(best)}}}


def _queue(best: tunings.Setting) -> dict[str, Any]:
    return {
        "queue": best.queue.mode,
        "patience_s": best.patience_s,
        "least_bandwidth": best.queue.least_bandwidth,
        "reservation_idle_percent": best.queue.reservation_idle_percent,
    }


def _policy(best: tunings.Setting) -> dict[str, Any]:
    return best.policy.model_dump(by_alias=True, mode="json")


def _table(verdict: tunings.Verdict, measure: goals.Measure) -> sheet.Sheet:
    rows = [
        (name, *map(units.duration, seconds))
        for name, seconds in (
            ("weeks or days of the search", verdict.searched),
            ("held-out weeks or days", verdict.held_out),
        )
    ]
    rows.append(("held-out ones, in GPU-hours", *(f"{hours:,.0f}" for hours in verdict.gpu_hours)))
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
        "gpu_hours": dict(zip(("today", "best"), verdict.gpu_hours, strict=True)),
        "difference": {"mean": gap.mean, "low": gap.low, "high": gap.high, "n": gap.n},
        "settings_tried": verdict.tries,
        "settings_estimated": verdict.estimated,
        "settings": settings(verdict.best, Path()),
        "values": values(verdict.best),
        "policy": _policy(verdict.best),
    }
