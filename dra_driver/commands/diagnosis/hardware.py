"""Checks of the node's devices: what discovery finds, what it leaves out, and whether claims could be prepared."""

from __future__ import annotations

from collections.abc import Iterator

from dra_driver import config
from dra_driver.commands.diagnosis import nvidia
from dra_driver.commands.diagnosis.findings import Finding, Verdict
from dra_driver.containers import host_files
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import host, probes, roots, sysfs
from scheduler.model import nodes, reasons


def discover(config: config.Config) -> probes.Discovered | Finding:
    """Return the devices as `run` would find them, or why it would find none."""
    try:
        probe = host.probe(
            roots.Root(config.root), config.node_name, config.library, config.accelerators, config.driver_root
        )
        try:
            return probe.discover()
        finally:
            probe.close()
    except (mig_instances.HardwareError, OSError, ValueError) as error:
        state, named, _ = str(error).partition(f": {host.REPAIR}")
        return Finding("hardware", Verdict.FAIL, state, host.REPAIR if named else "see `discover` on the same node")


def check(config: config.Config, discovered: probes.Discovered | Finding) -> Iterator[Finding]:
    """Check the result of `discover`, and what containers need for its devices."""
    if isinstance(discovered, Finding):
        yield discovered
        if sysfs.gpus(roots.Root(config.root)):
            yield from nvidia.gpu_driver(config, nodes.NodeTopology(config.node_name), "")
        return
    machine = discovered.topology
    versions = f", driver {discovered.driver_release}, CUDA {machine.cuda_version}" if machine.gpus else ""
    kinds = {"GPU": machine.gpus, "accelerator": machine.accelerators, "NIC": machine.nics}
    there = ", ".join(reasons.counted(len(some), kind) for kind, some in kinds.items()) + versions
    yield Finding("hardware", Verdict.OK, f"{machine.machine}: {there}")
    for problem in discovered.problems:
        remedy = discovered.remedies.get(problem, "reset the device, or drain the node and reboot it")
        yield Finding("hardware", Verdict.WARN, problem, remedy)
    yield from _accelerators(config, machine)
    if machine.gpus:
        yield from nvidia.gpu_driver(config, machine, discovered.driver_release)


def _accelerators(config: config.Config, machine: nodes.NodeTopology) -> Iterator[Finding]:
    """Look up the device nodes of each accelerator as a prepare does."""
    files = host_files.HostFiles(config.root, config.host_root, config.driver_root)
    for card in machine.accelerators:
        try:
            paths = ", ".join(node.path for node in files.accelerator_nodes(card.pci_bus_id))
        except (host_files.HostFileError, OSError) as error:
            state = f"claims for {card.model} at {card.pci_bus_id} can't be prepared"
            yield Finding("accelerator", Verdict.FAIL, state, str(error))
        else:
            yield Finding("accelerator", Verdict.OK, f"{card.model} at {card.pci_bus_id}: {paths}")
