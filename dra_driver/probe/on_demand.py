"""Which GPUs change their MIG mode on demand. They are published alike in either mode, so a switch changes no slice."""

from dataclasses import replace

from dra_driver.probe import probes
from scheduler.core.model import devices, nodes

BRANCH = 550
"""Earlier branches of the GPU driver list a GPU's partitions only while it is in MIG mode."""


def obstacle(gpu: devices.Gpu, found: probes.Discovered) -> str:
    """Return why a GPU's mode cannot follow its claims, or ""."""
    if not gpu.model.switches_mig_mode_without_reset:
        return "it is older than Hopper"
    if int(found.topology.driver_version.partition(".")[0] or BRANCH) < BRANCH:
        return f"the GPU driver is older than branch {BRANCH}"
    if gpu.uuid in found.gpus and found.gpus[gpu.uuid].virtual:
        return "it is a vGPU"
    return "" if gpu.model.mig else "it has no MIG"


def marked(found: probes.Discovered) -> probes.Discovered:
    """Return a discovery in which every GPU that can do so switches on demand."""
    gpus = tuple(
        gpu if obstacle(gpu, found) else replace(gpu, mig_enabled=True, mig_on_demand=True)
        for gpu in found.topology.gpus
    )
    return replace(found, topology=replace(found.topology, gpus=gpus))


def lost_modes(before: nodes.NodeTopology, now: nodes.NodeTopology) -> list[str]:
    """Return the names of the GPUs that offer no partitions any more, and whose MIG mode a reboot ends."""
    had = {gpu.uuid for gpu in before.gpus if gpu.stays_in_mig_mode and gpu.model.switches_mig_mode_without_reset}
    return [gpu.name for gpu in now.gpus if gpu.uuid in had and not gpu.mig_enabled]
