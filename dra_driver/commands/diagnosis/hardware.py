"""Checks of the node's devices: what discovery finds, what it leaves out, and whether claims could be prepared."""

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent import futures
from dataclasses import dataclass, field

from dra_driver import backends, config
from dra_driver.claim_lifecycle import mig_owner
from dra_driver.claims import checkpoints
from dra_driver.commands.diagnosis import nvidia
from dra_driver.containers import host_files
from dra_driver.device_sharing import mig_instances
from dra_driver.findings import Finding, Verdict
from dra_driver.probe import host, on_demand, probes, roots, sysfs
from scheduler.core.model import nodes, reasons

ON_WSL = Finding("hardware", Verdict.FAIL, host.WSL, host.WSL_REMEDY)
"""No other check of the GPUs follows it, because none of their remedies could help."""


@dataclass(frozen=True, slots=True)
class Survey:
    """The devices as `run` would find them, and the MIG instances that it did not create, by their GPU's UUID."""

    discovered: probes.Discovered
    foreign: Mapping[str, Sequence[mig_instances.Instance]] = field(default_factory=dict)


def survey(config: config.Config) -> Survey | Finding:
    """Ask the hardware; the finding says why `run` would find no device."""
    if not config.simulate and host.is_wsl(roots.Root(config.root)):
        return ON_WSL
    try:
        with contextlib.closing(backends.of(config).probe()) as probe:
            discovered = on_demand.marked(probe.discover()) if config.mig_on_demand else probe.discover()
            return Survey(discovered, asyncio.run(_foreign(config, probe, discovered.topology)))
    except (mig_instances.HardwareError, OSError, ValueError) as error:
        state, named, _ = str(error).partition(f": {host.REPAIR}")
        return Finding("hardware", Verdict.FAIL, state, host.REPAIR if named else "see `discover` on the same node")


async def _foreign(
    config: config.Config, probe: probes.Probe, machine: nodes.NodeTopology
) -> dict[str, Sequence[mig_instances.Instance]]:
    """Without dynamic MIG no instance is foreign: claims use those of the administrator."""
    foreign: dict[str, Sequence[mig_instances.Instance]] = {}
    with futures.ThreadPoolExecutor(1) as threads:
        for gpu in (gpu for gpu in machine.gpus if gpu.mig_enabled and config.dynamic_mig):
            # Other checks report a GPU that does not answer, a missing boot ID and a damaged checkpoint.
            with contextlib.suppress(mig_instances.HardwareError, OSError, checkpoints.CheckpointError):
                store, boot_id = checkpoints.Store(config.folder), checkpoints.boot_id(config.root)
                owner = mig_owner.MigOwner(probe, store, boot_id, threads, lambda reason, message: None)
                if instances := await owner.foreign(gpu.uuid):
                    foreign[gpu.uuid] = instances
    return foreign


def check(config: config.Config, surveyed: Survey | Finding, publishers: Collection[str] = ()) -> Iterator[Finding]:
    """Check the result of `survey`, and what containers need for its devices."""
    if isinstance(surveyed, Finding):
        yield surveyed
        if surveyed != ON_WSL and sysfs.gpus(roots.Root(config.root)):
            yield from nvidia.gpu_driver(config, nodes.NodeTopology(config.node_name), "")
        return
    discovered = surveyed.discovered
    machine = discovered.topology
    versions = f", driver {discovered.driver_release}, CUDA {machine.cuda_version}" if machine.gpus else ""
    kinds = {"GPU": machine.gpus, "accelerator": machine.accelerators, "NIC": machine.nics}
    there = ", ".join(reasons.format_count(len(some), kind) for kind, some in kinds.items()) + versions
    yield Finding("hardware", Verdict.OK, f"{machine.machine}: {there}")
    for problem in discovered.problems:
        remedy = discovered.remedies.get(problem, "reset the device, or drain the node and reboot it")
        yield Finding("hardware", Verdict.WARN, problem, remedy)
    for device in discovered.left_out:
        if not device.remedy:  # the others are among the problems
            yield Finding("left out", Verdict.OK, device.message)
    for nic in machine.nics:
        if nic.link_down:
            state = f"NIC {nic.name} at {nic.pci_bus_id} has no link, and is not offered"
            yield Finding("link", Verdict.WARN, state, "if it is meant to be used, check its cable and its switch")
    yield from _mig_modes(config, discovered)
    yield from _accelerators(config, machine)
    if config.simulate:
        state = "the devices are simulated, so pods can't compute on them"
        yield Finding(
            "simulation", Verdict.WARN, state, "to end the trial, delete those pods and unset driver.simulate"
        )
    elif machine.gpus:
        yield from nvidia.gpu_driver(config, machine, discovered.driver_release, publishers)


def _mig_modes(config: config.Config, discovered: probes.Discovered) -> Iterator[Finding]:
    gpus = discovered.topology.gpus
    if switched := ", ".join(gpu.name for gpu in gpus if gpu.mig_on_demand):
        yield Finding("mig mode", Verdict.OK, f"switched on demand on {switched}")
    if config.mig_on_demand and (other := next((gpu for gpu in gpus if not gpu.mig_on_demand), None)):
        state = f"not switched on demand on {other.name}: {on_demand.obstacle(other, discovered)}"
        yield Finding("mig mode", Verdict.WARN, state, "set the mode with nvidia-smi where you need partitions")
    if volatile := ", ".join(
        gpu.name for gpu in gpus if gpu.stays_in_mig_mode and gpu.model.switches_mig_mode_without_reset
    ):
        state = f"a reboot ends it on {volatile}, unless prepared claims need it"
        yield Finding("mig mode", Verdict.WARN, state, "set --mig-on-demand, or enable the mode at each boot")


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
