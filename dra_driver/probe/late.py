"""A probe that tolerates a GPU driver which is not loaded yet, or is broken until somebody repairs it.

The driver serves meanwhile, so that the kubelet can give back what needs no hardware and learns why the rest fails.

A library that does not fit the kernel's driver stays in the process, and only a new one loads another. It may be that the
driver is just being replaced, or that the node waits for its reboot, so the process does not end at once: it would be
started again and again, with ever longer pauses, in which nothing is given back.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence

from dra_driver.device_sharing import mig_hardware, mig_instances
from dra_driver.probe import on_demand, probes

MISFIT_S = 60.0
"""How long a library may not fit the kernel's driver before a new process is to try."""


class LateProbe:
    """Tries to open the real probe at each call until that succeeds. Until then, calls fail with the reason."""

    def __init__(
        self, opening: Callable[[], probes.Probe], misfit_s: float = MISFIT_S, *, mig_on_demand: bool = False
    ) -> None:
        """Try nothing yet: it may never return."""
        self._opening, self._misfit_s, self._lock = opening, misfit_s, threading.Lock()
        self._mig_on_demand = mig_on_demand
        self._misfit_since: float | None = None
        self._probe: probes.Probe | None = None
        self._suspended, self._calls = False, 0
        self._counting = threading.Lock()  # never held during a call, which may hang
        self._waiting = threading.Lock()  # a wait from before `suspend` may outlast `resume`

    def suspend(self) -> None:
        """Refuse new calls; the last one that is under way closes the hardware, or else `close_if_suspended`."""
        self._suspended = True

    def resume(self) -> None:
        """Let the next call open the hardware again."""
        self._suspended, self._misfit_since = False, None

    def close_if_suspended(self) -> None:
        """Close the hardware after `suspend`, unless a call still uses it."""
        with self._counting:
            if not self._suspended or self._calls:
                return
            probe, self._probe = self._probe, None
        if probe is not None:
            probe.close()

    @contextlib.contextmanager
    def _using(self) -> Iterator[probes.Probe]:
        with self._counting:
            if self._suspended:
                raise mig_instances.HardwareError("the GPUs are closed while the driver stands by")
            self._calls += 1
        try:
            yield self._open()
        finally:
            with self._counting:
                self._calls -= 1
            self.close_if_suspended()

    def _open(self) -> probes.Probe:
        with self._lock:
            if self._probe is None:
                self._probe = self._tried()
            return self._probe

    def _tried(self) -> probes.Probe:
        """Raises `SessionEnded` where only a new process can go on, and this one had its time."""
        try:
            return self._opening()
        except probes.SessionEnded as error:
            now = time.monotonic()
            self._misfit_since = now if self._misfit_since is None else self._misfit_since
            if now - self._misfit_since >= self._misfit_s:
                raise
            raise mig_instances.HardwareError(str(error)) from error
        except mig_instances.HardwareError:
            self._misfit_since = None
            raise

    def discover(self) -> probes.Discovered:
        with self._using() as probe:
            found = probe.discover()
        return on_demand.marked(found) if self._mig_on_demand else found

    def reading(self, gpu_uuid: str) -> probes.Reading:
        with self._using() as probe:
            return probe.reading(gpu_uuid)

    def detach(self, gpu_uuids: Collection[str]) -> None:
        """Pass it on to hardware that was reached; there is nothing to release before."""
        if isinstance(probe := self._probe, probes.Detachable):
            probe.detach(gpu_uuids)

    def has_events_while_detached(self) -> bool:
        return isinstance(probe := self._probe, probes.Detachable) and probe.has_events_while_detached()

    def mig_mode(self, gpu_uuid: str) -> tuple[bool, bool]:
        with self._using() as probe:
            return _switchable(probe, gpu_uuid).mig_mode(gpu_uuid)

    def set_mig_mode(self, gpu_uuid: str, on: bool) -> None:
        with self._using() as probe:
            _switchable(probe, gpu_uuid).set_mig_mode(gpu_uuid, on)

    def awaits_links(self, gpu_uuid: str) -> bool:
        with self._using() as probe:
            return _switchable(probe, gpu_uuid).awaits_links(gpu_uuid)

    def remember(self, bus_ids: Collection[str]) -> None:
        """Pass it on to hardware that was reached: without it there was no discovery."""
        if isinstance(probe := self._probe, probes.Remembering):
            probe.remember(bus_ids)

    def wait(self, timeout_s: float) -> Sequence[probes.Event]:
        with self._waiting, self._using() as probe:
            return probe.wait(timeout_s)

    def is_usable(self, gpu_uuid: str) -> bool:
        with self._using() as probe:
            return probe.is_usable(gpu_uuid)

    def instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
        with self._using() as probe:
            return probe.instances(gpu_uuid)

    def create_gpu_instance(self, gpu_uuid: str, profile_id: int, start: int) -> mig_instances.Instance:
        with self._using() as probe:
            return probe.create_gpu_instance(gpu_uuid, profile_id, start)

    def create_compute_instance(self, instance: mig_instances.Instance) -> mig_instances.Instance:
        with self._using() as probe:
            return probe.create_compute_instance(instance)

    def destroy_compute_instance(self, instance: mig_instances.Instance) -> None:
        with self._using() as probe:
            probe.destroy_compute_instance(instance)

    def destroy_gpu_instance(self, instance: mig_instances.Instance) -> None:
        with self._using() as probe:
            probe.destroy_gpu_instance(instance)

    def close(self) -> None:
        """Let go of the hardware, if it was ever reached."""
        if self._probe is not None:
            self._probe.close()


def _switchable(probe: probes.Probe, gpu_uuid: str) -> mig_hardware.Switchable:
    if not isinstance(probe, mig_hardware.Switchable):
        raise mig_hardware.HardwareError(f"GPU {gpu_uuid} has no MIG mode")
    return probe
