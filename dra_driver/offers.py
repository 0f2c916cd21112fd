"""Decides which devices the node publishes, and with which taints. In stand-by, it publishes none."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace

import structlog

from dra_driver import event_reasons, findings, ownership
from dra_driver.claim_lifecycle import claim_owner, lasting_conditions, mig_owner
from dra_driver.device_sharing import mig_instances
from dra_driver.publish import publisher
from scheduler.common.tasks import wait_for_event
from scheduler.core.model import claims, devices, mig_modes, nodes
from scheduler.core.model.resource_slices import device_attributes

FOREIGN_MIG = {"key": "muster.dev/foreign-mig-instance", "effect": "NoSchedule"}
"""Marks a GPU that has a MIG instance which Muster did not create, and the partitions that overlap that instance.

Kind: device taint
Object: devices in a ResourceSlice
Set by: Muster
Values: none; the effect is `NoSchedule`
"""

STUCK_IN_MIG_MODE = {"key": "gpu.muster.dev/stuck-in-mig-mode", "effect": "NoSchedule"}
"""Marks a GPU whose MIG mode the driver recently failed to switch off.

Kind: device taint
Object: devices in a ResourceSlice
Set by: Muster
Values: none; the effect is `NoSchedule`
"""

NO_CUDA = {"key": "gpu.muster.dev/cuda-unavailable", "effect": "NoSchedule"}
"""Marks a GPU on which CUDA cannot start, and its partitions. The Event `CudaUnavailable` on the Node has the cause.

Kind: device taint
Object: devices in a ResourceSlice
Set by: Muster
Values: none; the effect is `NoSchedule`
"""

LIST_S = 5.0
"""For a GPU to list its instances; one that hangs must not keep its own faults from being published."""

type Foreign = Callable[[str], Awaitable[Sequence[mig_instances.Instance]]]
"""Returns the foreign instances of a GPU, by its UUID."""

type Lacks = Callable[[nodes.NodeTopology], Awaitable[tuple[str, ...]]]
"""Returns the node's current `NodeTopology.lacks`."""

type Unusable = Callable[[nodes.NodeTopology], Awaitable[Sequence[findings.Check]]]
"""Returns the checks by which CUDA cannot start on some GPUs."""

log = structlog.get_logger()


def occupied(gpu: devices.Gpu, instances: Sequence[mig_instances.Instance]) -> Iterator[str]:
    """Yield the names of the devices that can't exist beside some instances of a GPU: partitions, and the GPU itself."""
    if not instances:
        return
    yield gpu.name
    parts = list(claims.possible_mig_partitions(gpu))
    placements = {(instance.profile_id, instance.start) for instance in instances}
    masks = [
        part.slice_mask for part in parts if (part.profile.profile_id, part.start) in placements
    ]  # with media engines
    for part in parts:
        end = part.start + part.profile.memory_slices
        overlaps = any(other.start < end and part.start < other.start + other.size for other in instances)
        if overlaps or any(part.slice_mask & mask for mask in masks):
            yield part.device_name


def without_modes(state: publisher.NodeState, unreachable: Mapping[str, bool]) -> publisher.NodeState:
    """Return an offer without the devices that need a MIG mode, given by UUID, to which their GPU can't be switched."""
    if not unreachable:
        return state
    gpus = tuple(
        replace(gpu, mig_enabled=False, mig_on_demand=False) if gpu.mig_on_demand and unreachable.get(gpu.uuid) else gpu
        for gpu in state.machine.gpus
    )
    stuck = {gpu.name: [STUCK_IN_MIG_MODE] for gpu in gpus if unreachable.get(gpu.uuid) is False}
    return replace(state, machine=replace(state.machine, gpus=gpus), own_taints={**stuck, **state.own_taints})


def only_existing(
    state: publisher.NodeState, instances: Mapping[str, Sequence[mig_instances.Instance]]
) -> publisher.NodeState:
    """Return an offer in which the given GPUs, by UUID, have no other partitions than their instances."""
    gpus, taints = list(state.machine.gpus), dict(state.own_taints)
    for gpu in (gpu for gpu in state.machine.gpus if gpu.mig_enabled and gpu.uuid in instances):
        places = sorted({(each.profile_id, each.start) for each in instances[gpu.uuid]})
        table = tuple(
            replace(profile, starts=starts, max_instances=len(starts))
            for profile in gpu.model.mig
            if (starts := tuple(start for profile_id, start in places if profile_id == profile.profile_id))
        )
        gpus[gpu.index] = replace(gpu, model=replace(gpu.model, mig=table))
        if not mig_modes.can_be_allocated_whole(gpus[gpu.index]):
            taints[gpu.name] = [device_attributes.NO_FULL_INSTANCE]
    return replace(state, machine=replace(state.machine, gpus=tuple(gpus)), own_taints=taints)


def without_cuda(state: publisher.NodeState, failed: Sequence[findings.Check]) -> publisher.NodeState:
    """Return an offer in which the GPUs that a check excludes are tainted, and thereby their partitions."""
    uuids = {gpu.uuid for check in failed for gpu in check.excluded}
    tainted = {gpu.name: [*state.taints.get(gpu.name, ()), NO_CUDA] for gpu in state.machine.gpus if gpu.uuid in uuids}
    return replace(state, taints={**state.taints, **tainted})


class Offers:
    """Passes the devices to publish to the publisher whenever they change, while `run` runs.

    Parameters
    ----------
    every_s : float
        Between two searches for foreign instances, missing programs and GPUs on which CUDA cannot start.
    static : bool
        Dynamic MIG is off. The instances that `run` lists are then what is offered, instead of what is in the way.
    """

    def __init__(
        self,
        want: Callable[[publisher.NodeState], None],
        decision: Callable[[], ownership.Ownership],
        warn: lasting_conditions.RecordEvent,
        every_s: float,
        static: bool = False,
    ) -> None:
        self._static = static
        self._existing: dict[str, Sequence[mig_instances.Instance]] = {}
        self._want, self._decision, self._every_s = want, decision, every_s
        self._conditions = lasting_conditions.LastingConditions(warn)
        self._devices: publisher.NodeState | None = None
        self._wanted: publisher.NodeState | None = None
        self._foreign: dict[str, Sequence[mig_instances.Instance]] = {}
        self._listing: dict[str, asyncio.Future[Sequence[mig_instances.Instance]]] = {}
        self._search = asyncio.Event()
        self._unreachable: Callable[[], Mapping[str, bool]] = dict
        self._lacks: tuple[str, ...] | None = None
        self._failed: Sequence[findings.Check] = ()

    def update(self, machine: nodes.NodeTopology, taints: Mapping[str, Sequence[Mapping[str, str]]]) -> None:
        """Take the devices and the taints of their faults."""
        self._devices = publisher.NodeState(machine, taints)
        self.refresh()

    def refresh(self) -> None:
        """Publish what is known now, and search for foreign instances soon."""
        self._search.set()
        self._offer()

    async def run(
        self,
        foreign: Foreign,
        unreachable: Callable[[], Mapping[str, bool]] = dict,
        lacks: Lacks | None = None,
        unusable: Unusable | None = None,
    ) -> None:
        self._unreachable = unreachable
        try:
            while True:
                self._search.clear()
                if self._decision().stands_by:
                    self._foreign, self._lacks = {}, None
                else:
                    await asyncio.gather(*(self._list(gpu, foreign) for gpu in self._in_mig_mode()))
                    await self._check_host(lacks, unusable)
                self._offer()
                await wait_for_event(self._search, self._every_s)
        finally:
            for listing in self._listing.values():
                listing.cancel()

    async def _check_host(self, lacks: Lacks | None, unusable: Unusable | None) -> None:
        if self._devices is None or not self._devices.machine.gpus:
            return
        found = self._lacks or ()
        if lacks is not None:
            with contextlib.suppress(*claim_owner.EXPECTED_ERRORS):  # the last answer stays
                found = await lacks(self._devices.machine)
        if unusable is not None:
            with contextlib.suppress(*claim_owner.EXPECTED_ERRORS):
                self._take(await unusable(self._devices.machine))
        self._lacks = found

    def _take(self, failed: Sequence[findings.Check]) -> None:
        for what in {check.finding.what for check in self._failed} - {check.finding.what for check in failed}:
            self._conditions.end(what)
        for check in failed:
            message = f"no new pods get {', '.join(gpu.name for gpu in check.excluded)}: {check.message}"
            self._conditions.begin(check.finding.what, event_reasons.CUDA_UNAVAILABLE, message)
        self._failed = failed

    def _in_mig_mode(self) -> list[devices.Gpu]:
        return [gpu for gpu in self._devices.machine.gpus if gpu.mig_enabled] if self._devices else []

    async def _list(self, gpu: devices.Gpu, foreign: Foreign) -> None:
        """A GPU that does not answer keeps what is known of it, and is not asked again while the call hangs."""
        if gpu.uuid not in self._listing:
            self._listing[gpu.uuid] = asyncio.ensure_future(foreign(gpu.uuid))
        found = self._foreign.get(gpu.uuid, ())
        if (await asyncio.wait([self._listing[gpu.uuid]], timeout=LIST_S))[0]:
            try:
                found = self._listing.pop(gpu.uuid).result()
                if self._static:
                    self._existing[gpu.uuid], found = found, ()
            except claim_owner.EXPECTED_ERRORS as error:
                log.debug("the MIG instances of a GPU can't be listed", gpu=gpu.uuid, error=str(error))
        self._foreign[gpu.uuid] = found
        if found:
            message = (
                f"{gpu.name} ({gpu.uuid}) has MIG instances that Muster did not create, and what they occupy is not offered:"
                f" {', '.join(map(str, found))}; {mig_owner.FOREIGN_REMEDY}"
            )
            self._conditions.begin(f"MIG instances of {gpu.uuid}", event_reasons.FOREIGN_MIG_INSTANCES, message)
        else:
            self._conditions.end(f"MIG instances of {gpu.uuid}")

    def _offer(self) -> None:
        decision, gpus = self._decision(), self._in_mig_mode()
        if self._devices is None or not decision.known:
            return
        if decision.stands_by:
            wanted = publisher.NodeState(nodes.NodeTopology(self._devices.machine.name), withdrawn=True)
        elif all(gpu.uuid in self._foreign for gpu in gpus) and not (
            self._devices.machine.gpus and self._lacks is None
        ):
            names = (name for gpu in gpus for name in occupied(gpu, self._foreign[gpu.uuid]))
            machine = replace(self._devices.machine, lacks=self._lacks or ())
            wanted = replace(self._devices, machine=machine, own_taints={name: [FOREIGN_MIG] for name in names})
            wanted = without_modes(only_existing(wanted, self._existing), self._unreachable())
            wanted = without_cuda(wanted, self._failed)
        else:
            return
        if wanted != self._wanted:
            self._wanted = wanted
            self._want(wanted)
