"""Caches the latest discovery and refreshes it in the background, so that the kubelet's calls never wait for it."""

import asyncio
from collections.abc import Callable
from concurrent import futures
from dataclasses import replace
from typing import Self

import structlog

from dra_driver.device_sharing import mig_instances
from dra_driver.devices import known_devices, known_rails, naming
from dra_driver.probe import probes
from scheduler.core.model import nodes

RETRY_S = 5.0  # as long as nothing was found
FIRST_S = 20.0
"""How long a start waits for the first discovery, which may hang: the kubelet is served meanwhile."""

AGAIN_S = 1.0
"""Between tries of a start while the GPUs are not counted yet: with an empty list they would vanish from the cluster."""

log = structlog.get_logger()

MISSING = (
    "{} ({}) was here before and does not answer; repair it, or if it was removed permanently, delete devices.json "
    "in the driver's folder and start the driver again"
)
NO_ANSWER = "discovery: no answer for {:g} s; check that nvidia-smi works on the node"
NOT_DISCOVERED = "the devices are not discovered yet: the driver does that when it takes the node over"

type RailPatterns = Callable[[], tuple[str, ...] | None]
"""Returns the names that an administrator has given for the node's rails, or None if they are not known yet."""


class Inventory:
    """The devices that a probe found, under their stable names. It implements `claim_owner.TopologySource`.

    Attributes
    ----------
    discovered : Discovered
        What answers now.
    published : NodeTopology
        The devices with those GPUs that were found earlier, perhaps by an earlier run, and do not answer now. They stay
        in the slices, tainted, so that claims on them are evicted and explained.
    problem : str
        Why the devices are not known yet; "" once they were found.
    """

    def __init__(
        self,
        probe: probes.Probe,
        discovered: probes.Discovered,
        file: known_devices.File,
        problem: str = "",
        rail_patterns: RailPatterns = lambda: None,
    ) -> None:
        self.probe = probe
        self._file = file
        self._rail_patterns, self._applied_patterns = rail_patterns, rail_patterns()
        self.problem = problem
        self._threads: futures.Executor | None = None
        self._asking: asyncio.Future[probes.Discovered] | None = None
        self._listeners: list[Callable[[nodes.NodeTopology], None]] = []
        self._raw = self._with_prepared_nics(discovered)
        self.discovered, self.published = (discovered, discovered.topology) if problem else self._named(self._raw)

    @classmethod
    async def take(
        cls, probe: probes.Probe, file: known_devices.File | None = None, rail_patterns: RailPatterns = lambda: None
    ) -> Self:
        """Discover once; raises `mig_hardware.HardwareError` if the probe finds no way to the hardware."""
        raw = await asyncio.to_thread(probe.discover)
        return await cls._first(probe, raw, file or known_devices.File(), rail_patterns)

    @classmethod
    async def _first(
        cls, probe: probes.Probe, raw: probes.Discovered, file: known_devices.File, rail_patterns: RailPatterns
    ) -> Self:
        made = await asyncio.to_thread(cls, probe, raw, file, "", rail_patterns)
        made._report(None)
        for problem in made.missing():
            log.warning("not all of the hardware is as it should be", problem=problem)
        return made

    def _report(self, before: probes.Discovered | None) -> None:
        """Log what is wrong or left out, unless an earlier discovery had it too."""
        now = self.discovered
        for problem in now.problems:
            if before is None or problem not in before.problems:
                remedy = {"remedy": now.remedies[problem]} if problem in now.remedies else {}
                log.warning("not all of the hardware is as it should be", problem=problem, **remedy)
        for each in now.left_out:
            if not each.remedy and (before is None or each.message not in {old.message for old in before.left_out}):
                log.info("a device is not for pods", device=each.message, reason=each.reason.value)
        was_down = {nic.pci_bus_id for nic in before.topology.nics if nic.link_down} if before else set()
        for nic in now.topology.nics:
            if nic.link_down and nic.pci_bus_id not in was_down:
                log.warning("a NIC has no link, and is not offered", device=nic.device_name, interface=nic.name)

    def _with_prepared_nics(self, raw: probes.Discovered) -> probes.Discovered:
        """Return a discovery with those left-out NICs that prepared claims have, as from an earlier release."""
        spare = [each.nic for each in raw.left_out if each.nic is not None]
        prepared_names = self._file.prepared_device_names() if spare else {}
        nics = [*raw.topology.nics, *(nic for nic in spare if nic.pci_bus_id in prepared_names)]
        if len(nics) == len(raw.topology.nics):
            return raw
        addresses = {nic.pci_bus_id for nic in nics}
        return replace(
            raw,
            topology=replace(raw.topology, nics=tuple(replace(nic, index=i) for i, nic in enumerate(nics))),
            left_out=tuple(each for each in raw.left_out if each.pci_bus_id not in addresses),
        )

    def missing(self) -> list[str]:
        """Return a sentence for each GPU that is published and does not answer."""
        here = {gpu.uuid for gpu in self.discovered.topology.gpus}
        return [MISSING.format(gpu.name, gpu.uuid) for gpu in self.published.gpus if gpu.uuid not in here]

    @classmethod
    async def begin(
        cls,
        probe: probes.Probe,
        node_name: str,
        file: known_devices.File,
        threads: futures.Executor | None = None,
        first_s: float = FIRST_S,
        *,
        rail_patterns: RailPatterns = lambda: None,
    ) -> Self:
        """Discover once; as long as the hardware does not answer, nothing is published.

        Parameters
        ----------
        threads : Executor or None
            For discovery now and later, which may hang.
        """
        asking = await _first_discovery(probe, threads, first_s)
        done = asking.done()
        try:
            if not done:
                raise mig_instances.HardwareError(NO_ANSWER.format(first_s))
            made = await cls._first(probe, asking.result(), file, rail_patterns)
        except (mig_instances.HardwareError, OSError, ValueError) as error:
            log.error("the devices of the node are not known; discovery is tried again", error=str(error))
            made = cls(probe, probes.Discovered(nodes.NodeTopology(node_name)), file, str(error), rail_patterns)
        made._threads = threads
        made._asking = None if done else asking
        return made

    @classmethod
    def undiscovered(
        cls,
        probe: probes.Probe,
        node_name: str,
        file: known_devices.File,
        threads: futures.Executor,
        rail_patterns: RailPatterns = lambda: None,
    ) -> Self:
        """Return one that has no devices, and does not use the probe before `resume`."""
        made = cls(probe, probes.Discovered(nodes.NodeTopology(node_name)), file, NOT_DISCOVERED, rail_patterns)
        made._threads = threads
        return made

    def forget(self) -> None:
        """Have no devices until `resume`; listeners are not told, because no device is lost."""
        self.published = nodes.NodeTopology(self.published.name)
        self._raw = self.discovered = probes.Discovered(self.published)
        self.problem, self._asking = NOT_DISCOVERED, None

    async def resume(self) -> None:
        """Discover as `begin` does; `run` goes on waiting for a discovery that hangs."""
        self._asking = await _first_discovery(self.probe, self._threads, FIRST_S)
        if self._asking.done():
            await self.refresh()
        else:
            self.problem = NO_ANSWER.format(FIRST_S)

    def current(self) -> nodes.NodeTopology:
        """Return the devices that can be prepared.

        Raises
        ------
        HardwareError
            They were never found.
        """
        if self.problem:
            raise mig_instances.HardwareError(self.problem)
        return self.discovered.topology

    def add_listener(self, listener: Callable[[nodes.NodeTopology], None]) -> None:
        """Call `listener` with what is to be published, whenever discovery returns something else."""
        self._listeners.append(listener)

    async def refresh(self) -> None:
        """Discover again; what a failing probe found last stays."""
        try:
            raw = await asyncio.to_thread(self._with_prepared_nics, await self._discovered())
            if raw == self._raw and not self.problem and self._applied_patterns == self._rail_patterns():
                return
            self._applied_patterns = self._rail_patterns()
            discovered, published = await asyncio.to_thread(self._named, raw)
        except (mig_instances.HardwareError, OSError, ValueError) as error:
            log.error("discovery failed; the last result stays", error=str(error))
            self.problem = self.problem and str(error)
            return
        self.problem = ""
        self._raw = raw
        before, self.discovered = self.discovered, discovered
        self.published = published
        self._report(before)
        log.info("the devices of the node changed", problems=discovered.problems, missing=self.missing())
        for listener in self._listeners:
            listener(self.published)

    async def _discovered(self) -> probes.Discovered:
        """Ask the probe, or wait on for what hangs since the start."""
        asking, self._asking = self._asking, None
        return await (asking or asyncio.get_running_loop().run_in_executor(self._threads, self.probe.discover))

    async def run(self, every_s: float, paused: Callable[[], bool] = lambda: False) -> None:
        """Refresh until cancelled, but not while `paused`: a discovery opens all GPUs."""
        while True:
            await asyncio.sleep(min(every_s, RETRY_S) if self.problem else every_s)
            while paused():
                await asyncio.sleep(AGAIN_S)
            await self.refresh()

    def _named(self, raw: probes.Discovered) -> tuple[probes.Discovered, nodes.NodeTopology]:
        """Return what answers and what is published, both under the same names."""

        def merged(before: known_devices.KnownNode) -> known_devices.KnownNode:
            named = naming.merged(raw.topology, before, raw.unlinked)
            return known_rails.with_networks(named, raw.nics, self._applied_patterns)

        try:
            after = self._file.change(merged)
        except ValueError as error:
            raise mig_instances.HardwareError(str(error)) from error
        published = after.machine or raw.topology
        if isinstance(self.probe, probes.Remembering):
            self.probe.remember([gpu.pci_bus_id for gpu in published.gpus if gpu.pci_bus_id])
        here = {gpu.uuid for gpu in raw.topology.gpus}
        return replace(raw, topology=naming.present(published, here)), published


async def _first_discovery(
    probe: probes.Probe, threads: futures.Executor | None, first_s: float
) -> asyncio.Future[probes.Discovered]:
    """Return a discovery that ended within a time, or that goes on; as long as the GPUs are not counted it is repeated."""
    loop = asyncio.get_running_loop()
    end = loop.time() + first_s
    while True:
        asking = loop.run_in_executor(threads, probe.discover)
        done, _ = await asyncio.wait((asking,), timeout=end - loop.time())
        uncounted = bool(done) and isinstance(asking.exception(), probes.UncountedError)
        if not uncounted or loop.time() + AGAIN_S >= end:
            return asking
        await asyncio.sleep(AGAIN_S)
