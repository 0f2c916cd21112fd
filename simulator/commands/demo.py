"""``muster-sim demo``: compares Muster with Kueue on generated jobs, and needs no input files."""

import contextlib
import dataclasses
import functools
import itertools
import tempfile
from pathlib import Path

import click

from scheduler.common import lazy_imports
from simulator import demo
from simulator.commands import console

with lazy_imports.deferred():
    from simulator import compare as comparisons
    from simulator import demo_cases, scenario, workers
    from simulator.commands import compare, replay
    from simulator.report import demo_answers, page, results, story, units
    from simulator.report.sheets import fleet_sheets

CAUTION = (
    "These are small, noisy samples of other workloads, so the figures differ from those in the README and in"
    " docs/benchmarks.md. The last two cases were chosen to show a gain. The configured Kueue gives higher priority to"
    " jobs that declare a short run time, and places each job in one rack. Muster runs with its default settings."
)


@click.command()
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    default=Path("build/demo"),
    show_default=True,
    help="Directory for the report.",
)
@click.option(
    "--seeds",
    type=click.IntRange(1, 100),
    default=len(demo.SEEDS),
    show_default=True,
    help="Number of random seeds to run.",
)
@click.option(
    "--jobs",
    type=click.IntRange(10, 100_000),
    default=demo.JOBS,
    show_default=True,
    help="Number of jobs in each replay.",
)
@console.workers_option
@console.json_option
def command(out: Path, seeds: int, jobs: int, workers: workers.Processes, as_json: bool) -> None:
    """Compare Muster with models of a plain and a configured Kueue in three small simulations, and write a report.

    They have 16 equal nodes without and with declared run times, and NVL72 racks. The report's details and the other
    files are those of the racks.

    For shares, MIG partitions and inference pools, run muster-sim replay demo --fleet demo.

    \b
    muster-sim demo --out build/demo
    """
    made = demo.build(jobs)
    target = results.output_folder(out, results.names(each.metadata.name for each in made.policies), ())
    basis = f"Muster against a model of plain Kueue: {jobs} generated jobs, {units.counted(seeds, 'seed')}."
    if not as_json:
        click.echo(f"\n{basis}\n")
    with contextlib.ExitStack() as stack:
        logs = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-sim-")))
        stopped = stack.enter_context(scenario.interruptible())
        comparison = compare.replays(made.scenario, made.policies, tuple(range(seeds)), logs, stopped, workers)
        answers = [] if comparison.partial else _answers(comparison, jobs, workers, stopped)
        if len(answers) < len(demo_cases.CASES) and not comparison.partial:
            comparison.partial = f"interrupted after {len(answers)} of {len(demo_cases.CASES)} cases"
        partings = [
            compare.PolicyDifference.of(comparison, other, logs)
            for other in comparison.policies[1:]
            if other in comparison.runs
        ]
        record = made.record(tuple(range(seeds)))
        result = results.of_comparison(comparison, record, [each.as_json() for each in partings])
        result["cases"] = [dataclasses.asdict(each) for each in answers]
        sentences = [f"On {each.condition}, {each.result} {each.work} {each.beside_configured}" for each in answers]
        opening = page.Opening(f"{basis} {CAUTION}", sentences, demo_answers.drawing(answers)) if answers else None
        folder = stack.enter_context(target.stage_and_publish_files())
        parted, fleet = [each.sheets() for each in partings], fleet_sheets.sheets(made.fleet)
        text = story.of_comparison(comparison, record, parted, demo.TITLE, console.call(), fleet, opening)
        compare.write_with_page(folder, comparison, record, partings, logs, text)
        results.write_mark(folder, result)
    if as_json:
        console.put_json(result)
    else:
        for each in answers:
            click.echo(f"On {each.condition},\n   {each.result} {each.work}\n   {each.beside_configured}")
        click.echo(f"\n{click.wrap_text(CAUTION, 120)}\nreport: {out / 'report.html'}")
    replay.finish(comparison.partial, out if as_json or comparison.partial else None)


def _answers(
    detailed: comparisons.Comparison, jobs: int, processes: workers.Processes, stopped: workers.Stopped
) -> list[demo_answers.Answer]:
    """Replay the cases beside the detailed one, and return the answers of all that were not interrupted."""
    sides, done = demo.POLICIES, demo_cases.RACKS
    values = {(done, policy): detailed.samples[policy] for policy in sides}
    items = list(itertools.product((case for case in demo_cases.CASES if case is not done), sides, detailed.seeds))
    measured = workers.answers(functools.partial(demo_cases.measured, jobs), items, processes, stopped)
    with replay.progress("further cases", "replays") as step:
        for number, ((case, policy, _), value) in enumerate(zip(items, measured, strict=True), 1):
            values.setdefault((case, policy), []).extend([] if value is None else [value])
            step(number, len(items))
    return [
        demo_answers.of(case.name, case.condition, case.measure, *(values[case, policy] for policy in sides))
        for case in demo_cases.CASES
        if all(len(values[case, policy]) == len(detailed.seeds) for policy in sides)
    ]
