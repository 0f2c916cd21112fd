"""Finds the nodes on which an administrator should name the rails, or has named rails that do not exist."""

import contextlib
from collections.abc import Iterator, Sequence

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import claims, devices, names, nic_networks, nodes
from scheduler.core.model.resource_slices import fields, network_reader, node_slices, nvidia_reader, vendors
from scheduler.programs.installation import findings
from scheduler.programs.installation.findings import Finding

SUBJECT = "rails"
MANUAL = "docs/reference/devices.md#which-nics-are-rails"

GPU_DRIVERS = (claims.DRIVER, nvidia_reader.DRIVER)


async def examine(api: client.Client) -> list[Finding]:
    """Return one finding for each problem, with its nodes. Other checks report a failed request or an invalid slice."""
    try:
        slices, _ = await api.projected(paths.of(paths.RESOURCE, "resourceslices"), _relevant)
        annotated = dict((await api.projected(paths.of("v1", "nodes"), _patterns))[0]) if slices else {}
    except errors.FAILED:
        return []
    by_node: dict[str, dict[str, list[JsonObject]]] = {}
    for item in slices:
        by_node.setdefault(item["spec"]["nodeName"], {}).setdefault(item["spec"]["driver"], []).append(item)
    nodes_by_problem: dict[tuple[str, str], list[str]] = {}
    for node, by_driver in by_node.items():
        with contextlib.suppress(ValueError):
            for problem in _problems(by_driver, annotated.get(node, ())):
                nodes_by_problem.setdefault(problem, []).append(node)
    return [
        Finding(SUBJECT, "warn", f"on {findings.some(own)}, {observation}", f"{remedy}; see {MANUAL}")
        for (observation, remedy), own in nodes_by_problem.items()
    ]


def _problems(by_driver: dict[str, list[JsonObject]], patterns: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield an observation and a remedy for each problem of one node."""
    gpu_driver = next((driver for driver in GPU_DRIVERS if driver in by_driver), None)
    if gpu_driver is None:
        return
    own = node_slices.decode_node_from_slices(by_driver[gpu_driver])
    attached = [d for driver in vendors.NICS if driver in by_driver for d in fields.parse_devices(by_driver[driver])]
    machine = network_reader.with_network_driver_nics(own, attached, rail_patterns=patterns)
    if patterns:
        # Muster's driver knows more names than it publishes, and records an Event itself.
        known = network_reader.names_of_ports(attached) if not own.nics else None
        if known and (unmatched := nic_networks.find_unmatched(patterns, known)):
            yield f"no NIC matches {', '.join(unmatched)} in the annotation {names.RAILS}", "correct the annotation"
    elif count := _uneven_rail_count(machine):
        observation = (
            f"{count} NICs look like rails for {len(machine.gpus)} GPUs, so some may be storage or front-end ports"
        )
        yield observation, f"name the NICs of the GPUs' network in the node annotation {names.RAILS}"


def _uneven_rail_count(machine: nodes.NodeTopology) -> int:
    """Return the number of rails of a driver if it is neither a multiple nor a divisor of the GPU count, or else 0."""
    rails = {(nic.driver, nic.port or nic.name) for nic in machine.nics if nic.network == devices.RAIL_NETWORK}
    counts = (sum(driver == each for each, _ in rails) for driver in sorted({driver for driver, _ in rails}))
    gpus = len(machine.gpus)
    return next((count for count in counts if gpus and count % gpus and gpus % count), 0)


def _relevant(item: JsonObject) -> JsonObject | None:
    spec = item["spec"]
    return item if spec.get("nodeName") and spec["driver"] in (*GPU_DRIVERS, *vendors.NICS) else None


def _patterns(item: JsonObject) -> tuple[str, tuple[str, ...]] | None:
    text = (item["metadata"].get("annotations") or {}).get(names.RAILS, "")
    return (item["metadata"]["name"], nic_networks.parse_rail_patterns(text)) if text else None
