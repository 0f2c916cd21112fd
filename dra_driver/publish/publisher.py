"""Keeps the slices of this node as they should be, also after another client deleted or changed them.

The kubelet deletes all slices of a driver when it starts; the watch reports it, and they are back after `SETTLE_S`.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import aiohttp
import structlog

from dra_driver.publish import pace, plan, publish_locks, server
from scheduler.common.apiserver import backoffs, client, errors, watch
from scheduler.common.tasks import wait_for_event
from scheduler.core.model import claims, names, nodes
from scheduler.core.model.resource_slices import fields, node_slices

log = structlog.get_logger()

OWNED = {"key": names.OWNED, "effect": "NoSchedule"}
"""Keeps kube-scheduler from giving out a device by itself; what Muster allocates needs no toleration."""

SETTLE_S = 0.3
"""Between a change and the writes: a wipe by the kubelet is over then, and changes that come together are one."""
MAX_WAIT_S = 30.0
PAUSES = backoffs.Backoff(0.4, MAX_WAIT_S, jitter=0.5)
"""Between tries that fail."""
TRIES = 5  # conflicts in one go
INVALID = (400, 422)
"""The server says that a slice can't be so; the same one is sent again every `MAX_WAIT_S` only."""
INVALID_FAILURES = 8


@dataclass(frozen=True, slots=True)
class NodeState:
    """What is to be published: the node and the taints of its devices by name.

    Attributes
    ----------
    own_taints : mapping
        Like `taints`, but the partitions of a GPU do not inherit them.
    withdrawn : bool
        The node is to have no slice at all.
    """

    machine: nodes.NodeTopology
    taints: Mapping[str, Sequence[Mapping[str, str]]] = field(default_factory=dict)
    own_taints: Mapping[str, Sequence[Mapping[str, str]]] = field(default_factory=dict)
    withdrawn: bool = False


@dataclass(slots=True)
class Stats:
    """Writes so far and the time the last publication took."""

    creates: int = 0
    updates: int = 0
    deletes: int = 0
    conflicts: int = 0
    seconds: float = 0.0


@dataclass(frozen=True, slots=True)
class Refused:
    """The API server stored slices differently than they were sent, so rewriting them would never end."""

    items: Sequence[dict[str, Any]]
    versions: Mapping[str, str]
    problem: str


class Publisher:
    """Publishes the one pool of a node; `run` works until it is cancelled and deletes nothing at its end.

    Parameters
    ----------
    owned : bool
        Put the ownership taint on every device. If the server keeps no taints (1.34 and 1.35 by default) nothing is
        put: there a tainted device could only be left out, and the gate of Muster's webhook protects instead.
    lists : bool
        Publish NUMA nodes as lists if the server keeps them.
    lock : PublishLock or None
        Says when this instance may write; None if there is no other.

    Attributes
    ----------
    problem : str
        Why the slices are not as they should be; "" if they are.
    """

    def __init__(
        self,
        api: client.Client,
        node_name: str,
        driver: str = claims.DRIVER,
        owned: bool = False,
        *,
        lists: bool = False,
        lock: publish_locks.PublishLock | None = None,
    ) -> None:
        self.api = api
        self.node_name = node_name
        self.driver = driver
        self.owned = owned
        self.lists = lists
        self.stats = Stats()
        self.form: node_slices.SliceFeatures | None = None
        self.problem = ""
        self._wanted: NodeState | None = None
        self._published: NodeState | None = None
        self._floor = 0
        self._refused: Refused | None = None
        self._ask = True
        self._lock = lock
        self._pace = pace.Pace()
        self._dirty = asyncio.Event()
        self._news = asyncio.Event()
        if lock is not None:
            lock.gained = self._dirty.set

    def want(self, wanted: NodeState) -> None:
        """Publish this from now on."""
        self._wanted = wanted
        self._dirty.set()
        self._news.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch())
            group.create_task(self._work())
            if self._lock is not None:
                group.create_task(self._lock.run())

    async def publish(self) -> None:
        """Bring the API server to what is wanted, once; no write if nothing differs."""
        wanted = self._wanted
        if wanted is None:
            return
        began, writes = time.monotonic(), self._writes
        asked = self._ask
        for _ in range(TRIES):
            try:
                while await self._publish_once(wanted):
                    log.warning("the API server dropped fields of slices; publishing without them", form=str(self.form))
                break
            except errors.ApiError as error:
                if error.status in INVALID and not asked:
                    asked = self._ask = True  # it may be another server than the one that was asked
                elif error.conflict or error.exists or error.missing:
                    self.stats.conflicts += 1
                else:
                    raise
        else:
            raise TimeoutError(f"slices of node {self.node_name}: changed by another client {TRIES} times in a row")
        if self._writes > writes and wanted is self._published:
            self._pace.rewrote(time.monotonic())
        self._published = wanted
        self.problem = self._refused.problem if self._refused else ""
        self.stats.seconds = time.monotonic() - began

    async def _publish_once(self, wanted: NodeState) -> bool:
        """Write what differs; return whether fields were dropped, so that another layout is needed."""
        if wanted.withdrawn:
            await self._withdraw()
            return False
        if self._ask or self.form is None:
            self.form = await server.ask(self.api, self.driver, self.node_name, self.lists)
            self._ask = False
        form = self.form
        existing, _ = await self.api.list(server.PATH, fieldSelector=self._selector)
        taints = with_ownership(wanted) if self.owned and form.taints else wanted.taints
        items = node_slices.encode_node_as_slices(wanted.machine, 1, form, self.driver, taints, wanted.own_taints)
        if self._refused and (self._refused.items, self._refused.versions) == (items, _versions(existing)):
            return False
        self._refused = None
        todo = plan.plan(items, existing, None, self._floor)
        if todo.creates:
            todo = plan.plan(items, existing, await server.owner(self.api, self.node_name), self._floor)
        self._floor = max(
            [self._floor, *(i["spec"]["pool"]["generation"] for i in (*existing, *todo.creates, *todo.updates))]
        )
        lost, place = await self._write(todo)
        self.form = server.without(form, lost)
        if self.form == form and lost:
            problem = f"slices of node {self.node_name}: the API server changes {place}, which belongs to no known gate"
            log.error("slices are not kept as they are sent; they are not sent again", problem=problem)
            existing, _ = await self.api.list(server.PATH, fieldSelector=self._selector)
            self._refused = Refused(items, _versions(existing), problem)
        return self.form != form

    async def _withdraw(self) -> None:
        self._refused = None
        existing, _ = await self.api.list(server.PATH, fieldSelector=self._selector)
        for item in existing:
            self._floor = max(self._floor, item["spec"]["pool"]["generation"])
            await self._delete(item)

    async def _write(self, todo: plan.Plan) -> tuple[set[str], str]:
        """Return the features that were dropped, and the place of the last difference that belongs to none."""
        lost, place = set[str](), ""
        for item, call in (*((i, self._create) for i in todo.creates), *((i, self._update) for i in todo.updates)):
            kept = await call(item)
            dropped = server.dropped(item, kept)
            lost |= dropped
            if "unknown" in dropped:
                place = f"{fields.slice_name(item)}: {plan.difference(item, kept)}"
        for item in todo.deletes:
            await self._delete(item)
        return lost, place

    async def _create(self, item: dict[str, Any]) -> dict[str, Any]:
        kept: dict[str, Any] = await self.api.create(server.PATH, item)
        self.stats.creates += 1
        return kept

    async def _update(self, item: dict[str, Any]) -> dict[str, Any]:
        kept: dict[str, Any] = await self.api.replace(_path(item), item)
        self.stats.updates += 1
        return kept

    async def _delete(self, item: Mapping[str, Any]) -> None:
        metadata = item["metadata"]
        await errors.ignore_not_found(self.api.delete(_path(item), metadata["uid"], metadata["resourceVersion"]))
        self.stats.deletes += 1

    @property
    def _writes(self) -> int:
        return self.stats.creates + self.stats.updates + self.stats.deletes

    @property
    def _selector(self) -> str:
        return f"spec.driver={self.driver},spec.nodeName={self.node_name}"

    async def _watch(self) -> None:
        """Any news about our slices lets them be compared again; our own writes then cost one list and no write."""
        async for event in watch.follow(self.api, server.PATH, fieldSelector=self._selector):
            if isinstance(event, watch.Interrupted):
                log.warning("watch of slices interrupted", cause=event.cause)
                self._ask = True  # the server may come back as another version, or with other gates
            else:
                self._dirty.set()

    async def _work(self) -> None:
        failures = 0
        while True:
            await self._dirty.wait()
            await asyncio.sleep(SETTLE_S)
            if self._lock is not None:
                async with self._lock.taken():
                    failures = await self._try(failures)
            else:
                failures = await self._try(failures)
            wait_s = self._pace.wait_s(time.monotonic())
            if failures:
                wait_s = PAUSES.pause_s(failures)
            elif wait_s:
                self.problem = f"slices of node {self.node_name}: another client changes them again and again"
                log.error("slices are written again more slowly", problem=self.problem, wait_s=round(wait_s, 1))
            if wait_s:
                await self._pause(wait_s)
                self._dirty.set()

    async def _try(self, failures: int) -> int:
        """Publish; return how many tries have failed in a row, 0 if another one would not help."""
        self._dirty.clear()
        self._news.clear()
        try:
            await self.publish()
            return 0
        except fields.SliceError as error:
            self._failed(error)
            return 0
        except (errors.ApiError, server.ServerError, TimeoutError, aiohttp.ClientError) as error:
            self._failed(error)
            if isinstance(error, errors.ApiError) and error.status in INVALID:
                return INVALID_FAILURES
            return failures + 1

    def _failed(self, error: Exception) -> None:
        self.problem = f"{type(error).__name__}: {error}"
        log.error("slices not published", node=self.node_name, problem=self.problem)

    async def _pause(self, wait_s: float) -> None:
        """Wait, but not when something else is wanted meanwhile."""
        await wait_for_event(self._news, wait_s)


def with_ownership(wanted: NodeState) -> Mapping[str, Sequence[Mapping[str, str]]]:
    """Return the taints with the mark of Muster's own devices on each; partitions have those of their GPU."""
    machine = wanted.machine
    device_names = [gpu.name for gpu in machine.gpus] + [nic.device_name for nic in machine.nics]
    device_names += [other.device_name for other in machine.accelerators]
    return {**wanted.taints, **{name: [OWNED, *wanted.taints.get(name, ())] for name in device_names}}


def _path(item: Mapping[str, Any]) -> str:
    return f"{server.PATH}/{fields.slice_name(item)}"


def _versions(items: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    return {fields.slice_name(item): str(item["metadata"]["resourceVersion"]) for item in items}
