"""``muster-sim openb-table``: the published packing experiment, run here, beside its published results."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from simulator.commands import console

with lazy_imports.deferred():
    from scheduler.inputs import policies
    from simulator import scenario
    from simulator.commands import replay
    from simulator.packing_study import inflation, published_results, studies
    from simulator.report import provenance

OURS = ("random", "dot-product", "clustering", "packing", "best-fit", "fgd", "muster")


@dataclass(frozen=True, slots=True)
class TableArguments:
    """The command's options, as they came from the command line."""

    folder: Path
    seeds: int
    names: str
    workloads: str
    table_file: Path | None
    target: str = "trace"


@click.command()
@click.argument("folder", type=click.Path(path_type=Path))
@click.option(
    "--seeds",
    type=click.IntRange(1, 10_000),
    default=10,
    show_default=True,
    help="Number of random seeds to run, starting at 42.",
)
@click.option(
    "--policies",
    "names",
    default=",".join(OURS),
    show_default=True,
    help="Comma-separated policies: built-in names or ScoringPolicy files.",
)
@click.option("--workloads", default="", help="Comma-separated workloads, such as default,gpuspec25. Defaults to all.")
@click.option(
    "--published",
    "table_file",
    type=click.Path(path_type=Path),
    help="CSV file with the published results to compare with.",
)
@click.option(
    "--target",
    type=click.Choice(["learned", "trace"]),
    default="learned",
    show_default=True,
    help="Pod mix for Muster's rule if the policy has no expectedPods: learned as in the live scheduler, or that of the "
    "whole trace. FGD is given the whole trace in both cases.",
)
@console.workers_option
@console.json_option
def command(workers: int, as_json: bool, **options: Any) -> None:
    """Run the inflation experiment of the FGD study on the openb pod lists in FOLDER.

    Every policy sees the same order of pods and of nodes per seed, so differences are paired. Shows unallocated GPUs,
    deviations from the published table, Muster's policy against FGD, and refused pods per kind. Ctrl-C ends with the seeds
    that are done, marked as partial, and exit code 130.

    \b
    muster-sim openb-table traces/openb --seeds 10 --published traces/openb/published/unallocated_gpu_percent.csv
    """
    given = TableArguments(**options)
    chosen = [policies.load(name) for name in given.names.split(",") if name]
    if not chosen:
        console.refuse("--policies: name at least one policy")
    table = published_results.read(given.table_file) if given.table_file else {}
    wanted = [name for name in given.workloads.split(",") if name]
    with scenario.interruptible() as stopped, console.progress().status("reading") as status:
        pool = studies.Pool(workers, stopped)
        runner = studies.prepare(given.folder, chosen, wanted, learns=given.target == "learned")
        made = studies.results(runner, inflation.seeds(given.seeds), status.update, pool)
    lists = published_results.pod_lists(given.folder)
    inputs = [provenance.file_input("pods", lists[w]) for w in made.workloads]
    inputs.append(provenance.file_input("nodes", given.folder / studies.NODE_LIST))
    record = provenance.record(inputs, {"experiment": "inflation 1.3", "target": given.target}, made.seeds)
    if as_json:
        console.put_json(figures(made, record))
    else:
        console.show([*(studies.sheets(made, table) if made.seeds else []), record.sheet(16)])
    replay.finish(made.partial, None)


def figures(made: studies.Study, record: provenance.Provenance) -> dict[str, object]:
    """Return every sample for programs."""
    rows = [
        {
            "workload": workload,
            "policy": name,
            "unallocated_percent": {str(load): made.at(workload, name, load) for load in studies.LOADS},
            "refused": [dict(zip(inflation.KINDS, r.tolist(), strict=True)) for r in made.refused[workload, name]],
        }
        for workload, name in made.cells()
    ]
    return {"partial": made.partial, "provenance": record.as_json(), "results": rows}
