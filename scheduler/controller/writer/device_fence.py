"""Keeps other schedulers off the devices that Muster is allocating, where no taint does that (ADR 23).

kube-scheduler writes an allocation some time after it has chosen the devices, and does not check them again. So the
leader first lists the devices in the DeviceFence, for which an admission policy refuses such writes. It then checks
that they are still free, and only then allocates them. Withdrawing an allocation afterwards is the last resort, because
kube-scheduler takes that to mean that the device is free, even if its own claim still has it.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import fenced_client
from scheduler.core.model import devices, names
from scheduler.core.model.claims import MILLI, Allocation, Device, Partition
from scheduler.inputs.cluster import caches, double_allocation, foreign_usage, informer_store, rival_pods
from scheduler.inputs.objects import claims
from scheduler.inputs.workloads import plans

KIND, PLURAL, NAME = "DeviceFence", "devicefences", "muster"

SETTLE_S = 1.0
"""The time for all API servers to see a change of the fence, and to store the writes that they admitted before it."""

LAG_S = 5.0
"""How long after an allocation the watches of kube-scheduler may still lack it, and those of Muster a new rival."""

HOLD_S = 660.0
"""The longest time that kube-scheduler takes to write an allocation. It first waits up to 10 minutes for volumes."""

SHARE_HOLD_S = 30.0
"""The same for a share. The fence closes the rest of its device too, so a later write is left to the last resort."""

RETRY_HOLD_S = 10.0
"""How long the devices of a failed start stay fenced, so that a gang does not lose other ones on each attempt."""

TURN_S = 5.0
"""The time that rivals get to take a freed device. kube-scheduler backs off for 1 to 3 s if it meets the fence."""

LEASE_S = 90.0
"""How long the fence outlives its last write. The leader renews it after a third of that."""

WATCH_S = 30.0
"""How long a start waits for the watch of claims to show its own write."""

LOOK_S = 60.0
"""How often a leader that is starting gangs without the fence checks whether it has been installed."""

SWEEP_S = 0.5
POLL_S = 0.02

type Names = frozenset[tuple[str, str]]
"""Devices, each as ``driver/pool`` and its name."""

log = structlog.get_logger()


class Taken(fenced_client.Refused):
    """Another scheduler has allocated a device of the plan."""

    def __init__(self, node: str) -> None:
        super().__init__(f"another scheduler has allocated one of its devices on node {node}")


@dataclass(slots=True, eq=False)
class _Entry:
    """The fenced devices of one claim.

    Attributes
    ----------
    since : float
        The loop time at which the claim's start ended, or infinity until then.
    rivals : frozenset of UID, or None
        The pods for which kube-scheduler may have chosen these devices. They are known `LAG_S` after the start.
    """

    namespace: str
    claim: plans.PlannedClaim
    names: Names
    since: float = math.inf
    was_allocated: bool = False
    rivals: frozenset[str] | None = None


@dataclass(slots=True, eq=False)
class DeviceFence:
    """Owns the DeviceFence during one leadership term, and checks that other schedulers have not taken a plan's devices.

    Attributes
    ----------
    _stored : dict or None
        The metadata of the object when it was last read or written: {} if it does not exist, None if its kind does not.
    _inherited : Names
        What the previous leader had fenced, until the cache shows the claims that this belongs to.
    _changes, _written : int
        The number of changes to the entries, and how many of them the object has.
    _freed_at : dict of pool to float
        The loop times of the deallocations in the last `TURN_S`, oldest first.
    """

    api: fenced_client.FencedClient
    cache: caches.ClusterCache
    _entries: set[_Entry] = field(default_factory=set, init=False)
    _stored: JsonDict | None = field(default=None, init=False)
    _inherited: Names = field(default=frozenset(), init=False)
    _changes: int = field(default=0, init=False)
    _written: int = field(default=0, init=False)
    _written_at: float = field(default=-math.inf, init=False)
    _read_at: float = field(default=-math.inf, init=False)
    _freed_at: dict[str, float] = field(default_factory=dict, init=False)
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _in_use: asyncio.Event = field(default_factory=asyncio.Event, init=False)

    async def inherit(self) -> bool:
        """Renew the previous leader's fence, and return whether it may have expired with devices in it.

        Call this before reading the claims from which that leader's plans are finished.
        """
        spec = await self._read()
        self._inherited = frozenset((pool, name) for pool, own in spec.get("devices", {}).items() for name in own)
        if not self._inherited:
            return False
        await self._store(changed=True)
        if has_expired := timestamps.seconds(spec["expires"]) < time.time() + LAG_S:
            await asyncio.sleep(SETTLE_S)
        return has_expired

    async def keep(self) -> None:
        """Renew the fence, and remove the devices that no longer need it, until cancelled."""
        self.cache.listen_in_task(self._note_deallocation)
        self._adopt_inherited()
        while True:
            if not self._entries and self._written == self._changes:
                self._in_use.clear()
                await self._in_use.wait()
            await asyncio.sleep(SWEEP_S)
            try:
                await self._store(changed=self._sweep())
            except (*errors.FAILED, fenced_client.Contended) as error:
                log.warning("the device fence was not updated", problem=fenced_client.describe_error(error))
                await asyncio.sleep(LAG_S)

    async def give_turn(self, rivals: Collection[str], plan: plans.Plan) -> None:
        """Wait up to `TURN_S` until kube-scheduler has tried the `rivals` (UIDs) on the devices that are now free."""
        end = _now() + TURN_S
        tried_at = max(self._freed_at.get(pod.node, -math.inf) for pod in plan.pods) + TURN_S
        while _now() < end:
            pending = (pod for pod in map(self.cache.pod_of, rivals) if pod and not pod.node)
            if all(pod.unbound and _now() >= tried_at for pod in pending):
                return
            await asyncio.sleep(SWEEP_S / 2)

    @contextlib.asynccontextmanager
    async def around(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> AsyncIterator[None]:
        """Fence the devices of some pods for a block that allocates them, and for as long afterwards as is needed."""
        exposed = self._exposed_claims(planned)
        if exposed and self._stored is None and _now() >= self._read_at + LOOK_S:
            await self._read()
        if not exposed or self._stored is None:
            yield
            return
        entries = [_Entry(namespace, claim, self._names(claim.rows)) for claim in exposed]
        self._entries.update(entries)
        self._in_use.set()
        try:
            await self._store(changed=True)
            if rival_pods.find(self.cache):
                await asyncio.sleep(SETTLE_S)
            yield
        finally:
            for entry in entries:
                entry.since = _now()

    async def check_free(self, namespace: str, claim: plans.PlannedClaim, version: str) -> None:
        """Raise `Taken` unless a claim's devices were free when it got the resourceVersion `version`, behind the fence."""
        if not any(map(self._is_exposed, claim.rows)):
            return
        if self._stored is not None or rival_pods.find(self.cache):
            await self._await_watch(namespace, claim, lambda seen: _is_at_least(seen.version, version))
        if _now() >= self._written_at + LEASE_S * 2 / 3 and self._stored is not None:
            raise fenced_client.Refused(f"the {KIND} could not be renewed")
        self._raise_if_taken(claim)

    async def check_alone(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> None:
        """Raise `Taken` if other claims have devices that were just allocated. Call this before the pods can start."""
        own = self._exposed_claims(planned)
        if own and rival_pods.find(self.cache):
            for claim in own:
                await self._await_watch(namespace, claim, lambda seen: seen.rows is not None)
            if self._stored is None:
                await asyncio.sleep(SETTLE_S)  # Without the fence, kube-scheduler may still be writing.
        for claim in own:
            self._raise_if_taken(claim)

    def _raise_if_taken(self, planned: plans.PlannedClaim) -> None:
        for pool in {row.pool for row in planned.rows}:
            there = self.cache.claim_index.on_pool.get(pool, {}).values()
            others = [claim for claim in there if claim.uid != planned.uid]
            if others and double_allocation.rivals_of([planned.as_allocated()], others, self.cache.live):
                raise Taken(pool)

    async def _await_watch(
        self, namespace: str, claim: plans.PlannedClaim, shows_write: Callable[[claims.Claim], bool]
    ) -> None:
        """Wait until the cache has a write to a claim. A watch keeps the order, so it then has all earlier allocations."""
        end = _now() + WATCH_S
        while (seen := self.cache.claim(namespace, claim.name)) and seen.uid == claim.uid and not shows_write(seen):
            if _now() >= end:
                raise fenced_client.Refused(f"the watch of ResourceClaims is more than {WATCH_S:g} s behind")
            await asyncio.sleep(POLL_S)

    def _is_exposed(self, row: Allocation) -> bool:
        """Return whether other schedulers may allocate a device, and so must be kept off it.

        A share of another driver's device does not count, because all pods of a node may need it, as with CPUs.
        """
        machine = self.cache.live.machine(row.pool)
        if machine is not None and row.driver == machine.driver:
            return not row.is_shared_nic and row.pool in self.cache.live.unowned()
        return not row.share_id

    def _exposed_claims(self, planned: Iterable[plans.PlannedPod]) -> list[plans.PlannedClaim]:
        return [claim for pod in planned for claim in pod.claims if any(map(self._is_exposed, claim.rows))]

    def _names(self, rows: Iterable[Allocation]) -> Names:
        """Return the devices that other schedulers could allocate, but must not allocate beside `rows`."""
        found = set[tuple[str, str]]()
        for pool, own in foreign_usage.by_pool(filter(self._is_exposed, rows)).items():
            published = machine.devices() if (machine := self.cache.live.machine(pool)) else {}
            found.update((f"{row.driver}/{pool}", name) for row in own for name in _overlapping(row.device, published))
        return frozenset(found)

    def _adopt_inherited(self) -> None:
        """Keep those of the previous leader's devices fenced that claims have, as if they had just been allocated."""
        inherited, self._inherited = self._inherited, frozenset()
        for pool in {pool.partition("/")[2] for pool, _ in inherited}:
            for claim in self.cache.claim_index.on_pool.get(pool, {}).values():
                if (fenced := self._names(claim.rows or ())) and fenced <= inherited:
                    planned = plans.PlannedClaim(claim.name, claim.uid, claim.rows or ())
                    self._entries.add(_Entry(claim.namespace, planned, fenced, _now()))
        self._changes += bool(inherited)

    def _sweep(self) -> bool:
        """Drop the entries that are no longer needed, and return whether there were any."""
        rivals = frozenset(rival_pods.find(self.cache))
        over = {entry for entry in self._entries if not self._is_needed(entry, rivals)}
        self._entries -= over
        return bool(over)

    def _is_needed(self, entry: _Entry, rivals: frozenset[str]) -> bool:
        """Return whether a stale allocation of an entry's devices may yet arrive and do harm, and update the entry."""
        age_s, seen = _now() - entry.since, self.cache.claim(entry.namespace, entry.claim.name)
        if age_s < 0:
            return True
        if seen is None or seen.uid != entry.claim.uid:
            return False
        if seen.rows != entry.claim.rows:
            return not entry.was_allocated and age_s < RETRY_HOLD_S  # its start has failed, or the cache is behind
        if entry.was_allocated and entry.rivals is None and age_s >= LAG_S:
            entry.rivals = rivals
        entry.was_allocated = True
        hold_s = SHARE_HOLD_S if any(map(_leaves_a_rest, filter(self._is_exposed, entry.claim.rows))) else HOLD_S
        return age_s < hold_s and (entry.rivals is None or not rivals.isdisjoint(entry.rivals))

    def _note_deallocation(self, change: informer_store.Change) -> None:
        if (
            change.kind == "claims"
            and change.before
            and change.before.rows
            and not (change.after and change.after.rows)
        ):
            for row in change.before.rows:
                self._freed_at.pop(row.pool, None)
                self._freed_at[row.pool] = _now()
            while self._freed_at[oldest := next(iter(self._freed_at))] < _now() - TURN_S:
                del self._freed_at[oldest]

    async def _read(self) -> JsonDict:
        """Read the object and return its spec. Note if its kind is not installed, or Muster lacks the permission."""
        try:
            items = await self.api.list_objects(paths.of(names.API_VERSION, PLURAL))
        except errors.ApiError as error:
            if not (error.missing or error.status == 403):
                raise
            if self._stored is not None or self._read_at == -math.inf:
                log.warning(
                    "there is no device fence, so kube-scheduler can allocate an untainted device at the same time",
                    problem=error.message,
                    remedy="upgrade the chart, or apply deploy/scheduler/device-fence.yaml",
                )
            self._stored, self._read_at = None, _now()
            return {}
        item = next((each for each in items if each["metadata"]["name"] == NAME), None)
        if item is not None:
            await self.api.drop_restored_term_annotation(item)
            self.api.raise_if_written_by_later_leader(item)
        self._stored, self._read_at = item["metadata"] if item else {}, _now()
        return item["spec"] if item else {}

    async def _store(self, changed: bool) -> None:
        """Write the object if it lacks a change or is due for renewal. Starts that wait here share the next write."""
        self._changes += changed
        needed = self._changes
        async with self._lock:
            is_due = bool(self._entries) and _now() >= self._written_at + LEASE_S / 3
            if self._written >= needed and not is_due:
                return
            for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
                changes, began = self._changes, _now()
                try:
                    await self._write()
                except errors.ApiError as error:
                    if not (error.missing or error.status in (403, 409)):
                        raise
                    await self._read()
                else:
                    self._written, self._written_at = changes, began
                    return
            raise fenced_client.Contended(f"the {KIND} could not be written on any attempt")

    async def _write(self) -> None:
        if self._stored is None:
            return
        by_pool: dict[str, list[str]] = {}
        for pool, name in sorted(self._inherited.union(*(entry.names for entry in self._entries))):
            by_pool.setdefault(pool, []).append(name)
        metadata = {"name": NAME, "annotations": {fenced_client.TERM: str(self.api.term)}}
        spec = {"expires": timestamps.micro_timestamp(time.time() + LEASE_S), "devices": by_pool}
        item = {"apiVersion": names.API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec}
        if self._stored:
            metadata["resourceVersion"] = self._stored["resourceVersion"]
            answer = await self.api.replace(paths.of(names.API_VERSION, PLURAL, name=NAME), item)
        else:
            answer = await self.api.create(paths.of(names.API_VERSION, PLURAL), item)
        self._stored = answer["metadata"]


def _overlapping(name: str, published: Mapping[str, Device]) -> Iterator[str]:
    """Yield the name of a device, and those of the devices that use the same hardware."""
    yield name
    match published.get(name):
        case devices.Gpu(mig_enabled=True):
            yield f"{name}{devices.PARTITION_INFIX}*"
        case Partition(gpu=gpu) as part:
            yield gpu.name
            for other_name, other in published.items():
                if isinstance(other, Partition) and other.gpu.index == gpu.index and other.slice_mask & part.slice_mask:
                    yield other_name


def _leaves_a_rest(row: Allocation) -> bool:
    """Return whether others may share the device. A claim for a whole GPU that allows shares has a share ID too."""
    return bool(row.share_id) and dict(row.consumed).get(MILLI, 0) < devices.WHOLE_GPU_MILLI


def _is_at_least(version: str, other: str) -> bool:
    """Compare two resourceVersions of one kind. They are decimal numbers without leading zeros."""
    return (len(version), version) >= (len(other), other)


def _now() -> float:
    return asyncio.get_running_loop().time()
