"""The command ``discover``, which prints the node's devices as a matrix, a tree, JSON or a picture."""

import contextlib
import dataclasses
import json
from pathlib import Path

import click

from dra_driver.commands.device_matrices import Place, matrix, places
from scheduler.common import lazy_imports
from scheduler.core.model import devices

with lazy_imports.deferred():
    import rich.console
    import rich.table
    import rich.tree

    from dra_driver.commands import picture
    from dra_driver.device_sharing import mig_instances
    from dra_driver.probe import host, probes, roots
    from scheduler.core.model import graph_exports, nodes

LEGEND = """
Legend:

  X    the device itself
  SYS  over the link between sockets or NUMA nodes
  NODE over several host bridges of one NUMA node
  PHB  over one host bridge
  PXB  over several PCIe switches
  PIX  over one PCIe switch at most
  NV#  over # NVLinks
"""


@click.command("discover")
@click.option("--json", "form", flag_value="json", help="Print all details as JSON.")
@click.option("--tree", "form", flag_value="tree", help="Print the devices as a tree of NUMA nodes and host bridges.")
@click.option("--dot", "form", flag_value="dot", help="Print the topology as Graphviz DOT.")
@click.option("--svg", "form", flag_value="svg", help="Print the topology as an SVG drawing.")
@click.option(
    "--root",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    default=Path("/"),
    envvar="MUSTER_ROOT",
    show_default=True,
    help="Directory at which the host's root file system is mounted.",
)
@click.option(
    "--library",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Path to the NVML library (libnvidia-ml.so.1).",
)
@click.option(
    "--accelerators",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="YAML file that maps PCI IDs to accelerators, instead of the built-in list.",
)
@click.option("--node-name", default="node", show_default=True, help="Name of the node in the output.")
def command(form: str | None, root: Path, library: Path | None, accelerators: Path | None, node_name: str) -> None:
    """Print this node's devices and their links. The matrix is like that of nvidia-smi topo -m."""
    try:
        with contextlib.closing(host.probe(roots.Root(root), node_name, library, accelerators)) as probe:
            node = probe.discover()
    except (mig_instances.HardwareError, OSError, ValueError) as error:
        raise click.ClickException(str(error)) from error
    report(node)
    if form == "json":
        click.echo(json.dumps(dataclasses.asdict(node), indent=1))
    elif form == "dot":
        click.echo(graph_exports.render_node_as_dot(node.topology), nl=False)
    elif form == "svg":
        click.echo(picture.svg(node.topology), nl=False)
    elif form == "tree":
        _print(_tree(node))
    else:
        _print(_table(node.topology, root))
        click.echo(LEGEND)


def report(node: probes.Discovered) -> None:
    """Print to the standard error what is wrong, and which devices are not for pods."""
    for problem in node.problems:
        click.echo(f"{problem}; {node.remedies[problem]}" if problem in node.remedies else problem, err=True)
    for each in node.left_out:
        if not each.remedy:
            click.echo(each.message, err=True)


def _print(what: rich.table.Table | rich.tree.Tree) -> None:
    rich.console.Console(width=240, highlight=False).print(what)


def _table(machine: nodes.NodeTopology, root: Path) -> rich.table.Table:
    names = [_short(place) for place in places(machine)]
    table = rich.table.Table("", *names, "CPU Affinity", "NUMA Affinity", "Device", box=None, pad_edge=False)
    for name, row, place in zip(names, matrix(machine), places(machine), strict=True):
        folder = f"sys/devices/system/node/node{place.numa}/cpulist"
        cpus = roots.text(roots.Root(root).at(folder)) if place.numa >= 0 else ""
        numa = str(place.numa) if place.numa >= 0 else "N/A"
        table.add_row(name, *row, cpus or "N/A", numa, f"{place.pci_bus_id} {_what(place)}")
    return table


def _short(place: Place) -> str:
    """Return the name of a device in the matrix."""
    if isinstance(place, devices.Gpu):
        kind = "GPU"
    elif isinstance(place, devices.Nic):
        kind = "NIC"
    else:
        kind = "ACC"
    return f"{kind}{place.index}"


def _what(place: Place) -> str:
    match place:
        case devices.Gpu():
            return place.model.name
        case devices.Nic():
            remarks = ["host network"] * (place.network == devices.HOST_NETWORK) + ["link down"] * place.link_down
            return f"{place.name} ({', '.join(remarks)})" if remarks else place.name
        case devices.Accelerator():
            return f"{place.kind} {place.model}"


def _tree(node: probes.Discovered) -> rich.tree.Tree:
    machine = node.topology
    top = rich.tree.Tree(
        f"{machine.name}: {machine.machine}, driver {node.driver_release}, CUDA {machine.cuda_version}"
    )
    branches: dict[tuple[int, str], rich.tree.Tree] = {}
    for place in sorted(places(machine), key=lambda p: (p.numa, p.pcie_root, p.pci_bus_id)):
        if (place.numa, "") not in branches:
            branches[place.numa, ""] = top.add(f"NUMA {place.numa}")
        key = (place.numa, place.pcie_root or "no host bridge")
        if key not in branches:
            branches[key] = branches[place.numa, ""].add(key[1])
        more = f" {place.name} {place.uuid}" if isinstance(place, devices.Gpu) else ""
        branches[key].add(f"{place.pci_bus_id} {_what(place)}{more}")
    return top
