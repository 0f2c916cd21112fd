"""``muster-sim demo``: needs nothing, shows everything."""

from __future__ import annotations

import contextlib
import tempfile
from pathlib import Path

import click

from scheduler.common import lazy_imports
from simulator import demo
from simulator.commands import console

with lazy_imports.deferred():
    from simulator import scenario, workers
    from simulator.commands import compare, replay
    from simulator.report import figures, results, story
    from simulator.report.sheets import comparison_sheets, fleet_sheets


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
    "--jobs", type=click.IntRange(10, 100_000), default=demo.JOBS, show_default=True, help="Number of jobs to generate."
)
@console.workers_option
@console.json_option
def command(out: Path, seeds: int, jobs: int, workers: workers.Processes, as_json: bool) -> None:
    """Compare Muster with two baselines on a built-in cluster and workload, and write a report.

    The fleet has HGX H100, PCIe pairs, L40S and DGX A100 machines and a GB200 NVL72 rack; the workload has gangs up to
    64 GPUs, shares, MIG partitions and two inference pools.

    For other settings, run muster-sim compare demo --fleet demo.

    \b
    muster-sim demo --out build/demo
    """
    results.check(out)
    made = demo.build(jobs)
    if not as_json:
        nodes = list(made.fleet.nodes())
        gpus = sum(len(node.gpus) for node in nodes)
        click.echo(
            f"Replaying {jobs} jobs and two inference pools on {len(nodes)} nodes with {gpus} GPUs.\n{demo.NOTE}"
        )
    with contextlib.ExitStack() as stack:
        logs = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="muster-sim-")))
        stopped = stack.enter_context(scenario.interruptible())
        comparison = compare.replays(made.scenario, made.policies, tuple(range(seeds)), logs, stopped, workers)
        partings = [
            compare.PolicyDifference.of(comparison, other, logs)
            for other in comparison.policies[1:]
            if other in comparison.runs
        ]
        record = made.record(tuple(range(seeds)))
        folder = stack.enter_context(results.exchanging(out))
        parted, fleet = [each.sheets() for each in partings], fleet_sheets.sheets(made.fleet)
        text = story.of_comparison(comparison, record, parted, demo.TITLE, console.call(), fleet)
        compare.write_with_page(folder, comparison, record, partings, logs, text)
    if as_json:
        console.put_json(results.of_comparison(comparison, record, [each.as_json() for each in partings]))
    else:
        for sentence in comparison_sheets.verdict(comparison):
            click.echo(f"\n{sentence}")
        headlines = [*comparison_sheets.HEADLINES, "wait, mean (s)", figures.SPLIT, figures.UTILISATION]
        console.show([comparison_sheets.measures(comparison, headlines)] if comparison.seeds else [])
        click.echo(f"report: {out / 'report.html'}")
    replay.finish(comparison.partial, out if as_json or comparison.partial else None)
