"""The command ``slices``, which prints the ResourceSlices that the driver would publish for this node."""

import json
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from scheduler.core.model import claims

with lazy_imports.deferred():
    from dra_driver.commands import discover
    from dra_driver.device_sharing import mig_instances
    from dra_driver.probe import host, probes, roots
    from dra_driver.publish import server
    from scheduler.core.model import reasons
    from scheduler.core.model.resource_slices import node_slices


@click.command("slices")
@click.option(
    "--dry-run", is_flag=True, required=True, help="Print the slices without publishing them. Only `run` publishes."
)
@click.option("--json", "as_json", is_flag=True, help="Print the complete ResourceSlices as JSON.")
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
@click.option("--driver", default=claims.DRIVER, show_default=True, help="Name of the DRA driver in the slices.")
@click.option(
    "--kubernetes",
    "minor",
    type=click.IntRange(34),
    default=37,
    show_default=True,
    help="Minor version of Kubernetes to print the slices for, such as 34 for 1.34.",
)
def command(dry_run: bool, as_json: bool, driver: str, minor: int, **node: Any) -> None:
    """Print this node's ResourceSlices, one line for each device."""
    if not dry_run:
        raise click.UsageError("slices are published by `run`; give --dry-run")
    discovered = _discovered(**node)
    discover.report(discovered)
    form = node_slices.features_of_kubernetes_version(minor, partitionable=True, consumable=minor >= server.SHARES_FROM)
    items = node_slices.encode_node_as_slices(discovered.topology, 1, form, driver)
    click.echo(json.dumps(items, indent=1) if as_json else "\n".join(lines(items)))


def _discovered(root: Path, library: Path | None, accelerators: Path | None, node_name: str) -> probes.Discovered:
    try:
        probe = host.probe(roots.Root(root), node_name, library, accelerators)
        try:
            return probe.discover()
        finally:
            probe.close()
    except (mig_instances.HardwareError, OSError, ValueError) as error:
        raise click.ClickException(str(error)) from error


def lines(items: list[dict[str, Any]]) -> list[str]:
    """Return one line for each slice and each of its devices."""
    rows = []
    for number, item in enumerate(items, 1):
        spec = item["spec"]
        devices = spec.get("devices") or []
        counters = len(spec.get("sharedCounters") or [])
        has = f"{reasons.format_count(len(devices), 'device')}, {reasons.format_count(counters, 'counter set')}"
        rows.append(f"slice {number} of {len(items)}: {has}")
        rows += [f"  {device['name']}: {_facts(device)}" for device in devices]
    return rows


def _facts(device: dict[str, Any]) -> str:
    """Return the attributes in which devices differ."""
    values = {name: next(iter(value.values())) for name, value in (device.get("attributes") or {}).items()}
    return ", ".join(f"{name}={value}" for name, value in sorted(values.items()))
