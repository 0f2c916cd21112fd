"""Provides the health of all published devices to the health stream for the kubelet.

A partition has the faults of its GPU, except those of other MIG instances. A NIC is as healthy as its link was at the
last discovery. Other accelerators are listed as unknown.
"""

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from dra_driver.health import model
from dra_driver.kubelet import health_stream
from scheduler.core.model import claims, devices, nodes

Health = health_stream.Health

UNWATCHED = "the driver does not watch devices of this kind"


class Source:
    """Holds the latest health of each device; `update` and `current` may be called from any thread.

    Parameters
    ----------
    clock : function
        The monotonic clock, by which readings get old.
    """

    def __init__(self, pool: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.pool, self._clock = pool, clock
        self._lock = threading.Lock()
        self._known: tuple[nodes.NodeTopology | None, Mapping[str, model.Health], Mapping[str, float]] = (None, {}, {})
        self._reported: list[tuple[str, int, str]] = []

    def update(
        self, machine: nodes.NodeTopology, known: Mapping[str, model.Health], read_at: Mapping[str, float]
    ) -> bool:
        """Take over health and times of the last readings by GPU UUID; return whether a state or message changed."""
        with self._lock:
            self._known = machine, dict(known), dict(read_at)
        reported = [(device.device, int(device.health), device.message) for device in self.current()]
        changed, self._reported = reported != self._reported, reported
        return changed

    def current(self) -> Sequence[health_stream.DeviceHealth]:
        """Return the health as of now: what was read too long ago is unknown, also where it is sent again."""
        with self._lock:
            machine, known, read_at = self._known
        return [] if machine is None else list(self._devices(machine, known, read_at))

    def _devices(
        self, machine: nodes.NodeTopology, known: Mapping[str, model.Health], read_at: Mapping[str, float]
    ) -> Iterator[health_stream.DeviceHealth]:
        now_s = int(time.time())
        for gpu in machine.gpus:
            age_s = self._clock() - read_at[gpu.uuid] if gpu.uuid in read_at else None
            health, seen_s = known.get(gpu.uuid), now_s - int(age_s or 0)
            places = [(gpu.name, health)]
            for part in claims.possible_mig_partitions(gpu):
                places.append((part.device_name, health and health.of(part.start, part.profile.memory_slices)))
            for name, place_health in places:
                state, message = _state(place_health, age_s)
                yield health_stream.DeviceHealth(self.pool, name, state, seen_s, message)
        for nic in machine.nics:
            state, message = _link(nic)
            yield health_stream.DeviceHealth(self.pool, nic.device_name, state, now_s, message)
        for other in machine.accelerators:
            yield health_stream.DeviceHealth(self.pool, other.device_name, Health.UNKNOWN, now_s, UNWATCHED)


def _link(nic: devices.Nic) -> tuple[Health, str]:
    if nic.link_down:
        return Health.UNHEALTHY, f"the link of {nic.name} is down"
    return (Health.HEALTHY, "") if nic.link_layer else (Health.UNKNOWN, UNWATCHED)


def _state(health: model.Health | None, age_s: float | None) -> tuple[Health, str]:
    """Return state and message; a fault that is known stays one while nothing says that it is over."""
    if health is not None and not health.healthy:
        return Health.UNHEALTHY, health.message
    if health is None or age_s is None:
        return Health.UNKNOWN, "not read yet"
    if age_s > health_stream.TIMEOUT_S:
        return Health.UNKNOWN, health.message or f"not read for more than {health_stream.TIMEOUT_S} s"
    if "unmonitored" in health.faults:
        return Health.UNKNOWN, health.message
    return Health.HEALTHY, health.message
