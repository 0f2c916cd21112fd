"""Lists the queue: waiting gangs by position, then those outside the queue, the running and the finished ones.

A listing pauses every few milliseconds, so that the control loop goes on. Gangs may therefore start while it is made.
"""

import asyncio
import functools
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.controller.lifecycle.tracked_gangs import State, TrackedGang
from scheduler.controller.messages import workload_names
from scheduler.core.gang import effects
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import queue_controls
from scheduler.endpoints.explain import answer_types, explain_gangs, history
from scheduler.endpoints.explain.queue import grounds, podless_gangs
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import gang_families, identities, observed_gangs, well_known

SLICE_S = 0.005
"""How long gangs are read between two turns of the event loop."""

SWEEP = 10
"""From this number on, equal workloads whose names differ only in a counter or a generated suffix share a row."""

STARTED = (State.RUNNING.value, State.WRITING.value)


class Row(answer_types.Value, frozen=True):
    """A gang, or the first of `count` equal gangs of one workload or sweep.

    `kind` and `name` are those of the object that the user created, and `gang` is the name of the gang. `position` and
    `lastPosition` count the gangs of all namespaces from 1, and are null outside the queue. `gpus` is per gang, and
    null if unknown. `since` is when the wait or the run began. `ends` is the real or expected end, or "". `reason` is a
    code, and `why` the message. `ownPriority` is null unless an administrator has overridden it with `priority`.
    `totalGpus` and `totalNodes` are what all gangs of a running row hold together, and 0 in other rows.
    """

    namespace: str
    kind: str
    name: str
    gang: str
    tenant: str
    priority: int
    gpus: float | None
    state: str
    reason: str
    why: str
    since: str
    count: int = 1
    position: int | None = None
    last_position: int | None = None
    run_time: answer_types.RunTime | None = None
    starts: answer_types.ExpectedStart | None = None
    ends: str = ""
    nodes: int = 0
    own_priority: int | None = None
    total_gpus: float = 0
    total_nodes: int = 0


class Queue(answer_types.Value, frozen=True):
    """The queue. `queued` counts the gangs with a position in all namespaces, and `omitted` the rows beyond the limit.

    `waiting` is ordered by position, `running` by start, and `finished` has the latest first. A standby lists nothing.
    """

    by: answer_types.Replica
    queued: int
    omitted: int
    waiting: list[Row]
    running: list[Row]
    finished: list[Row]


class _Item(NamedTuple):
    """What sorting and grouping need of a gang. Its `row` is only made if it is shown."""

    order: tuple[float, str]
    owner: tuple[str, str]
    alike: Hashable
    position: int | None
    row: Callable[[], Row]


@dataclass(frozen=True, slots=True)
class Listing:
    """One request for the queue. `most` limits the rows of each list, and `finished_s` is how far to look back.

    With `grouped`, the equal gangs of a workload share a row, and with `sweeps` also those of similar workloads.
    """

    explainer: explain_gangs.Explain
    predictions: podless_gangs.Predictions
    namespace: str
    most: int
    running: bool
    finished_s: float
    grouped: bool
    sweeps: bool

    async def answer(self, positions: Mapping[str, int]) -> Queue:
        """List the gangs that the caller may see, given the positions of all."""
        if not self.explainer.loop.leads:
            return Queue(by=self.explainer.by(), queued=0, omitted=0, waiting=[], running=[], finished=[])
        waiting, running = await self._current(positions)
        finished = await self._finished({*waiting, *running}) if self.finished_s else []
        sections = list(waiting.values()), list(running.values()) if self.running else [], finished
        groups = [await self._groups(each) for each in sections]
        rows = [[self._row(group) async for group in _paced(each[: self.most])] for each in groups]
        omitted = sum(map(len, groups)) - sum(map(len, rows))
        return Queue(self.explainer.by(), len(positions), omitted, *rows)

    def _shows(self, namespace: str) -> bool:
        return self.namespace in ("", namespace) and namespace in self.explainer.readable

    async def _current(self, positions: Mapping[str, int]) -> tuple[dict[str, _Item], dict[str, _Item]]:
        """Return the gangs that have not started, and those that have, by their keys."""
        machine, podless = self.explainer.loop.machine, await self._podless()
        waiting, running = dict[str, _Item](), dict[str, _Item]()
        async for gang in _paced(self.explainer.seen()):
            if not self._shows(gang.workload.identity.namespace):
                continue
            if gang.key in podless and podless[gang.key].state == podless_gangs.SUSPENDED:
                continue  # Its last pods are terminating.
            state = self._state(gang)
            row = functools.partial(self._tracked_row, gang, state)
            if state in STARTED:
                started = machine.placed_gangs[gang.key].started_at if gang.key in machine.placed_gangs else 0.0
                running[gang.key] = _item(gang.workload, state, started, row)
            else:
                entry = machine.queue.find_deciding_entry(gang.key)
                position = positions.get(entry.gang.name) if entry else None
                waiting[gang.key] = _item(gang.workload, state, position or len(positions) + 1, row, position)
        async for key in _paced(podless.keys() - waiting.keys() - running.keys()):
            each = podless[key]
            row = functools.partial(self._podless_row, each)
            waiting[key] = _item(each.workload, each.state, len(positions) + 2, row)
        return waiting, running

    def _state(self, gang: TrackedGang) -> str:
        state = self.explainer.state(gang)
        if state == explain_gangs.INCOMPLETE and any(well_known.KUEUE_ADMISSION_GATE in pod.gates for pod in gang.pods):
            return podless_gangs.IN_KUEUE
        return gang.withheld.reason if gang.withheld and state == State.WAITING.value else state

    async def _podless(self) -> dict[str, podless_gangs.Podless]:
        cache, found = self.explainer.loop.cache, list[podless_gangs.Podless]()
        candidates = _paced(podless_gangs.owners(cache, self.namespace))
        owners = [each async for each in candidates if any(podless_gangs.suspended(cache, each))]
        workloads = [each for each in cache.store[kueue.WORKLOADS].values() if self.namespace in ("", each.namespace)]
        await self.explainer.readable.learn({each[1] for each in owners} | {each.namespace for each in workloads})
        async for workload in _paced(each for each in workloads if self._shows(each.namespace)):
            found += podless_gangs.of_workload(cache, workload)
        async for owner in _paced(each for each in owners if self._shows(each[1])):
            found += podless_gangs.of_owner(cache, owner, self.predictions)
        return {each.workload.identity.key: each for each in found}

    async def _finished(self, current: set[str]) -> list[_Item]:
        past, items = self.explainer.past, []
        earliest = self.explainer.clock().timestamp() - self.finished_s
        async for identity in _paced(past.ended_identities()):
            if identity.key in current or not self._shows(identity.namespace) or not past.has_ended(identity.key):
                continue
            entries, workload = past.of(identity.key), past.ended_gang(identity.key)
            if (ended := entries[-1].at.timestamp()) < earliest:
                break
            row = functools.partial(self._finished_row, workload, entries)
            items.append(_item(workload, _outcome(entries), -ended, row))
        return items

    async def _groups(self, items: list[_Item]) -> list[list[_Item]]:
        """Sort gangs, and group the equal ones of a workload or sweep at the place of the first."""
        items.sort(key=lambda each: each.order)
        if not self.grouped:
            return [[each] for each in items]
        owners = Counter(alike for alike, _ in {(each.alike, each.owner) for each in items})
        groups: dict[Hashable, list[_Item]] = {}
        async for each in _paced(items):
            is_sweep = self.sweeps and owners[each.alike] >= SWEEP
            groups.setdefault((each.alike, is_sweep or each.owner), []).append(each)
        return list(groups.values())

    def _row(self, group: Sequence[_Item]) -> Row:
        first, last = group[0], group[-1]
        row = msgspec.structs.replace(
            first.row(), count=len(group), position=first.position, last_position=last.position
        )
        all_placed = self.explainer.loop.machine.placed_gangs
        placed_gangs = [
            all_placed[each.order[1]] for each in group if row.state in STARTED and each.order[1] in all_placed
        ]
        return msgspec.structs.replace(
            row,
            total_gpus=sum(quotas.requested_gpu_milli(each.gang_with_allocated_pods_only()) for each in placed_gangs)
            / quotas.WHOLE,
            total_nodes=len({node for each in placed_gangs for node in each.placement.nodes}),
        )

    def _basic_row(self, workload: observed_gangs.ObservedGang, state: str, why: str, since: str) -> Row:
        identity, gang, (kind, name) = workload.identity, workload.gang, owner(workload)
        return Row(
            namespace=identity.namespace,
            kind=kind,
            name=name,
            gang=identity.name,
            tenant=gang.tenant if gang else self.explainer.loop.cache.tenant(identity.namespace),
            priority=gang.priority if gang else 0,
            own_priority=gang.own_priority if gang else None,
            gpus=quotas.requested_gpu_milli(gang) / quotas.WHOLE if gang else None,
            state=state,
            reason=state,
            why=why,
            since=since,
        )

    def _tracked_row(self, gang: TrackedGang, state: str) -> Row:
        loop, line = self.explainer.loop, self.explainer.summarize_gang(gang)
        since = line.since or min((pod.created for pod in gang.pods), default="")
        row = msgspec.structs.replace(
            self._basic_row(gang.workload, state, line.why, since),
            reason=_reason(gang, state),
            run_time=self.explainer.run_time(gang),
            starts=line.starts,
            nodes=line.nodes,
        )
        if state not in STARTED or gang.key not in loop.machine.placed_gangs:
            return row
        placed, ends = loop.machine.placed_gangs[gang.key], ""
        if row.run_time and row.run_time.seconds is not None:
            ends = timestamp(
                self.explainer.clock().timestamp() + row.run_time.seconds - placed.elapsed_run_time_s(loop.clock())
            )
        return msgspec.structs.replace(
            row, ends=ends, gpus=quotas.requested_gpu_milli(placed.gang_with_allocated_pods_only()) / quotas.WHOLE
        )

    def _podless_row(self, podless: podless_gangs.Podless) -> Row:
        row, gang = self._basic_row(podless.workload, podless.state, podless.why, podless.since), podless.workload.gang
        return msgspec.structs.replace(row, run_time=gang and grounds.run_time(self.explainer.loop.machine, gang))

    def _finished_row(self, workload: observed_gangs.ObservedGang, entries: Sequence[history.Entry]) -> Row:
        while entries[-1].what == effects.Wait.__name__ and history.ends_with_eviction(entries):
            entries = entries[:-1]
        started = ""
        for each in entries[:-1]:
            if each.what == effects.Start.__name__:
                started = timestamp(each.at.timestamp())
            elif each.what in (effects.Evict.__name__, explain_gangs.ENDED):
                started = ""
        row = self._basic_row(workload, explain_gangs.ENDED, entries[-1].text(self.explainer.caller), started)
        return msgspec.structs.replace(row, reason=_outcome(entries), ends=timestamp(entries[-1].at.timestamp()))


def _reason(gang: TrackedGang, state: str) -> str:
    """Return the reason of the gang's status, or its state while it has none."""
    if state in (podless_gangs.IN_KUEUE, queue_controls.HELD, queue_controls.STOPPED) or not gang.status.message:
        return state
    refused = gang.status.about.reason
    return gang.status.reason or (refused.value if refused else state)


def _outcome(entries: Sequence[history.Entry]) -> str:
    return "Evicted" if history.ends_with_eviction(entries) else explain_gangs.ENDED


def owner(workload: observed_gangs.ObservedGang) -> tuple[str, str]:
    """Return the kind and name of the object that stands for a gang. Of a group of plain pods, that is Muster's own."""
    if parent := workload_names.parent(workload):
        return parent.kind, parent.name
    identity, above = workload.identity, workload.owner
    if identity.kind == identities.STANDALONE:
        return identity.kind, identity.owner
    return ("GangPlacement", identity.name) if above.kind in ("", "Pod") else (above.kind, above.name)


def _item(
    workload: observed_gangs.ObservedGang, state: str, order: float, row: Callable[[], Row], position: int | None = None
) -> _Item:
    gang, created = workload.gang, owner(workload)
    request = gang and (gang.tenant, gang.priority, gang.own_priority, quotas.gang_cost_milli(gang), gang.expected_s)
    alike = workload.identity.namespace, gang_families.of_name(*created), state, position is None, request
    return _Item((order, workload.identity.key), created, alike, position, row)


async def _paced[T](items: Iterable[T]) -> AsyncIterator[T]:
    resumed = time.perf_counter()
    for item in items:
        yield item
        if time.perf_counter() - resumed >= SLICE_S:
            await asyncio.sleep(0)
            resumed = time.perf_counter()
