"""Writes the GangPlacements of one leader: their plans, and the status that users read."""

import contextlib
import math
from collections.abc import AsyncIterator, Callable, Container, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import orjson

from scheduler.common import faultpoint
from scheduler.common.apiserver import errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.lifecycle import gang_histories
from scheduler.controller.writer import fenced_client, gang_placement, start_bursts, status_reasons, write_order
from scheduler.core.gang.parts import sweeps
from scheduler.core.model import names
from scheduler.inputs.workloads import observed_gangs, plans

SIZE = 1_400_000
"""The maximum size of a GangPlacement without its status, in bytes. etcd accepts 1.5 MiB in one request."""

STATE, FORECAST = ("state",), ("forecast",)
"""The parts of a GangPlacement that writes replace: its spec with phase and message, and `status.starts`."""


class Shown(NamedTuple):
    """The UID of a GangPlacement, and the pod counts in its status."""

    uid: str
    counts: gang_placement.PodCounts | None


@dataclass(slots=True, eq=False)
class PlacementWriter:
    """Creates, updates and deletes GangPlacements for the leader.

    Attributes
    ----------
    queued_s : callable
        Returns when a gang was queued, given its key.
    lasts_s : callable
        Returns the expected run time that determines a gang's deadline.
    held_at : callable
        Returns when a gang was held, or infinity.
    evictions : callable
        Returns how often Muster has evicted a gang.
    deadline_percent : callable
        Returns how sweeps have changed a gang's deadline.
    lost_nodes : callable
        Returns the nodes from whose loss a gang is recovering.
    counts : callable
        Returns a gang's pod counts, or None to count the pods of its plan.
    shown : dict of gang key to Shown
        The state of each object when its status was last written or listed.
    inherited : dict of gang key to Queued
        The queue positions that were stored when this leader began.
    forecast : set of gang key
        The gangs that had an estimated start time when this leader began.
    stopped : StoppedJobs
        The same object as the life cycle's `Context.stopped`.
    behind : set of gang key
        Gangs whose pods were ungated, but whose status could not be set to Running.
    _waiting : dict of gang key to bytes
        The last seen version of each GangPlacement without a plan. The next write uses that resourceVersion without a
        read, and reads only after a conflict.
    """

    api: fenced_client.FencedClient
    trace: Callable[[observed_gangs.ObservedGang], str] = lambda _: ""
    _order: write_order.WriteOrder = field(default_factory=write_order.WriteOrder)
    queued_s: Callable[[str], float] = field(default=lambda _: math.inf, kw_only=True)
    lasts_s: Callable[[str], float | None] = field(default=lambda _: None, kw_only=True)
    counts: Callable[[str], gang_placement.PodCounts | None] = field(default=lambda _: None, kw_only=True)
    held_at: Callable[[str], float] = field(default=lambda _: math.inf, init=False)
    _holds: dict[str, float] = field(default_factory=dict, init=False)
    evictions: Callable[[str], int] = field(default=lambda _: 0, init=False)
    _evictions: dict[str, int] = field(default_factory=dict, init=False)
    deadline_percent: Callable[[str], int] = field(default=lambda _: sweeps.USUAL_PERCENT, init=False)
    _percents: dict[str, int] = field(default_factory=dict, init=False)
    lost_nodes: Callable[[str], tuple[str, ...]] = field(default=lambda _: (), init=False)
    _losses: dict[str, tuple[str, list[str], list[str]]] = field(default_factory=dict, init=False)
    shown: dict[str, Shown] = field(default_factory=dict, init=False)
    inherited: dict[str, gang_placement.Queued] = field(default_factory=dict, init=False)
    _owned: list[gang_histories.Recorded] = field(default_factory=list, init=False)
    forecast: set[str] = field(default_factory=set, init=False)
    stopped: gang_histories.StoppedJobs = field(default_factory=gang_histories.StoppedJobs, init=False)
    behind: set[str] = field(default_factory=set, init=False)
    _statuses: dict[str, bytes] = field(default_factory=dict, init=False)
    _waiting: dict[str, bytes] = field(default_factory=dict, init=False)

    @property
    def burst(self) -> start_bursts.StartBurst:
        """Return the starts for which statuses wait."""
        return self._order.burst

    def inherit(self, listed: list[JsonDict]) -> None:
        """Load queue positions, stopped jobs, start estimates and pod counts from the listed GangPlacements."""
        self.inherited = gang_placement.read_queued(listed)
        self._holds = gang_placement.read_holds(listed)
        evicted = (item for item in listed if item["spec"].get("wasEvicted"))
        self._evictions = {_identity(item).key: item["spec"].get("evictions", 1) for item in evicted}
        self._percents = gang_placement.read_deadline_percents(listed)
        self._losses = gang_placement.read_lost_nodes(listed)
        self._owned = list(gang_placement.read_owned(listed))
        self.stopped.restore(gang_placement.read_stops(listed))
        self.forecast = {_identity(item).key for item in listed if (item.get("status") or {}).get("starts")}
        self.note_counts(listed)

    def take_owned(self) -> list[gang_histories.Recorded]:
        """Return `gang_placement.read_owned` as of when this leader began, once."""
        owned, self._owned = self._owned, []
        return owned

    def follow_holds(self, held_at: Callable[[str], float]) -> dict[str, float]:
        """Store `held_at` of each gang from now on, and return what was stored when this leader began."""
        holds, self._holds, self.held_at = self._holds, {}, held_at
        return holds

    def follow_evictions(self, evictions: Callable[[str], int]) -> dict[str, int]:
        """Store the `evictions` of each gang from now on, and return what was stored when this leader began."""
        stored, self._evictions, self.evictions = self._evictions, {}, evictions
        return stored

    def follow_deadline_percents(self, deadline_percent: Callable[[str], int]) -> dict[str, int]:
        """Store `deadline_percent` of each gang from now on, and return what was stored when this leader began."""
        percents, self._percents, self.deadline_percent = self._percents, {}, deadline_percent
        return percents

    def follow_lost_nodes(
        self, lost_nodes: Callable[[str], tuple[str, ...]]
    ) -> dict[str, tuple[str, list[str], list[str]]]:
        """Store `lost_nodes` of each gang from now on, and return `read_lost_nodes` as of when this leader began."""
        losses, self._losses, self.lost_nodes = self._losses, {}, lost_nodes
        return losses

    def mark_behind(self, key: str) -> None:
        """Remember that a gang's pods were ungated, but that its status could not be set to Running."""
        self.behind.add(key)

    def clear_behind(self, key: str) -> None:
        """Forget that a gang's status could not be set to Running, because it is being written again."""
        self.behind.discard(key)

    def note_statuses(self, listed: Iterable[JsonDict]) -> None:
        """Store fingerprints of a previous leader's GangPlacements without a plan, to avoid rewriting them unchanged."""
        for item in listed:
            key = f"{item['metadata']['namespace']}/{item['metadata']['name']}"
            self._statuses[key] = gang_placement.fingerprint(item, item.get("status") or {})

    def note_counts(self, listed: Iterable[JsonDict]) -> None:
        """Remember the pod counts that an earlier leader has written."""
        for item in listed:
            metadata = item["metadata"]
            key = f"{metadata['namespace']}/{metadata['name']}"
            self.shown[key] = Shown(metadata["uid"], gang_placement.read_counts(item))

    def is_inherited(self, gang: observed_gangs.ObservedGang, reason: str, text: str) -> bool:
        """Return whether a previous leader already wrote exactly this status for a waiting gang. It is True at most once."""
        written = self._statuses.pop(gang.identity.key, None)
        if written is None:
            return False
        body = self._body(gang, None)
        status = gang_placement.status(body, gang_placement.Phase.WAITING, reason, text)
        return written == gang_placement.fingerprint(body, status)

    def forget_status(self, key: str) -> None:
        """Discard the fingerprint of the previous leader's status, because this leader is about to overwrite it."""
        self._statuses.pop(key, None)

    def forget_other_gangs(self, gangs: Container[str]) -> None:
        """Drop what is cached about the GangPlacements of all gangs that are not in `gangs`."""
        self._waiting = {key: record for key, record in self._waiting.items() if key in gangs}
        self._statuses = {key: status for key, status in self._statuses.items() if key in gangs}
        self.shown = {key: shown for key, shown in self.shown.items() if key in gangs}
        self.inherited = {key: queued for key, queued in self.inherited.items() if key in gangs}
        self.forecast = {key for key in self.forecast if key in gangs}
        self.behind = {key for key in self.behind if key in gangs}

    async def write(self, gang: observed_gangs.ObservedGang, new: plans.Plan) -> JsonDict:
        """Store a plan in the gang's GangPlacement and return the object. Raise `fenced_client.Refused` if it is too large."""
        body = self._body(gang, new)
        _check_size(body, len(new.pods))
        async with self._turn(gang.identity, parts=STATE + FORECAST):
            item = await self._put(body, self._take_waiting(gang.identity))
        faultpoint.reach("record-written")
        return item

    async def write_unplanned(
        self,
        gang: observed_gangs.ObservedGang,
        phase: gang_placement.Phase,
        reason: str,
        text: str,
        offered: JsonDict | None = None,
    ) -> None:
        """Create or update the GangPlacement and status of a gang without a plan. `offered` becomes `status.offer`."""
        urgent = phase is gang_placement.Phase.ALLOCATING
        deferrable = not urgent and self.burst.starts > 0 and self._has_spec(gang)
        async with self._turn(gang.identity, urgent, deferrable, STATE) as superseded:
            if superseded:
                return
            body, item = self._body(gang, None), self._take_waiting(gang.identity)
            if item is not None and _with_body(item, body) == item:
                with contextlib.suppress(errors.Conflict, errors.NotFound):
                    written = await self._patch_status(item, gang_placement.status(item, phase, reason, text, offered))
                    self._keep_waiting(gang.identity, written)
                    return
            item = await self._put(body, item)
            faultpoint.reach("state-recorded")
            self._keep_waiting(gang.identity, await self._update_status(item, phase, reason, text, offered))

    def _has_spec(self, gang: observed_gangs.ObservedGang) -> bool:
        """Return whether a waiting gang's GangPlacement has all that the next leader would need of it."""
        known = self._waiting.get(gang.identity.key)
        return known is not None and _with_body(item := orjson.loads(known), self._body(gang, None)) == item

    async def write_running(self, item: JsonDict) -> None:
        """Set the phase to Running after a burst of starts. If this leader dies before, the next one's recovery does."""
        async with self._turn(_identity(item), urgent=False, deferrable=True):
            await self._update_status(item, gang_placement.Phase.RUNNING, "", "")

    async def finish(self, gang: observed_gangs.ObservedGang) -> None:
        """Delete an ended gang's GangPlacement, with preconditions so that a delayed request can't delete a newer plan."""
        self.behind.discard(gang.identity.key)
        async with self._turn(gang.identity, parts=STATE + FORECAST):
            self.shown.pop(gang.identity.key, None)
            for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
                record = self._take_waiting(gang.identity) or await self.read(gang.identity)
                if record is None:
                    return
                metadata = record["metadata"]
                try:
                    await self.api.delete(_path(gang.identity), metadata["uid"], metadata["resourceVersion"])
                except errors.NotFound:
                    return
                except errors.Conflict:
                    continue
                faultpoint.reach("record-deleted")
                return
        raise fenced_client.Contended(
            f"{names.KIND} {gang.identity.key} was modified concurrently on every attempt to delete it"
        )

    async def read(self, identity: observed_gangs.Identity) -> JsonDict | None:
        """Return a gang's GangPlacement, or None. Raise `Fenced` if it has the plan of a later leader."""
        try:
            record: JsonDict = await self.api.get(_path(identity))
        except errors.NotFound:
            return None
        term = gang_placement.term(record)
        if not await self.api.is_term_from_restored_backup(term):
            self.api.raise_if_later_term(term)
        return record

    async def remark(
        self, identity: observed_gangs.Identity, phase: gang_placement.Phase, reason: str, text: str
    ) -> bool:
        """Update only the status of a gang's GangPlacement, and return whether the object exists."""
        async with self._turn(identity):
            record = await self.read(identity)
            if record is not None:
                await self._update_status(record, phase, reason, text)
        return record is not None

    async def expect(self, identity: observed_gangs.Identity, times: JsonDict | None) -> None:
        """Write a gang's estimated start to `status.starts`, unless it has a plan by now. None clears the field."""
        async with self._order.turn(identity.key, urgent=False, deferrable=True, parts=FORECAST) as superseded:
            if superseded:
                return
            if record := self._take_waiting(identity):
                with contextlib.suppress(errors.Conflict, errors.NotFound):
                    self._keep_waiting(identity, await self._patch_status(record, {"starts": times}))
                    return
            record = await self.read(identity)
            if record is not None and not record["spec"].get("plan"):
                self._keep_waiting(identity, await self._patch_status(record, {"starts": times}))

    async def update_counts(self, identity: observed_gangs.Identity) -> None:
        """Update the pod counts in a GangPlacement's status if they are outdated."""
        async with self._order.turn(identity.key, urgent=False, deferrable=True):
            if (shown := self.shown.get(identity.key)) and shown.counts == self.counts(identity.key):
                return  # a status was written meanwhile
            record, counts = await self.read(identity), self.counts(identity.key)
            if record is None or counts is None:
                return
            if counts != gang_placement.read_counts(record):
                self._waiting.pop(identity.key, None)
                try:
                    await self._patch_status(record, {})
                except errors.Conflict as error:
                    raise fenced_client.Contended(f"{names.KIND} {identity.key} has changed") from error
            self.shown[identity.key] = Shown(record["metadata"]["uid"], counts)

    async def clear(self, identity: observed_gangs.Identity, why: str) -> None:
        """Remove the plan from a GangPlacement, and set its status to RolledBack with the message `why`."""
        async with self._turn(identity):
            for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
                record = await self.read(identity)
                if record is None:
                    return
                record["spec"].pop("plan", None)
                try:
                    record = await self.api.replace(_path(identity), record)
                except errors.Conflict, errors.NotFound:
                    continue
                faultpoint.reach("record-cleared")
                await self.update_status(record, gang_placement.Phase.WAITING, status_reasons.ROLLED_BACK, why)
                return
        raise fenced_client.Contended(f"{names.KIND} {identity.key} was modified concurrently on every attempt")

    async def update_status(
        self, item: JsonDict, phase: gang_placement.Phase, reason: str, text: str, offered: JsonDict | None = None
    ) -> JsonDict:
        """Write the status of the GangPlacement `item` unless its spec has changed since, and return the object.

        Persistent conflicts are not an error, because a plan can proceed without its status.
        """
        try:
            return await self._update_status(item, phase, reason, text, offered)
        except fenced_client.Contended:
            return item

    async def _update_status(
        self, item: JsonDict, phase: gang_placement.Phase, reason: str, text: str, offered: JsonDict | None = None
    ) -> JsonDict:
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            try:
                return await self._patch_status(item, gang_placement.status(item, phase, reason, text, offered))
            except errors.NotFound:
                return item
            except errors.Conflict:
                record = await self.read(_identity(item))
                if record is None or record["spec"] != item["spec"]:
                    return item
                item = record
        raise fenced_client.Contended(
            f"the status of {names.KIND} {_identity(item).key} was modified concurrently on every attempt"
        )

    async def _patch_status(self, item: JsonDict, status: JsonDict) -> JsonDict:
        """Patch a GangPlacement's status and current pod counts, conditional on the resourceVersion of `item`."""
        key = _identity(item).key
        if (counts := self.counts(key)) is not None:
            status = status | counts.fields()
        change = {"metadata": {"resourceVersion": item["metadata"]["resourceVersion"]}, "status": status}
        written: JsonDict = await self.api.patch(f"{_path(_identity(item))}/status", change)
        self.shown[key] = Shown(item["metadata"]["uid"], gang_placement.read_counts(change))
        faultpoint.reach("status-written")
        return written

    def _keep_waiting(self, identity: observed_gangs.Identity, item: JsonDict) -> None:
        item["metadata"].pop("managedFields", None)  # half of the object's size, and the server keeps its own
        self._waiting[identity.key] = orjson.dumps(item)

    def _take_waiting(self, identity: observed_gangs.Identity) -> JsonDict | None:
        """Pop the cached GangPlacement of a waiting gang. It is removed because the next write's outcome may be unknown."""
        known = self._waiting.pop(identity.key, None)
        return orjson.loads(known) if known else None

    def _body(self, gang: observed_gangs.ObservedGang, planned: plans.Plan | None) -> JsonDict:
        key = gang.identity.key
        body = gang_placement.body(
            gang, planned, self.api.term, self.trace(gang), self.queued_s(key), self.lasts_s(key)
        )
        if (percent := self.deadline_percent(key)) != sweeps.USUAL_PERCENT:
            body["spec"]["deadlinePercent"] = percent
        if (held_at := self.held_at(key)) < math.inf:
            body["spec"]["heldAt"] = timestamps.timestamp(held_at)
        if lost := self.lost_nodes(key):
            body["spec"]["lostNodes"] = list(lost)
        if count := self.evictions(key):
            body["spec"] |= {"wasEvicted": True, "evictions": count}
        if stop := self.stopped.get(key, gang.owner.uid):
            body["spec"][gang_placement.STOPPED] = stop.reason
            if stop.limit_s < math.inf:
                body["spec"][gang_placement.EXCEEDED] = stop.limit_s
        return body

    async def _put(self, body: JsonDict, known: JsonDict | None) -> JsonDict:
        """Create or replace a GangPlacement. The first attempt skips the read, and uses the cached version if one is given."""
        identity = _identity(body)
        for turn in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            record = await self.read(identity) if turn else known
            if record is None:
                with contextlib.suppress(errors.AlreadyExists, errors.Conflict):
                    return dict(
                        await self.api.create(paths.of(names.API_VERSION, names.PLURAL, identity.namespace), body)
                    )
                continue
            with contextlib.suppress(errors.Conflict, errors.NotFound):
                return dict(await self.api.replace(_path(identity), _with_body(record, body)))
        raise fenced_client.Contended(f"{names.KIND} {identity.key} was modified concurrently on every attempt")

    @contextlib.asynccontextmanager
    async def _turn(
        self,
        identity: observed_gangs.Identity,
        urgent: bool = True,
        deferrable: bool = False,
        parts: tuple[str, ...] = (),
    ) -> AsyncIterator[bool]:
        """Hold the write lock of a GangPlacement, so that a status update can't overwrite a concurrently written plan."""
        self.forget_status(identity.key)
        async with self._order.turn(identity.key, urgent, deferrable, parts) as superseded:
            yield superseded


def _with_body(record: JsonDict, body: JsonDict) -> JsonDict:
    """Return `record` with the spec and metadata of `body`, preserving metadata that others have added."""
    metadata = record["metadata"] | body["metadata"]
    if notes := body["metadata"].get("annotations"):
        metadata["annotations"] = (record["metadata"].get("annotations") or {}) | notes
    return record | {"metadata": metadata, "spec": body["spec"]}


def _identity(item: JsonDict) -> observed_gangs.Identity:
    return observed_gangs.Identity(item["metadata"]["namespace"], item["metadata"]["name"], "")


def _path(identity: observed_gangs.Identity) -> str:
    return paths.of(names.API_VERSION, names.PLURAL, identity.namespace, identity.name)


def _check_size(body: JsonDict, pods: int) -> None:
    size = len(orjson.dumps(body))
    if size > SIZE:
        raise fenced_client.Refused(
            f"the record of a plan for {pods} pods has {size} bytes, but an API object may have at most {SIZE}: "
            "split the workload into several smaller gangs"
        )
