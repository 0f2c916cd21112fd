"""The GPUs on which CUDA cannot start: new claims for them are refused, and those that are prepared stay."""

import asyncio
from collections.abc import Callable, Sequence

import structlog

from dra_driver import findings
from dra_driver.claims import preparation, prepared_claims
from dra_driver.containers import host_files
from dra_driver.device_sharing import driver_programs
from scheduler.core.model import devices, nodes

type Checks = Callable[[tuple[devices.Gpu, ...], bool], Sequence[findings.Check]]
"""Runs `cuda_checks` for some GPUs, given whether ``nvidia-modprobe`` has failed."""

log = structlog.get_logger()


class UnusableGpus:
    """Runs `cuda_checks`, remembers the failures, and refuses claims for the affected GPUs."""

    def __init__(self, checks: Checks, files: host_files.HostFiles, programs: driver_programs.Programs) -> None:
        self._checks, self._files, self._programs = checks, files, programs
        self._failed: Sequence[findings.Check] = ()
        self._unmade: set[str] = set()  # the PCI addresses of GPUs for which nvidia-modprobe left a node missing

    async def check(self, machine: nodes.NodeTopology) -> Sequence[findings.Check]:
        """Return the checks that exclude a GPU now."""
        self._unmade &= {gpu.pci_bus_id for gpu in machine.gpus}
        await self.make_nodes(sorted(self._unmade))  # no claim comes that would try it again
        results = await asyncio.to_thread(self._checks, machine.gpus, bool(self._unmade))
        self._failed = [result for result in results if result.excluded]
        return self._failed

    async def refuse(self, entry: prepared_claims.Claim, machine: nodes.NodeTopology) -> None:
        """Raise `DeviceError` for a claim with such a GPU, except for admin access, by which it may be repaired.

        The checks take longer than a prepare, so they are repeated only before a refusal.
        """
        wanted = {device.gpu_uuid: device for device in entry.devices if not device.admin_access}
        if any(gpu.uuid in wanted for result in self._failed for gpu in result.excluded):
            for result in await self.check(machine):
                for device in (wanted[gpu.uuid] for gpu in result.excluded if gpu.uuid in wanted):
                    raise preparation.DeviceError(f"device {device.pool}/{device.name}: {result.message}")

    async def make_nodes(self, gpus: Sequence[str]) -> None:
        """Make the device nodes for GPUs, by PCI address, that a fresh boot left out; what stays missing is refused later."""
        minors = await asyncio.to_thread(self._without_nodes, gpus) if gpus else ()
        if minors:
            try:
                await driver_programs.make_nodes(self._programs, minors)
            except driver_programs.SharingError as error:
                log.warning("device nodes of the GPU driver can't be created", error=str(error))
        if minors and await asyncio.to_thread(self._without_nodes, gpus):
            self._unmade.update(gpus)
        else:
            self._unmade.difference_update(gpus)

    def _without_nodes(self, gpus: Sequence[str]) -> Sequence[int]:
        """Return the minor numbers of GPUs if a node is missing that CUDA needs for them."""
        files = self._files.at_present()
        minors = [files.minor(gpu) for gpu in gpus]
        return minors if files.missing_nodes(minors) else ()
