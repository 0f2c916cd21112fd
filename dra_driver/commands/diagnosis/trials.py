"""Implements ``--change-gpu``: tries time slices, MPS and MIG on one GPU of an idle node, and undoes each change.

The trials take the driver's locks and leave its records, so that a running driver prepares nothing meanwhile, and its
sweep removes the partition, daemon or setting of a trial that was killed.
"""

import asyncio
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from dra_driver import backends, config
from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import checkpoints, locks, prepared_claims
from dra_driver.commands.diagnosis import assumptions, cluster, cuda_client
from dra_driver.device_sharing import (
    driver_programs,
    mig_hardware,
    mig_instances,
    mig_records,
    mps_daemons,
    unfinished_gpus,
)
from dra_driver.devices import known_devices
from dra_driver.findings import Finding, Verdict
from dra_driver.health import releases, watcher
from dra_driver.kubelet import sockets
from dra_driver.probe import nvml, probes, roots
from scheduler.core.model import devices

RELEASE_S = 600.0
LIMIT_MIB = 2048
OUT_OF_MEMORY = 2
"""CUDA's result code."""
KUBELETS = ("kubelet", "kubelite", "k3s", "k3s-server", "k3s-agent")
"""Names of processes that are or contain a kubelet."""


class TrialError(RuntimeError):
    """The node is not fit for a trial, or the GPU does not behave as the driver assumes."""


def run(config: config.Config, named: str) -> list[Finding]:
    """Run all trials on the GPU with a name or UUID."""
    try:
        if config.simulate:
            raise TrialError("the GPUs are simulated")
        with (
            tempfile.TemporaryDirectory(prefix="muster-") as spare,
            contextlib.closing(backends.of(config).probe()) as probe,
        ):
            if not os.path.isdir(config.plugins):  # no driver has run here, and nothing is to remain
                config = config.model_copy(update={"plugins": Path(spare)})
            return asyncio.run(_run(config, probe, named))
    except (TrialError, ValueError, *claim_owner.EXPECTED_ERRORS) as error:
        return [
            Finding(
                "trials",
                Verdict.FAIL,
                f"not run: {error}",
                "name a GPU of an idle node that no device plugin or other driver serves",
            )
        ]


async def _run(config: config.Config, probe: probes.Probe, named: str) -> list[Finding]:
    gpus = probe.discover().topology.gpus
    gpu = _gpu(config, gpus, named)
    await _refuse_other_owners(config)
    (config.folder / "locks").mkdir(parents=True, exist_ok=True)
    async with locks.Locks(config.folder / "locks").devices(each.uuid for each in gpus):
        _refuse_busy(config, probe, gpus, gpu)
        async with _released(config, gpu):
            probe.wait(0)  # the driver, too, follows events while it switches
            trials = _Trials(backends.of(config), probe, gpu)
            await trials.run()
            return trials.findings


def _gpu(config: config.Config, gpus: tuple[devices.Gpu, ...], named: str) -> devices.Gpu:
    """Names are the published ones, which differ from NVML's order once a GPU was lost."""
    published = known_devices.published(config.folder) if (config.folder / known_devices.FILE).exists() else None
    uuids = {gpu.name: gpu.uuid for gpu in (published.gpus if published else gpus)}
    for gpu in gpus:
        if gpu.uuid == uuids.get(named, named):
            return gpu
    raise TrialError(f"no GPU that answers is called {named}; the node has {', '.join(uuids) or 'none'}")


async def _refuse_other_owners(config: config.Config) -> None:
    """Change nothing where the driver would not: pods of another owner may hold GPUs on which no process runs yet."""
    if cluster.is_named(config):
        if (decision := await cluster.decision(config)).stands_by:
            raise TrialError(decision.message)
        return
    proc = config.root / "proc"
    names = (roots.text(proc / pid / "comm") for pid in roots.names(proc) if pid.isdecimal())
    if os.path.exists(config.root / "var/lib/kubelet/pods") or any(name in KUBELETS for name in names):
        raise TrialError("the machine has a kubelet; to check who serves its GPUs, give --kubeconfig and --node-name")


def _refuse_busy(config: config.Config, probe: probes.Probe, gpus: tuple[devices.Gpu, ...], gpu: devices.Gpu) -> None:
    checkpoint = checkpoints.Store(config.folder).read()
    if checkpoint.claims or checkpoint.rebuilding:
        raise TrialError("the node has prepared claims")
    if busy := [each.uuid for each in gpus if probe.reading(each.uuid).processes]:
        raise TrialError(f"processes run on {', '.join(busy)}")
    if probe.instances(gpu.uuid):
        raise TrialError(f"{gpu.uuid} has MIG instances")


@contextlib.asynccontextmanager
async def _released(config: config.Config, gpu: devices.Gpu) -> AsyncIterator[None]:
    """Make a running driver close the GPUs, which it does with its next reading."""
    asked = releases.Releases(config.folder / releases.FOLDER)
    is_ours = gpu.uuid not in asked.current()  # an administrator's release stays as it is
    if is_ours:
        asked.add(releases.Release(gpu.uuid, time.time() + RELEASE_S))
    try:
        if any(map(sockets.listens, config.folder.glob("dra*.sock"))):
            await asyncio.sleep(2 * (config.health_s + watcher.WAIT_S))
        yield
    finally:
        if is_ours:
            asked.add(releases.Release(gpu.uuid, 0))


class _Trials:
    """Each trial returns what it saw, or raises."""

    def __init__(self, backend: backends.Backend, probe: probes.Probe, gpu: devices.Gpu) -> None:
        self._backend, self._config, self._probe, self._gpu = backend, backend.config, probe, gpu
        self.findings: list[Finding] = []

    async def run(self) -> None:
        gpu = self._gpu
        if gpu.mig_enabled:
            await self._try("partition", self._partition)
            self._skip("sharing", "the GPU is in MIG mode", "name another GPU")
            return
        await self._try("time slices", self._time_slices)
        await self._try("mps limit", self._mps)
        if not gpu.model.switches_mig_mode_without_reset:
            self._skip(
                "mig mode", "the GPU is older than Hopper", "to try a partition, enable the mode with nvidia-smi"
            )
            return
        links = self._links()
        if await self._try("mig mode on", lambda: self._switch(True)):
            try:
                await self._try("partition", self._partition)
            finally:
                is_off = await self._try("mig mode off", lambda: self._switch(False))
            if is_off:
                await self._try("nvlinks", lambda: self._links_return(links))

    async def _try(self, what: str, trial: Callable[[], Awaitable[str]]) -> bool:
        began = time.monotonic()
        try:
            state = await trial()
        except (TrialError, *claim_owner.EXPECTED_ERRORS) as error:
            self.findings.append(Finding(what, Verdict.FAIL, str(error), assumptions.REPORT))
            return False
        self.findings.append(Finding(what, Verdict.OK, f"{state} ({time.monotonic() - began:.1f} s)"))
        return True

    def _skip(self, what: str, why: str, remedy: str) -> None:
        self.findings.append(Finding(what, Verdict.WARN, f"not tried: {why}", remedy))

    async def _switch(self, on: bool) -> str:
        assert isinstance(self._probe, mig_hardware.Switchable)
        self._probe.set_mig_mode(self._gpu.uuid, on)
        return f"switched without a reset; the node now has {self._links()} NVLinks between GPUs"

    def _links(self) -> int:
        return sum(link.links for link in self._probe.discover().topology.nvlinks)

    async def _links_return(self, before: int) -> str:
        until = time.monotonic() + nvml.SETTLE_S
        while (now := self._links()) < before:
            if time.monotonic() > until:
                raise TrialError(f"only {now} of {before} NVLinks are back after MIG mode; reset the GPU")
            await asyncio.sleep(1)
        return "all are back"

    async def _partition(self) -> str:
        uuid, files = self._gpu.uuid, self._backend.files()
        profiles = (each for gpu in self._probe.discover().topology.gpus if gpu.uuid == uuid for each in gpu.model.mig)
        if (profile := next(profiles, None)) is None:
            raise TrialError("the GPU names no MIG profile")
        start = profile.start_slices_best_first()[0]
        place = prepared_claims.Partition(profile.name, profile.profile_id, start, profile.memory_slices)
        records = mig_records.MigRecords(self._config.folder, checkpoints.boot_id(self._config.root))
        record = mig_records.Placement(uuid, profile.profile_id, start)
        try:
            made = mig_instances.ensure(self._probe, uuid, place, lambda: records.add(record))
            files.mig_nodes(files.minor(self._gpu.pci_bus_id), made.gpu_instance, made.compute_instance)
        finally:
            mig_instances.destroy(self._probe, uuid, place)
            records.remove(record)
        return f"{profile.name} at slice {start} was created with its device nodes, and removed"

    async def _time_slices(self) -> str:
        programs, uuid = self._backend.daemons().programs, self._gpu.uuid
        driver_programs.refuse_missing(programs, mps=False)
        unfinished = unfinished_gpus.UnfinishedGpus(self._config.folder / unfinished_gpus.FOLDER, programs)
        unfinished.add(uuid, unfinished_gpus.SLICES)
        try:
            await driver_programs.set_time_slices(programs, uuid, 1)
        finally:
            await unfinished.finish(uuid)
        return "set, and back at the default"

    async def _mps(self) -> str:
        daemons, uuid = self._backend.daemons(), self._gpu.uuid
        driver_programs.refuse_missing(daemons.programs, mps=True)
        driver, release = self._backend.files().driver, self._probe.discover().driver_release
        if (library := driver.library("libcuda.so.1") or driver.library(f"libcuda.so.{release}")) is None:
            raise TrialError("libcuda.so.1 is missing")
        daemon, settings = mps_daemons.Daemon(uuid, daemons.folder / uuid, daemons.programs), prepared_claims.Mps(uuid)
        variables = dict(each.split("=", 1) for each in daemons.edits(settings, 500, LIMIT_MIB).env)
        sizes = str(LIMIT_MIB // 8), str(LIMIT_MIB)
        try:
            await daemon.ensure(settings, [uuid], not self._gpu.model.is_older_than(devices.VOLTA))
            client = daemon.client(sys.executable, "-I", cuda_client.__file__, str(library), *sizes)
            codes = await driver_programs.run(client, env=variables | {"CUDA_MPS_PIPE_DIRECTORY": str(daemon.address)})
        finally:
            await daemon.stop()
        if codes != f"0 {OUT_OF_MEMORY}":
            raise TrialError(f"under a limit of {LIMIT_MIB} MiB, CUDA answered {codes} to {' and '.join(sizes)} MiB")
        return f"a process gets memory within its limit of {LIMIT_MIB} MiB, and none beyond"
