"""NVIDIA GPUs through nvidia-ml-py: discovery, MIG, events and readings."""

import contextlib
import ctypes
import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pynvml  # type: ignore[import-untyped]
import structlog

from dra_driver import driver_roots
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import (
    calls,
    discovery,
    event_sets,
    gpus,
    kernel_log,
    mig,
    offers,
    probes,
    profiling,
    readings,
    roots,
    sessions,
    sysfs,
)
from dra_driver.probe.nvlinks import fabrics, neighbours
from scheduler.core.model import devices

log = structlog.get_logger()

ALL_LINKS, FIELDS, LOST = readings.ALL_LINKS, readings.FIELDS, calls.LOST

UNCOUNTED_S = 60.0
"""How long a GPU is not taken for lost while the library counts none at all."""
SETTLE_S = 60.0
"""How long NVLinks may take to come up after a change of MIG mode."""
LOG_S = 0.1


class NvmlProbe:
    """The GPUs of a node; may be used from several threads.

    A GPU is looked up by its number: a lookup by UUID or PCI address begins all GPUs on its way, and fails where any is lost.
    """

    def __init__(self, root: roots.Root, node_name: str, library: Path | None = None) -> None:
        """Open the session.

        Parameters
        ----------
        library : Path or None
            The library, where the loader does not find it by its name.
        """
        self._root, self._name = root, node_name
        self._events = event_sets.EventSet(None, log.error)
        self._detached = False
        self._log: kernel_log.KernelLog | None = None
        self._opened_at = time.monotonic()
        self._switched_at: dict[str, float] = {}
        self._before: dict[str, devices.Gpu] = {}
        self._numbers: dict[str, int] = {}
        self._missing_gpus: frozenset[str] = frozenset()
        self._neighbours = neighbours.Neighbours()
        self._profiler = profiling.Profiler()
        self._uncounted_since: float | None = None
        if library is not None:
            ctypes.CDLL(str(library), mode=ctypes.RTLD_GLOBAL)
        self._is_session_open = self._open()

    def _open(self) -> bool:
        """Begin to use the library; True. Where that is not possible, only a library that does not fit needs a new process."""
        try:
            sessions.begin()
        except pynvml.NVMLError as error:
            # No session has ended, there was none; but a library stays in its process, whichever the kernel's driver is.
            misfit = error.value == pynvml.NVML_ERROR_LIB_RM_VERSION_MISMATCH
            kind = probes.SessionEnded if misfit else mig_instances.HardwareError
            raise kind(f"NVML: nvmlInit: {error}") from error
        return True

    @contextlib.contextmanager
    def _using(self, device_name: str, call: str) -> Iterator[None]:
        """Use the library, and turn its errors into ours."""
        self._open()
        try:
            with calls.named(device_name, call):
                yield
        finally:
            sessions.end()

    def close(self) -> None:
        """End the session."""
        with calls.named("NVML", "nvmlShutdown"):
            self._close_log()
            self._events.close()
            self._hold(False)

    def _hold(self, keep_open: bool) -> None:
        """Keep the session open between calls, or not; for the thread that waits for events, and the last one."""
        if keep_open and not self._is_session_open:
            self._is_session_open = self._open()
            self._profiler.enable(True)
        elif self._is_session_open and not keep_open:
            self._is_session_open = False
            self._profiler.enable(False)
            sessions.end()

    def detach(self, gpu_uuids: Collection[str]) -> None:
        """Keep no session while any GPU is named; the next wait for events ends it."""
        self._detached = bool(gpu_uuids)

    def has_events_while_detached(self) -> bool:
        """Return whether the kernel's log can be read."""
        return not kernel_log.problem(self._root.at(kernel_log.PATH))

    def remember(self, bus_ids: Collection[str]) -> None:
        """Take over the GPUs that the node has: links to one that does not answer are down."""
        self._neighbours.expect(bus_ids)

    def _count(self, patience_s: float = float("inf")) -> int:
        """Return how many GPUs there are.

        Raises
        ------
        UncountedError
            The library counts none, not for longer than `patience_s`, and the kernel has some.
        """
        count = int(pynvml.nvmlDeviceGetCount())
        if count:
            self._uncounted_since = None
            return count
        now = time.monotonic()
        since = self._uncounted_since = now if self._uncounted_since is None else self._uncounted_since
        there = sysfs.gpus(self._root) or roots.names(self._root.at("proc/driver/nvidia/gpus"))
        if there and now - since <= patience_s:
            more = f" and {len(there) - 1} more" if there[1:] else ""
            raise probes.UncountedError(
                f"NVML counts no GPU, and the node has one at {there[0]}{more}; if that lasts, look for NVRM in the"
                " kernel's log, and reboot the node"
            )
        return 0

    def discover(self) -> probes.Discovered:
        """Return the GPUs that answer; each that does not is a sentence among the problems."""
        with self._using("NVML", "discovery"):
            count = self._count()
            survey = gpus.Survey(before=self._before)
            for number in range(count):
                survey.look(self._root, number)
            survey.agree(sysfs.memory_mib(self._root))
            nvlinks, switches = survey.nvlinks()
            release, cuda = self._versions()
        self._before = self._before | {gpu.uuid: gpu for gpu in survey.gpus}
        self._numbers = self._numbers | survey.numbers
        self._missing_gpus = frozenset(set(self._numbers) - set(survey.numbers))
        self._neighbours.discovered(survey, switches=sysfs.has_nvswitches(self._root))
        self._neighbours.expect(sysfs.plugged_in(self._root))
        self._events.here({gpu.uuid for gpu in survey.gpus})
        node = discovery.assemble(self._root, self._name, tuple(survey.gpus), nvlinks, switches, self._accelerators())
        node = offers.reported(node, survey.left_out)
        return replace(
            node,
            topology=replace(node.topology, driver_version=discovery.semver(release), cuda_version=cuda),
            driver_release=release,
            gpus=survey.facts,
            unlinked=tuple(sorted(survey.unlinked | self._settling())),
            problems=(*survey.problems, *node.problems, *survey.gaps()),
            remedies={**node.remedies, **survey.gaps()},
            unanswered=survey.unanswered,
        )

    def _accelerators(self) -> tuple[devices.Accelerator, ...]:
        """Return the other accelerators of the node; NVML knows none."""
        return ()

    def _versions(self) -> tuple[str, str]:
        """Return the release of the GPU driver, which the kernel has too, and the version of CUDA; "" where unknown."""
        release = calls.text(calls.optional(pynvml.nvmlSystemGetDriverVersion, ""))
        release = release or driver_roots.loaded_release(self._root.path)
        cuda = calls.optional(pynvml.nvmlSystemGetCudaDriverVersion, 0)
        return release, discovery.cuda_semver(cuda) if cuda else ""

    def reading(self, gpu_uuid: str) -> probes.Reading:
        """Read everything about a GPU; what it does not have is None. One that cannot be reached fails as ``reading``."""
        with self._using(f"GPU {gpu_uuid}", "reading"):
            try:
                answers = calls.Answers(self._handle(gpu_uuid))
                reading = readings.take(answers, gpu_uuid)
                answers.check()
                reading = replace(reading, activity=self._profiler.activity(answers.handle, reading))
                reading = self._neighbours.compared(reading, answers, self._others)
                if gpu_uuid in self._settling() and reading.fabric_state != fabrics.COMPLETED:
                    reading = replace(reading, fabric_state=None)
                why = {"reading": answers.unusable} if answers.unusable else {}
                return replace(reading, failing=answers.failing | why, reset_required=answers.reset_required)
            except pynvml.NVMLError as error:
                if error.value in LOST:
                    return probes.Reading(gpu_uuid, lost=True)
                if isinstance(calls.hardware_error(gpu_uuid, "reading", error), probes.SessionEnded):
                    raise
                reset = error.value == pynvml.NVML_ERROR_RESET_REQUIRED
                return probes.Reading(gpu_uuid, failing={"reading": str(error)}, reset_required=reset)

    def _others(self) -> tuple[bool, set[str]]:
        """Return whether any GPU of the node is in MIG mode, and the UUIDs of those that are lost."""
        cut, lost = bool(self._settling()), set(self._missing_gpus)
        for uuid, number in self._numbers.items():
            try:
                cut |= mig.is_cut(pynvml.nvmlDeviceGetHandleByIndex(number))
            except pynvml.NVMLError as error:
                if error.value == pynvml.NVML_ERROR_GPU_IS_LOST:
                    lost.add(uuid)
        return cut, lost

    def _handle(self, gpu_uuid: str) -> Any:
        """Return the handle of a GPU; raises `NVMLError` where it is lost, not there, or cannot be reached."""
        number = self._numbers.get(gpu_uuid)
        if number is not None:
            try:
                handle = pynvml.nvmlDeviceGetHandleByIndex(number)
                if calls.text(pynvml.nvmlDeviceGetUUID(handle)) == gpu_uuid:
                    return handle
            except pynvml.NVMLError as error:
                if error.value != pynvml.NVML_ERROR_INVALID_ARGUMENT:  # there are fewer GPUs now
                    raise
        silent = []
        for other in range(self._count(UNCOUNTED_S)):  # the GPU driver was reloaded and numbers the GPUs differently
            try:
                handle = pynvml.nvmlDeviceGetHandleByIndex(other)
                if calls.text(pynvml.nvmlDeviceGetUUID(handle)) == gpu_uuid:
                    self._numbers = self._numbers | {gpu_uuid: other}
                    return handle
            except pynvml.NVMLError as error:
                silent.append(error)
        # A GPU that does not say which it is may be this one.
        raise silent[0] if silent else pynvml.NVMLError(pynvml.NVML_ERROR_NOT_FOUND)

    def wait(self, timeout_s: float) -> Sequence[probes.Event]:
        """Wait for the first event, then take all that are there.

        The two sources overlap when one takes over: an event is taken twice rather than lost.
        """
        if self._detached:
            return self._wait_detached(timeout_s)
        self._hold(True)
        with calls.named("NVML", "nvmlEventSetWait"):
            events = self._events.wait(0 if self._log else timeout_s)
        events += self._logged()
        self._close_log()
        return events

    def _wait_detached(self, timeout_s: float) -> list[probes.Event]:
        if not self._is_session_open:
            time.sleep(min(timeout_s, LOG_S))
            return self._logged()
        try:
            self._log = self._log or kernel_log.KernelLog(self._root.at(kernel_log.PATH))
        except OSError as error:
            log.error("no XID of any GPU is noticed until the release ends", error=str(error))
        events = self._events.close()
        self._hold(False)
        return events

    def _logged(self) -> list[probes.Event]:
        return self._log.events({gpu.pci_bus_id: uuid for uuid, gpu in self._before.items()}) if self._log else []

    def _close_log(self) -> None:
        opened, self._log = self._log, None
        if opened is not None:
            opened.close()

    def mig_mode(self, gpu_uuid: str) -> tuple[bool, bool]:
        """Return whether a GPU is in MIG mode now, and after a reset."""
        with self._using(f"GPU {gpu_uuid}", "read MIG mode"):
            return mig.mode(self._handle(gpu_uuid))

    def set_mig_mode(self, gpu_uuid: str, on: bool) -> None:
        """Switch the MIG mode of an idle GPU."""
        switched_at = self._switched_at.get(gpu_uuid, -math.inf)
        self._switched_at[gpu_uuid] = time.monotonic()
        try:
            with self._using(f"GPU {gpu_uuid}", f"switch MIG mode {'on' if on else 'off'}"):
                mig.set_mode(self._handle(gpu_uuid), on)
            switched_at = time.monotonic()
        finally:
            self._switched_at[gpu_uuid] = switched_at
        self._events.here(())  # the GPU may have been initialized again, so its events are registered again

    def awaits_links(self, gpu_uuid: str) -> bool:
        """Return whether NVLinks or fabric are down within `SETTLE_S` of a switch, perhaps by the process before."""
        if gpu_uuid not in self._settling() and time.monotonic() - self._opened_at >= SETTLE_S:
            return False
        with self._using(f"GPU {gpu_uuid}", "read NVLinks"):
            handle = self._handle(gpu_uuid)
            fabric = fabrics.read(calls.Answers(handle))
            inactive = calls.optional(lambda: gpus.states(handle)[1], frozenset[int]())
            return bool(inactive) or (fabric is not None and 0 < fabric.state < fabrics.COMPLETED)

    def _settling(self) -> set[str]:
        """Return the GPUs whose NVLinks may be down because their mode has just changed."""
        return {uuid for uuid, at in dict(self._switched_at).items() if time.monotonic() - at < SETTLE_S}

    def is_usable(self, gpu_uuid: str) -> bool:
        """Return whether a GPU is there and answers."""
        return self.reading(gpu_uuid).usable

    def instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        """Return all GPU instances of a GPU."""
        with self._using(f"GPU {gpu_uuid}", "list MIG instances"):
            return list(mig.instances(self._handle(gpu_uuid), gpu_uuid))

    def create_gpu_instance(self, gpu_uuid: str, profile_id: int, start: int) -> mig_instances.Instance:
        """Make a GPU instance at a placement."""
        with self._using(f"GPU {gpu_uuid}", f"create GPU instance of profile {profile_id} at {start}"):
            return mig.create_gpu_instance(self._handle(gpu_uuid), gpu_uuid, profile_id, start)

    def create_compute_instance(self, instance: mig_instances.Instance) -> mig_instances.Instance:
        """Make the compute instance that fills a GPU instance."""
        return self._on(instance, "create compute instance", mig.create_compute_instance)

    def destroy_compute_instance(self, instance: mig_instances.Instance) -> None:
        """Remove the compute instance."""
        self._on(instance, "destroy compute instance", mig.destroy_compute_instance)

    def destroy_gpu_instance(self, instance: mig_instances.Instance) -> None:
        """Remove a GPU instance without a compute instance."""
        with self._using(f"GPU {instance.gpu_uuid}", f"destroy GPU instance {instance.gpu_instance}"):
            self._profiler.forget(instance.gpu_uuid)
            mig.destroy_gpu_instance(self._handle(instance.gpu_uuid), instance)

    def _on[T](
        self, instance: mig_instances.Instance, what: str, call: Callable[[Any, mig_instances.Instance], T]
    ) -> T:
        with self._using(f"GPU {instance.gpu_uuid}", f"{what} {instance.gpu_instance}"):
            return call(self._handle(instance.gpu_uuid), instance)
