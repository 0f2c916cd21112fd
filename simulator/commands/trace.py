"""``muster-sim trace``: summary, convert, generate."""

from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports, outputs
from simulator.commands import console, inputs

with lazy_imports.deferred():
    import numpy as np

    from simulator import whole_files
    from simulator.fleet import fleets
    from simulator.report.sheets import trace_sheets
    from simulator.trace import column_maps, jobs, pods, samples, summary, synthetic, traces
    from simulator.trace.formats import muster_columns

file = click.argument("file", type=click.Path(path_type=Path))
SUFFIXES = (".csv", ".parquet")
ASSUMED = "the column assumed names what was not read from the source; each replay fills it in for its fleet"


@click.group()
def command() -> None:
    """Summarise, convert or generate traces.

    The format is recognised by the content: sacct, kubectl get -o json, Prometheus, published traces, Muster's columns, or any
    other table whose columns can be guessed or are named with --columns.

    \b
    muster-sim trace summary cluster04.csv --fleet-gpus 640
    muster-sim trace convert cluster04.csv jobs.parquet
    muster-sim trace generate workload.yaml jobs.csv --seed 7
    """


def tables_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that say how a foreign table is read."""
    return inputs.with_options(inputs.TABLES, function)


def read(file: Path, columns: Sequence[str], processors_per_gpu: int, any_gpu_model: bool = False) -> jobs.Trace:
    """Read a trace as the options say."""
    return traces.read(file, inputs.trace_options(columns, processors_per_gpu, any_gpu_model))


@command.command("columns")
@file
@click.option(
    "--columns", multiple=True, metavar="FIELD=COLUMN|FILE", help="Column mapping that overrides the detected columns."
)
@click.option(
    "--output",
    type=click.Path(path_type=Path),
    help="File to write, for use with --columns. Defaults to standard output.",
)
def columns_(file: Path, columns: tuple[str, ...], output: Path | None) -> None:
    """Print the column mapping that is detected for a table, as a document for --columns.

    \b
    muster-sim trace columns jobs.csv --columns tenant=Team --output columns.yaml
    """
    outputs.raise_if_output_is_input(output, [file])  # The mapping in --columns may be updated in place.
    source, chosen = traces.columns_of(file, column_maps.parse(columns))
    if lacking := column_maps.missing(chosen):
        raise column_maps.refusal(source, lacking)
    text = column_maps.written(chosen)
    if output:
        whole_files.write_text(output, text)
    else:
        click.echo(text, nl=False)


@command.command("summary")
@file
@tables_options
@click.option(
    "--fleet-gpus", type=click.IntRange(0), default=0, help="Also show the load on a cluster with this number of GPUs."
)
@click.option(
    "--fleet",
    help=(
        "Also show which GPU models are scarce in this cluster: a preset, a Fleet document, a node list or a cluster "
        "dump."
    ),
)
@console.json_option
def summary_(file: Path, fleet_gpus: int, fleet: str | None, as_json: bool, **given: Any) -> None:
    """Show what a trace holds: jobs by size, run times, arrivals, tenants.

    \b
    muster-sim trace summary cluster04.csv --fleet fleet.yaml
    """
    trace = read(file, **given)
    machines = fleets.read(fleet) if fleet else None
    gpus = Counter(gpu.model.name for node in machines.nodes() for gpu in node.gpus) if machines else {}
    console.note(fleets.notes(machines) if machines else ())
    demands = summary.demands(trace, gpus) if fleet else []
    problems = [each.problem for each in demands if each.problem]
    if as_json:
        console.put_json(summary.summarise(trace).as_dict() | ({"too_few": problems} if fleet else {}))
        return
    for problem in problems or (["The fleet has enough GPUs of every model."] if fleet else []):
        click.echo(problem)
    console.show([*trace_sheets.sheets(trace, fleet_gpus), *([trace_sheets.demands(demands)] if fleet else [])])


@command.command()
@file
@click.argument("output", type=click.Path(path_type=Path))
@tables_options
@click.option("--head", type=click.IntRange(1), help="Convert only this number of jobs from the start of the trace.")
@click.option(
    "--load",
    "factor",
    type=float,
    default=1.0,
    show_default=True,
    help="Factor by which the arrival rate of jobs is multiplied.",
)
def convert(file: Path, output: Path, head: int | None, factor: float, **given: Any) -> None:
    """Convert a trace to Muster's columns. The extension of OUTPUT selects CSV or Parquet.

    \b
    muster-sim trace convert openb_pod_list_default.csv jobs.parquet --head 1000
    """
    check_output(output)
    trace = traces.read(file, inputs.trace_options(**given, size=pods.PodSize(splits=False)))
    console.note([*trace.notes, *[ASSUMED] * any(job_shape.assumed for job_shape in trace.shapes)])
    trace = trace.head(head) if head else trace
    write(trace.scale_load(factor) if factor != 1.0 else trace, output)


@command.command()
@click.argument("workload")
@click.argument("output", type=click.Path(path_type=Path))
@click.option(
    "--seed", type=click.IntRange(0), default=0, show_default=True, help="Random seed for the generated jobs."
)
def generate(workload: str, output: Path, seed: int) -> None:
    """Generate a synthetic trace from a Workload document (YAML), or from the built-in one called demo.

    \b
    muster-sim trace generate demo jobs.csv --seed 7
    """
    check_output(output)
    source = samples.demo() if workload == "demo" and not Path(workload).exists() else synthetic.read(Path(workload))
    write(synthetic.generate(source, np.random.default_rng(seed)), output)


def check_output(output: Path) -> None:
    """Refuse a name that stands for no format, or for an input."""
    outputs.raise_if_output_is_input(output, console.input_files())
    if output.suffix not in SUFFIXES:
        console.refuse(f"{output}: unknown suffix {output.suffix!r}; name the file *.csv or *.parquet")


def write(trace: jobs.Trace, output: Path) -> None:
    """Write the trace whole and say so."""
    muster_columns.write(trace, output)
    click.echo(f"{output}: {len(trace)} jobs")
