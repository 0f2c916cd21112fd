"""Follows the hardware's events and polls every GPU, and notifies the slices and the health stream of what is wrong.

A fault that only an event shows lasts until the GPU was reset. A reset is seen as the end of a recovery action or of a row
remapping that waited for it, or as the return of a lost GPU; else an operator says that the GPU was reset (`clearing`).
The faults are in a file with the boot's identity, so that a restart of the driver keeps them and a reboot does not.

A GPU that an administrator is to reset, or to bring into another MIG mode, must have no client, and every use of NVML is a
client of all GPUs. While an idle GPU waits for that, the watcher closes them between readings (`probes.Detachable`) and
reads seldom. During a release it does not read at all. A GPU with programs cannot be reset anyway.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent import futures
from dataclasses import dataclass, replace

import structlog

from dra_driver.device_sharing import mig_instances
from dra_driver.health import clearing, kept, model, places, reader, releases, reset_groups, source, taints
from dra_driver.kubelet import health_stream
from dra_driver.probe import probes
from scheduler.core.model import devices, nodes

log = structlog.get_logger()

POLL_S = 5.0
SELDOM = 4
"""While a GPU waits for its reset, all are read with every fourth poll: each reading is a client of that GPU too."""
WAIT_S = 1.0  # for events; a driver that stops waits for the thread so long

type Health = Mapping[str, model.Health]
type Taints = Mapping[str, Sequence[Mapping[str, str]]]
type Listener = Callable[[nodes.NodeTopology, Taints], None]


@dataclass(frozen=True, slots=True)
class HealthFiles:
    """The watcher's files in the driver's folder: faults, the times of taints, and requests to clear faults."""

    faults: kept.Faults
    times: taints.Times
    requests: clearing.Clearing | None = None


class HealthWatcher:
    """Health of the GPUs of one node; `run` works until it is cancelled.

    Attributes
    ----------
    known, readings, instances, xids : dict
        By GPU UUID: the health, the last reading, the MIG instances, the last XID of a GPU that had one in this boot.
    before : dict
        The last reading before that one which has counts of NVLinks.
    read_at : dict
        When each GPU was read last, by the monotonic clock: a call that hangs leaves old readings.
    missing_gpus : dict
        GPUs that answered earlier and do not now, by UUID.
    released : frozenset
        The GPUs that are closed at an administrator's request, and those that are reset with them.
    ended : str
        Why this process reaches no GPU any more; "" as long as it does.
    """

    def __init__(
        self,
        probe: probes.Probe,
        machine: nodes.NodeTopology,
        listed: source.Source,
        files: HealthFiles,
        poll_s: float = POLL_S,
        threads: futures.Executor | None = None,
    ) -> None:
        self._probe, self._machine, self.source, self._poll_s = probe, machine, listed, poll_s
        self._files, self._threads, self._requests = kept.Files(files.faults, files.times), threads, files.requests
        self._releases = releases.Releases(files.faults.path.with_name(releases.FOLDER))
        self._reader = reader.Reader(probe, self._took, threads)
        self._faults = files.faults
        self.known: dict[str, model.Health] = files.faults.read()
        self.readings: dict[str, probes.Reading] = {}
        self.before: dict[str, probes.Reading] = {}
        self.read_at: dict[str, float] = {}
        self.instances: dict[str, Sequence[mig_instances.Instance]] = {}
        self.xids = _xids(self.known)
        self.missing_gpus: dict[str, devices.Gpu] = {}
        self._polls, self._detached = 0, False
        self.released: frozenset[str] = frozenset()
        self._containing = True
        self._notified: tuple[nodes.NodeTopology, dict[str, Mapping[str, model.Fault]]] | None = None
        # Events and polls publish; the last notification must be what is known last.
        self._publishing = asyncio.Lock()
        self._listeners: list[Listener] = []
        self._stream: list[Callable[[], None]] = []
        self._at_end: list[Callable[[], None]] = []
        self._cleared: list[Callable[[clearing.Request, str], None]] = []
        self.ended = ""

    def add_listener(self, listener: Listener) -> None:
        """Call `listener` with the machine and the taints by device name, whenever one of them changed."""
        self._listeners.append(listener)

    def add_stream_listener(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever a state or message changed."""
        self._stream.append(changed)

    def add_end_listener(self, stop: Callable[[], None]) -> None:
        """Call `stop` when the hardware cannot be reached any more by this process."""
        self._at_end.append(stop)

    def distrust_memory(self) -> None:
        """Keep new work away from every GPU with an uncorrectable memory error until its reset, also where it contains them."""
        self._containing = False

    def add_cleared_listener(self, cleared: Callable[[clearing.Request, str], None]) -> None:
        """Call `cleared` with a request to clear faults that was carried out, and the name of its GPU."""
        self._cleared.append(cleared)

    def update_devices(self, machine: nodes.NodeTopology) -> None:
        """Take over another list of devices; listeners are notified with the next poll. A GPU missing from the list is lost."""
        here = {gpu.uuid for gpu in machine.gpus}
        before = self.missing_gpus | {gpu.uuid: gpu for gpu in self._machine.gpus}
        self.missing_gpus = {uuid: gpu for uuid, gpu in before.items() if uuid not in here}
        self._machine = machine
        for uuid in self.missing_gpus:
            self.readings[uuid], self.instances[uuid] = probes.Reading(uuid, lost=True), ()
            old = self.known.get(uuid) or model.Health(uuid, {})
            self.known[uuid] = model.event(old, probes.Event(uuid, "unavailable"), time.time())

    def names(self) -> dict[str, str]:
        """Return the names of the GPUs by UUID, lost ones included."""
        return {gpu.uuid: gpu.name for gpu in (*self._machine.gpus, *self.missing_gpus.values())}

    def forget_devices(self) -> None:
        """Have no devices until `update_devices`, and take none for lost; faults are kept as over a restart."""
        self._machine, self._detached, self.released = nodes.NodeTopology(self._machine.name), False, frozenset()
        for by_uuid in (self.missing_gpus, self.readings, self.before, self.read_at, self.instances):
            by_uuid.clear()
        self._notify_stream()

    async def start(self) -> None:
        """Poll once, so that the first slices have their taints."""
        await self.poll()
        if self.ended:
            raise probes.SessionEnded(self.ended)
        await self._clear()
        await self._publish()
        await self._answer()

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow())
                group.create_task(self._poll_often())
        finally:
            self._reader.stop()

    async def poll(self) -> None:
        """Read the GPUs; one that does not answer keeps what is known of it, and gets a fault once that lasts."""
        self._polls += 1
        if self._detached:
            await self._detach_from_released_gpus()
        if self.released or (self._detached and self._polls % SELDOM):
            return
        try:
            waiting = await self._reader.round(self._machine.gpus)
        except probes.SessionEnded as error:
            self._end(error)
            return
        for uuid, age_s in waiting.items():
            if age_s > health_stream.TIMEOUT_S:
                reason = f"no answer for more than {health_stream.TIMEOUT_S} s"
                self._judge(probes.Reading(uuid, failing={"reading": reason}))
        await self._detach_from_released_gpus()

    async def _detach_from_released_gpus(self) -> None:
        """Let go of the GPUs that an administrator needs."""
        if not isinstance(self._probe, probes.Detachable):
            return
        released: Collection[str] = ()
        try:
            released = await asyncio.to_thread(self._releases.current)
        except OSError as error:
            log.error("releases of GPUs cannot be read", error=str(error))
        idle = {uuid: seen for uuid, seen in self.readings.items() if not seen.processes}
        waiting = {uuid for uuid, seen in idle.items() if self._waits(seen)}
        if waiting and not self._probe.has_events_while_detached():
            waiting = set()  # a GPU can wait for days, in which faults of the others would go unnoticed
        # Once one GPU is released there are no readings, which could show that another has become idle.
        able = self.readings if self.released else idle
        now = frozenset(reset_groups.with_peers(self._machine, able.keys() & released))
        if now != self.released:
            self.released, self._notified, self._polls = now, None, 0
        self._detached = bool(waiting or now)
        self._probe.detach(waiting | now)

    def _waits(self, seen: probes.Reading) -> bool:
        """Return whether a GPU is to be reset, or to change its MIG mode."""
        health = self.known.get(seen.gpu_uuid)
        return (health is not None and health.needs_reset) or seen.mig_mode != seen.mig_pending

    def _end(self, error: probes.SessionEnded) -> None:
        """Say once that only a new process can go on; what is known stays published until it does."""
        if not self.ended:
            self.ended = f"{error}; the GPU driver was unloaded or replaced, and the driver must start again"
            log.critical("the GPUs cannot be watched any more", error=self.ended)
            for stop in self._at_end:
                stop()

    def _took(self, gpu: devices.Gpu, seen: probes.Reading, made: Sequence[mig_instances.Instance] | None) -> None:
        """Take over a reading; a GPU whose MIG instances cannot be read keeps those that are known."""
        if gpu.uuid in self.missing_gpus:
            return
        old = self.readings.get(gpu.uuid)
        if old is not None and old.nvlink_kib is not None:
            self.before[gpu.uuid] = old
        health = self.known.get(gpu.uuid)
        down = seen.links_down if health is None else model.links_down(health, seen)
        self.readings[gpu.uuid], self.read_at[gpu.uuid] = replace(seen, links_down=down), time.monotonic()
        self.instances[gpu.uuid] = self.instances.get(gpu.uuid, ()) if made is None else made
        self._judge(seen)

    def _judge(self, seen: probes.Reading) -> None:
        before = self.known.get(seen.gpu_uuid) or model.Health(seen.gpu_uuid, {})
        if not self._containing:
            seen = replace(seen, contains_errors=False)
        self.known[seen.gpu_uuid] = model.polled(before, seen, time.time())

    async def _poll_often(self) -> None:
        while True:
            await asyncio.sleep(self._poll_s)
            if self._faults.unread:
                await self._read_earlier_faults()
            await self.poll()
            await self._clear()
            if self._notified != (self._machine, _faults(self.known)):
                await self._publish()
            else:
                if self._files.problem:
                    async with self._publishing:
                        await asyncio.to_thread(self._files.write, dict(self.known))
                self._notify_stream()  # the times of the stream go on
            await self._answer()

    async def _read_earlier_faults(self) -> None:
        """Try again to read the faults that were recorded before the start."""
        async with self._publishing:  # a write in between would remove the file without having its faults
            earlier = await asyncio.to_thread(self._faults.read_remaining)
            self.known.update(kept.merged(earlier, self.known))
            self.xids = _xids(earlier) | self.xids

    async def _clear(self) -> None:
        """End the faults that an operator says are over."""
        if self._requests is not None:
            for request in await asyncio.to_thread(self._requests.new):
                self._requests.carry_out(request, self.known)

    async def _answer(self) -> None:
        """Say what was cleared, once a restart would not bring it back."""
        if self._requests is None or self._files.problem:
            return
        names = self.names()
        for request in await asyncio.to_thread(self._requests.answer):
            for cleared in self._cleared:
                cleared(request, names.get(request.gpu_uuid, "GPU"))

    async def _follow(self) -> None:
        problem = ""
        loop = asyncio.get_running_loop()
        while True:
            try:
                news = await loop.run_in_executor(self._threads, self._probe.wait, WAIT_S)
            except mig_instances.HardwareError as error:
                if isinstance(error, probes.SessionEnded):
                    self._end(error)
                if str(error) != problem:
                    log.error("events of the GPUs are not followed; polling goes on", error=str(error))
                problem = str(error)
                await asyncio.sleep(self._poll_s)
                continue
            problem = ""
            if self._take(news):
                await self._publish()

    def _take(self, news: Sequence[probes.Event]) -> bool:
        changed = False
        for event in news:
            log.warning("event of a GPU", gpu=event.gpu_uuid, kind=event.kind, data=event.data)
            if event.kind == "xid":
                self.xids[event.gpu_uuid] = event.data
            old = self.known.get(event.gpu_uuid) or model.Health(event.gpu_uuid, {})
            self.known[event.gpu_uuid] = model.event(old, event, time.time(), self._part(event))
            changed |= self.known[event.gpu_uuid] != old
        return changed

    def _part(self, news: probes.Event) -> tuple[int, int] | None:
        """Return where the MIG instance of an event lies; where it is not known the whole GPU is concerned."""
        made = self.instances.get(news.gpu_uuid, ())
        return next(
            ((instance.start, instance.size) for instance in made if instance.gpu_instance == news.gpu_instance), None
        )

    async def _publish(self) -> None:
        async with self._publishing:
            machine, known = self._machine, dict(self.known)
            by_name = places.named(machine, await asyncio.to_thread(self._files.keep, known))
            for name in (gpu.name for gpu in machine.gpus if gpu.uuid in self.released):
                by_name[name] = [*by_name.get(name, ()), releases.RELEASED]
            log.info("health", taints={name: [t["key"] for t in taints] for name, taints in by_name.items()})
            for listener in self._listeners:
                listener(machine, by_name)
            self._notified = machine, _faults(known)
        self._notify_stream()

    def _notify_stream(self) -> None:
        if self.source.update(self._machine, self.known, self.read_at):
            for changed in self._stream:
                changed()


def _faults(known: Health) -> dict[str, Mapping[str, model.Fault]]:
    return {uuid: health.faults for uuid, health in known.items() if health.faults}


def _xids(known: Health) -> dict[str, int]:
    """Return the XIDs among faults that a restart kept."""
    faults = [(uuid, fault) for uuid, health in known.items() for fault in health.faults.values()]
    return {uuid: int(fault.value) for uuid, fault in faults if fault.kind == "xid"}
