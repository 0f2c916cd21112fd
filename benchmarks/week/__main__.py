"""Look into single draws of ``make bench-week``."""

from pathlib import Path

import click
from rich import console

from benchmarks import figure, inputs
from benchmarks.week import clusters, demand, reports, runs, schedulers
from simulator.report import tables


@click.command(context_settings={"show_default": True})
@click.argument("draws", type=click.IntRange(0), nargs=-1, required=True)
@click.option("--cluster", type=click.Choice(list(clusters.ALL)), default=clusters.SIXTEEN.name)
@click.option(
    "--way",
    type=click.Choice((*runs.WAYS, runs.FORECASTS)),
    default=runs.LIVED,
    help="Only lived weeks have complaints.",
)
@click.option(
    "--scheduler",
    "names",
    multiple=True,
    default=[schedulers.MUSTER],
    help=f"{', '.join(schedulers.SCHEDULERS)}, or a commit of Muster; may be repeated.",
)
@click.option("--days", type=click.IntRange(1, 7), default=7)
@click.option("--resumable", type=click.IntRange(0, 100), default=demand.RESUMABLE_PERCENT, help="Percent of the jobs.")
@click.option("--traces", type=click.Path(path_type=Path), help="Folder with the public traces.")
def main(
    draws: tuple[int, ...], cluster: str, way: str, names: tuple[str, ...], traces: Path | None, **given: int
) -> None:
    """Play some DRAWS, counted from 0, and list each complaint. A lived week on 16 nodes takes about a minute."""
    wanted = [runs.Run(way, cluster, name, draw, **given) for draw in draws for name in names]
    try:
        results = dict(runs.play_all(wanted, inputs.traces(traces), processes=1))
    except figure.Missing as error:
        raise click.ClickException(str(error)) from error
    for run, result in results.items():
        click.echo("\n".join((str(run), *result.errors)))
        for each in result.complaints:
            lasted = f" for {each.lasted_s / 60:.0f} min" if each.lasted_s else ""
            click.echo(f"{each.at_s:9.0f} s  {each.workload}: {each.rule}{lasted}. {each.detail}")
    for table in reports.Report(cluster, results).sheets():
        console.Console(width=140).print(tables.render(table))


if __name__ == "__main__":
    main()
