"""``muster-sim fleet``: show, tree, export, validate."""

from collections import Counter
from pathlib import Path

import click

from scheduler.common import lazy_imports, outputs
from simulator.commands import console

with lazy_imports.deferred():
    from scheduler.core.model import fabrics, graph_exports
    from simulator import whole_files
    from simulator.fleet import export, fleets
    from simulator.report.sheets import fleet_sheets

source = click.argument("fleet")
rack_nodes = click.option(
    "--rack-nodes",
    type=click.IntRange(0),
    default=0,
    help="For node lists: the number of nodes per rack. 0 means no racks.",
)


def read(name: str, rack_nodes: int) -> fabrics.Fabric:
    """Read a fleet, and say what was left out."""
    made = fleets.read(name, rack_nodes=rack_nodes)
    console.note(fleets.notes(made))
    return made


@click.group()
def command() -> None:
    """Show, draw, export or validate a fleet (a simulated cluster).

    FLEET is a preset (demo, 80x8, 5000x8), a Fleet document in YAML, an openb node list, or a dump of a cluster
    (kubectl get nodes,resourceslices -o json).

    \b
    muster-sim fleet show demo
    muster-sim fleet tree fleet.yaml
    muster-sim fleet export demo --format yaml --output fleet.yaml
    """


@command.command()
@source
@rack_nodes
@console.json_option
def show(fleet: str, rack_nodes: int, as_json: bool) -> None:
    """Show levels and machines as tables.

    \b
    muster-sim fleet show nodes.csv --rack-nodes 32
    """
    made = read(fleet, rack_nodes)
    if as_json:
        console.put_json(figures(made))
        return
    console.show(fleet_sheets.sheets(made))


@command.command()
@source
@rack_nodes
def tree(fleet: str, rack_nodes: int) -> None:
    """Draw the topology tree. Identical siblings appear once, with their count.

    \b
    muster-sim fleet tree demo
    """
    console.terminal().print(fleet_sheets.drawn(read(fleet, rack_nodes)))


@command.command("export")
@source
@rack_nodes
@click.option(
    "--format",
    "form",
    type=click.Choice(["yaml", "json", "dot"]),
    default="yaml",
    show_default=True,
    help="Output format.",
)
@click.option("--output", type=click.Path(path_type=Path), help="File to write. Defaults to standard output.")
def export_(fleet: str, rack_nodes: int, form: str, output: Path | None) -> None:
    """Write the fleet as a Fleet document, as JSON or as Graphviz DOT.

    \b
    muster-sim fleet export demo --format dot | dot -Tsvg > fleet.svg
    """
    outputs.raise_if_output_is_input(output, console.input_files())
    made = read(fleet, rack_nodes)
    match form:
        case "dot":
            text = graph_exports.render_fabric_as_dot(made)
        case "json":
            text = graph_exports.render_fabric_as_json(made) + "\n"
        case _:
            text = export.document(made, Path(fleet).stem)
    if output:
        whole_files.write_text(output, text)
    else:
        click.echo(text, nl=False)


@command.command()
@source
@rack_nodes
def validate(fleet: str, rack_nodes: int) -> None:
    """Validate a fleet.

    Exits with 0 if it is valid. Otherwise prints the file, line and field of the error, and exits with 2.

    \b
    muster-sim fleet validate fleet.yaml
    """
    facts = figures(read(fleet, rack_nodes))
    click.echo(f"{fleet}: valid, {facts['nodes']} nodes, {facts['gpus']} GPUs")


def figures(made: fabrics.Fabric) -> dict[str, object]:
    """Return the fleet's counts for programs."""
    machines = list(made.nodes())
    kinds = Counter(machine.machine for machine in machines)
    domains: dict[str, int] = dict.fromkeys(made.levels, 0)
    for vertex in made.graph:
        domains[made.level_of(vertex)] += 1
    return {
        "nodes": len(machines),
        "gpus": sum(len(machine.gpus) for machine in machines),
        "levels": list(made.levels),
        "domains": domains,
        "machines": kinds,
    }
