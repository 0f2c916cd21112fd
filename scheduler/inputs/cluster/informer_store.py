"""The informer store: a cache of API objects, maintained by watches and reduced to the fields that Muster needs."""

import asyncio
import contextlib
import functools
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, NamedTuple

import structlog

from scheduler.common import object_json
from scheduler.common.apiserver import bursts, client, errors, served_versions, watch
from scheduler.inputs.cluster import quarantines

UNSERVED_KIND_RETRY_S = 30.0
"""The retry interval for a kind that the server does not serve, even if its API versions have not changed."""

MISSING_S = 40.0
"""How long a deleted object that may be recreated stays cached. Kubernetes waits as long to delete a lost Node's pods."""

GATHER_S = 0.05
"""The batching interval for the watch events of a busy kind. Five times as long saved no more CPU time."""

FEW = client.PAGE
"""A kind with at most this many objects is resynced with a list. A watch may need two seconds to prove it is current."""

OPTIONAL_S = 10.0
"""How long a start waits for an optional kind whose list makes no progress, once the required kinds are listed."""

Key = tuple[str, str]
"""Namespace and name."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Kind:
    """Describes how to watch and decode one kind of API object.

    Attributes
    ----------
    paths : tuple of str
        The collection's path in several API versions. The first one that is served is watched.
    read : callable
        Converts an object to its cached form, and raises ValueError if it is unreadable.
    required : bool
        Every server has this kind, so a 404 is an error, and nothing starts without it. `gaps` says what waits for
        any other kind.
    keeps_last : bool
        An object that becomes unreadable keeps its last readable version, because its absence would free devices.
    is_copied : callable
        Returns whether Muster may copy free-form fields of a decoded object into what it writes. Such an object is left
        out if it is only partly readable. Any other stays cached, so that the devices that it holds stay counted.
    withholds : bool
        Whether the informer store leaves out quarantined objects. Otherwise their readers do.
    missing : callable
        Returns a placeholder for a deleted object that may be recreated, or None to drop the object at once.
    label : str
        Only objects with this label are watched. "" watches all.
    can_wait : callable
        Returns whether, during a burst, an object's event may be deferred until `InformerStore.catch_up`.
    skimmed : TypedDict, optional
        The fields that identify an object or that `can_wait` reads. The rest is decoded when the event is applied.
    is_idle : callable
        Returns whether a new, deferrable object may be ignored until it changes, or until an urgent event arrives in
        its namespace.
    twin : callable
        A fast path for `read` that returns None if it does not apply. It gets the raw event, the skimmed object and
        `read`.
    """

    name: str
    paths: tuple[str, ...]
    read: Callable[[dict[str, Any]], Any]
    required: bool = False
    _: KW_ONLY
    missing: Callable[[Any], Any] = lambda _: None
    label: str = ""
    can_wait: Callable[[dict[str, Any]], bool] = lambda _: False
    skimmed: type | None = None
    is_idle: Callable[[dict[str, Any]], bool] = lambda _: False
    twin: Callable[[bytes, dict[str, Any], Callable[[dict[str, Any]], Any]], Any] = lambda *_: None
    keeps_last: bool = False
    is_copied: Callable[[Any], bool] = lambda _: False
    withholds: bool = True


@dataclass(frozen=True, slots=True)
class Change:
    """An object was added (`before` is None), modified, or deleted (`after` is None)."""

    kind: str
    key: Key
    before: Any
    after: Any


@dataclass(frozen=True, slots=True)
class _Unreadable:
    """An object with a problem. `rest` is its cached form if only some free-form values are unreadable."""

    problem: str
    item: dict[str, Any]
    rest: Any = None


class _Forbidden(Exception):
    """The RBAC permission to list an optional kind is missing."""


class _Position(NamedTuple):
    """The last resourceVersion seen for a kind, and how many etcd restores the client had detected by then."""

    path: str
    version: str
    restores: int


@dataclass(slots=True, eq=False)
class InformerStore:
    """A cache of all watched API objects, like a set of informers.

    Parameters
    ----------
    listener : callable
        Called on the event loop for every change, and must not block. Within a kind, changes that cannot be deferred
        arrive in the server's order.
    heard : callable
        Called with the kind's name for every watch event, for metrics.
    serving : callable
        Called with the kind's name when the server starts or stops serving it.
    gaps_changed : callable
        Called when `unavailable` or `unreadable` has changed, with whether one of them has shrunk.

    Attributes
    ----------
    unreadable : dict
        The decoding error of each skipped or partly read object, by kind and key.
    left_out : dict
        The skipped objects as the server sent them. Quarantined objects are among them.
    partly_read : dict
        The same for the objects that are cached without their unreadable values. Nothing waits for these.
    unavailable : set of str
        The optional kinds that may be served, but could not be listed.
    trouble : dict
        The current watch error, by kind.
    served : dict
        The watched path of each kind that the server serves.
    """

    api: client.Client
    kinds: tuple[Kind, ...]
    listener: Callable[[Change], None]
    unserved_kind_retry_s: float = UNSERVED_KIND_RETRY_S
    versions_s: float = served_versions.LOOK_S
    missing_s: float = MISSING_S
    heard: Callable[[str, watch.Event], None] = lambda *_: None
    unreadable: dict[tuple[str, Key], str] = field(default_factory=dict)
    trouble: dict[str, str] = field(default_factory=dict)
    served: dict[str, str] = field(default_factory=dict)
    serving: Callable[[str], None] = lambda _: None
    _stores: dict[str, dict[Key, Any]] = field(default_factory=dict)
    _missing: dict[tuple[str, Key], asyncio.TimerHandle] = field(default_factory=dict)
    _synced: set[str] = field(default_factory=set)
    _all: asyncio.Event = field(default_factory=asyncio.Event)
    versions: served_versions.ServedVersions = field(init=False)
    _burst: bursts.Burst = field(default_factory=bursts.Burst)
    _newcomers: bursts.Newcomers = field(default_factory=bursts.Newcomers)
    _advancing: set[str] = field(default_factory=set, init=False)
    _positions: dict[str, _Position] = field(default_factory=dict, init=False)
    _breaks: Counter[str] = field(default_factory=Counter, init=False)
    quarantine: quarantines.Quarantine = field(default_factory=quarantines.Quarantine, kw_only=True)
    gaps_changed: Callable[[bool], None] = field(default=lambda _: None, kw_only=True)
    left_out: dict[tuple[str, Key], dict[str, Any]] = field(default_factory=dict, init=False)
    partly_read: dict[tuple[str, Key], dict[str, Any]] = field(default_factory=dict, init=False)
    unavailable: set[str] = field(default_factory=set, init=False)
    _required: asyncio.Event = field(default_factory=asyncio.Event, init=False)
    _failure: Exception | None = field(default=None, init=False)
    _failed: asyncio.Event = field(default_factory=asyncio.Event, init=False)
    _screens: dict[str, Callable[[Any], Any]] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        self.versions = served_versions.ServedVersions(self.api, self.versions_s)

    def __getitem__(self, kind: str) -> Mapping[Key, Any]:
        return self._stores.setdefault(kind, {})

    @property
    def synced(self) -> bool:
        """Return whether every kind was listed once, is not served or is unavailable."""
        return self._all.is_set()

    async def wait_synced(self, timeout_s: float) -> None:
        """Wait for the initial lists. The timeout restarts as long as every unfinished list makes progress.

        Raises
        ------
        TimeoutError
            Names the required kinds that are stuck, and why.
        """
        waited_s, required = 0.0, {kind.name for kind in self.kinds if kind.required}
        while not required <= self._synced:
            waited_s += timeout_s
            if stuck := sorted(required & await self._stuck(self._required, timeout_s)):
                why = "; ".join(f"{name}: {self.trouble.get(name, 'no answer yet')}" for name in stuck)
                raise TimeoutError(f"not listed after {waited_s:g} s: {why}")
        while not self.synced:
            for name in await self._stuck(self._all, min(timeout_s, OPTIONAL_S)):
                self._go_without(name)

    async def _stuck(self, listed: asyncio.Event, timeout_s: float) -> set[str]:
        """Wait for `listed`. After a timeout, return the kinds whose lists have made no progress or keep failing."""
        self._advancing.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await listed.wait()
                return set()
        late = sorted({kind.name for kind in self.kinds} - self._synced)
        log.info("still listing", kinds=late)
        return {name for name in late if name not in self._advancing or self._breaks[name] >= watch.TRIES}

    def set_kinds(self, kinds: Iterable[Kind]) -> None:
        """Choose the kinds that the next `run` watches."""
        self.kinds = tuple(kinds)

    def screen(self, kind: str, screened: Callable[[Any], Any]) -> None:
        """From now on, cache what `screened` returns for each decoded object of a kind."""
        self._screens[kind] = screened

    def report_events(self, heard: Callable[[str, watch.Event], None]) -> None:
        """Set the metrics callback that is called for every watch event."""
        self.heard = heard

    def catch_up(self) -> None:
        """Apply the watch events that were deferred during a burst. Call this before making a scheduling decision.

        Creations of objects that can be ignored until they change (`Kind.is_idle`) stay deferred.
        """
        if self._failure is not None:  # The indexes may be half changed.
            raise self._failure
        self._burst.take_all()

    def hurry(self) -> bool:
        """Stop deferring watch events for a while, and return whether any deferred events have not been applied yet."""
        return self._burst.hurry()

    def load(self, kind: Kind, path: str, items: Iterable[dict[str, Any]]) -> None:
        """Fill an informer store that is not running with objects that the caller listed from `path`."""
        if kind.name not in self.served:
            self.served[kind.name] = path
            self.serving(kind.name)
        for item in items:
            self._put(kind, _key(item), watch.Changed(item))

    async def run(self) -> None:
        """Watch all kinds until cancelled. An informer store that has run before resumes where it stopped."""
        kinds, running = {kind.name: kind for kind in self.kinds}, asyncio.get_running_loop()
        for (name, key), timer in self._missing.items():
            self._missing[name, key] = running.call_at(timer.when(), self._drop, kinds[name], key)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.versions.run(), name="watch API versions")
                for kind in self.kinds:
                    group.create_task(self._follow(kind), name=f"watch {kind.name}")
                await self._failed.wait()
                assert self._failure is not None
                raise self._failure
        finally:
            self._burst.close()
            self._newcomers.close()
            for timer in self._missing.values():
                timer.cancel()

    def invalidate(self) -> None:
        """Mark a stopped informer store as unsynced, until its next run has caught up with all earlier writes."""
        self._synced.clear()
        self._all.clear()
        self._required.clear()
        self._breaks.clear()
        for name in self.unavailable:
            self._note_synced(name)

    async def _follow(self, kind: Kind) -> None:
        """Watch one kind forever in its first served API version, retrying while it is not served.

        Cached objects of a kind that is no longer served are dropped only after `unserved_kind_retry_s`, because a CRD disappears
        briefly while it is replaced.
        """
        running = asyncio.get_running_loop()
        since: float | None = None
        while True:
            try:
                if self._may_have(kind) and await self._watched(kind):
                    since = None
                    continue
            except _Forbidden:
                self._go_without(kind.name)
                await self.versions.wait(self.unserved_kind_retry_s)
                continue
            since = running.time() if since is None else since
            if kind.required:
                self.trouble[kind.name] = f"the server has no {kind.paths[0]}"
            else:
                if running.time() >= since + self.unserved_kind_retry_s:
                    self._positions.pop(kind.name, None)
                    self._replace(kind, {})
                self._note_listed(kind.name)
            await self.versions.wait(self.unserved_kind_retry_s)

    def _may_have(self, kind: Kind) -> bool:
        """Return whether API discovery suggests that the server may serve a version of this kind."""
        versions = map(_version, kind.paths)
        return kind.required or self.versions.may_have(versions)

    async def _watched(self, kind: Kind) -> bool:
        """Watch a kind's first served API version and return True once it is no longer served. False if none can be watched."""
        only: dict[str, Any] = {"labelSelector": kind.label} if kind.label else {}
        for path in kind.paths:
            project = functools.partial(self._read_listed, kind, _version(path))
            only["resourceVersion"] = await self._resumed(kind, path)
            events = watch.follow(self.api, path, gather_s=GATHER_S, skimmed=kind.skimmed, project=project, **only)
            try:
                async for event in events:
                    if isinstance(event, watch.Interrupted) and not kind.required and not self._is_listed(kind):
                        self.trouble[kind.name] = event.cause
                        if event.forbidden:  # The server checks permissions before it looks for the kind.
                            if await self._is_installed(path):
                                raise _Forbidden
                            break
                        if kind.name in self._synced and self._breaks[kind.name] >= watch.TRIES:
                            self._go_without(kind.name)
                    # A failed request does not show whether the kind is served.
                    if not isinstance(event, watch.Interrupted) and kind.name not in self.served:
                        self.served[kind.name] = path
                        self.serving(kind.name)
                    if isinstance(event, watch.Listed) and kind.name not in self._synced:
                        await self._fill(kind, event.items)
                    self._note(kind, event)
                    self._advance(kind, path, event)
            except errors.ApiError as error:
                if not error.missing:
                    raise
            if self.served.pop(kind.name, None):
                log.warning("a kind is not served any more in this version", kind=kind.name, path=path)
                self.serving(kind.name)
                return True
        return False

    def _is_listed(self, kind: Kind) -> bool:
        return kind.name in self.served and kind.name in self._synced and kind.name not in self.unavailable

    async def _is_installed(self, path: str) -> bool:
        """Return False if discovery, which needs no permission, shows that a collection does not exist."""
        try:
            return bool(await self._discover(path))
        except errors.FAILED as error:
            return not isinstance(error, errors.NotFound)

    async def api_kind(self, name: str) -> str:
        """Return the ``kind`` of a store's objects, which lists omit, or "" if the server does not answer."""
        try:
            return await self._discover(self.served[name]) if name in self.served else ""
        except errors.FAILED:
            return ""

    async def _discover(self, path: str) -> str:
        version, _, plural = path.rpartition("/")
        resources = (await self.api.get(version)).get("resources") or ()
        return next((each["kind"] for each in resources if each["name"] == plural), "")

    async def _resumed(self, kind: Kind, path: str) -> str:
        """Catch up on a kind's missed events, and return the resourceVersion to watch from, or "" if a list is needed."""
        position = self._positions.get(kind.name)
        if position is None or (position.path, position.restores) != (path, self.api.restores):
            return ""
        if kind.name not in self.served or kind.name in self.unavailable:
            return ""
        if kind.name in self._synced:
            return position.version
        if len(self[kind.name]) <= FEW:
            return ""
        only = {"labelSelector": kind.label} if kind.label else {}
        try:
            async for event in watch.missed(self.api, path, position.version, kind.skimmed, **only):
                self._note(kind, event)
                self._advance(kind, path, event)
        except watch.Behind as behind:
            log.warning("a watch has not caught up; the kind is listed again", kind=kind.name, cause=str(behind))
            return ""
        if position.restores != self.api.restores:
            return ""
        self.catch_up()
        self._newcomers.take_all()
        self._note_listed(kind.name)
        return self._positions[kind.name].version

    def _advance(self, kind: Kind, path: str, event: watch.Event) -> None:
        if version := watch.version_of(event):
            self._positions[kind.name] = _Position(path, version, self.api.restores)

    async def _fill(self, kind: Kind, listed: Iterable[tuple[Key, Any]]) -> None:
        """Load a kind's initial list in batches, yielding to the event loop so that health probes are answered.

        The partial state is harmless, because no decisions are made yet.
        """
        self._positions.pop(kind.name, None)
        for count, (key, after) in enumerate(listed, 1):
            if not isinstance(after, _Unreadable):
                self._keep(kind, key, after)
            self._advancing.add(kind.name)
            if count % client.AT_ONCE == 0:
                await asyncio.sleep(0)

    def _note(self, kind: Kind, event: watch.Event) -> None:
        self.heard(kind.name, event)
        match event:
            case watch.Listed(items):
                self._replace(kind, dict(items))
                self._note_listed(kind.name)
            case watch.Changed(item):
                self._take(kind, item, functools.partial(self._put, kind, _key(item), event), event.new)
            case watch.Deleted(item):
                self._take(kind, item, functools.partial(self._miss, kind, _key(item)))
            case watch.Interrupted(cause, wait_s):
                self.trouble[kind.name] = cause
                self._breaks[kind.name] += 1
                level = logging.WARNING if wait_s else logging.INFO  # an immediate restart is normal
                level = logging.DEBUG if kind.name in self.unavailable else level
                log.log(level, "watch interrupted", kind=kind.name, cause=cause, again_in_s=round(wait_s, 1))
                return
        self.trouble.pop(kind.name, None)

    def _take(self, kind: Kind, item: dict[str, Any], take: Callable[[], None], new: bool = False) -> None:
        namespace, name = key = _key(item)
        about, group = (kind.name, key), (kind.name, namespace)
        self._newcomers.drop(group, name)
        if not kind.can_wait(item):
            self._newcomers.take(group)
            self._burst.take(about)
            take()
        elif new and kind.is_idle(item):
            self._burst.take(about)  # apply the deletion of an earlier object with this name
            if self._burst.count():
                self._newcomers.add(group, name, take)
            else:
                take()
        else:
            self._burst.add(about, take)

    def _go_without(self, name: str) -> None:
        if name not in self.unavailable:
            cause = self.trouble.get(name, "no answer yet")
            log.warning("a kind cannot be listed; decisions that need it wait", kind=name, cause=cause)
            self.unavailable.add(name)
            self.gaps_changed(False)
        self._note_synced(name)

    def _read(self, kind: Kind, key: Key, change: watch.Changed) -> Any:
        if kind.withholds and (site := self.quarantine.exception_behind_quarantine(kind.name, *key)):
            problem = f"internal error: {site}"
        else:
            try:
                if twin := change.line and kind.twin(change.line, change.item, kind.read):
                    return twin
                value = kind.read(item := change.whole())
                return _Unreadable(item.problem, raw(item), value) if isinstance(item, object_json.Partial) else value
            except Exception as error:  # Decoding changes no state, so the term can go on.
                problem = f"{type(error).__name__}: {error}"
        try:
            return _Unreadable(problem, raw(change.whole()))
        except ValueError:
            return _Unreadable(problem, change.item)

    def _read_listed(self, kind: Kind, version: str, item: dict[str, Any]) -> tuple[Key, Any]:
        """Decode a listed object into (key, value). An unchanged object reuses the cached value to save memory."""
        item.setdefault("apiVersion", version)  # list items lack the field, unlike watch events
        self._advancing.add(kind.name)
        key = _key(item)
        before, after = self[kind.name].get(key), self._read(kind, key, watch.Changed(item))
        return key, before if before == after else after

    def _replace(self, kind: Kind, present: Mapping[Key, Any]) -> None:
        """Replace a kind's cached objects with a full list. Objects that are not in the list count as deleted."""
        if kind.name in self.served or self[kind.name]:  # deferred events are older than the list
            self.catch_up()
            self._newcomers.take_all()
        known = (*self[kind.name], *(key for name, key in self.left_out if name == kind.name))
        for key in [key for key in known if key not in present]:
            self._miss(kind, key)
        for key, after in present.items():
            self._put_read(kind, key, after)

    def _put(self, kind: Kind, key: Key, change: watch.Changed) -> None:
        self._put_read(kind, key, self._read(kind, key, change))

    def _put_read(self, kind: Kind, key: Key, after: Any) -> None:
        if not isinstance(after, _Unreadable):
            self._forget_problem(kind, key)
            self._restore(kind, key, after)
            return
        about, is_kept = (kind.name, key), after.rest is not None and not kind.is_copied(after.rest)
        if self.unreadable.get(about) != after.problem:
            event = "object partly read" if is_kept else "object left out"
            log.error(event, kind=kind.name, object="/".join(key).lstrip("/"), problem=after.problem)
        own, other = (self.partly_read, self.left_out) if is_kept else (self.left_out, self.partly_read)
        self.unreadable[about], own[about] = after.problem, after.item
        has_moved = other.pop(about, None) is not None
        if is_kept:
            self._restore(kind, key, after.rest)
        elif after.rest is not None or not kind.keeps_last:
            self._drop(kind, key, keep_problem=True)
        self.gaps_changed(is_kept and has_moved)

    def _restore(self, kind: Kind, key: Key, after: Any) -> None:
        if timer := self._missing.pop((kind.name, key), None):
            timer.cancel()
        self._keep(kind, key, after)

    def _keep(self, kind: Kind, key: Key, after: Any) -> None:
        store = self._stores.setdefault(kind.name, {})
        before = store.get(key)
        if screened := self._screens.get(kind.name):
            after = screened(after)
        if before is not after and before != after:
            store[key] = after
            self._notify(Change(kind.name, key, before, after))

    def _notify(self, change: Change) -> None:
        """Call the listener. If it fails, `run` does too, since a timer or a request would swallow the exception."""
        try:
            self.listener(change)
        except Exception as error:
            self._failure = self._failure or error
            self._failed.set()
            raise

    def _forget_problem(self, kind: Kind, key: Key) -> None:
        if self.unreadable.pop((kind.name, key), None):
            self.partly_read.pop((kind.name, key), None)
            self.gaps_changed(self.left_out.pop((kind.name, key), None) is not None)

    def _miss(self, kind: Kind, key: Key) -> None:
        """Handle a deletion. An object that may be recreated is replaced by a placeholder and dropped after `missing_s`."""
        if (kind.name, key) in self._missing:
            return
        before = self[kind.name].get(key)
        missing = None if before is None else kind.missing(before)
        if missing is None:
            self._drop(kind, key)
            return
        drop = asyncio.get_running_loop().call_later(self.missing_s, self._drop, kind, key)
        self._missing[kind.name, key] = drop
        self._keep(kind, key, missing)

    def _drop(self, kind: Kind, key: Key, keep_problem: bool = False) -> None:
        if not keep_problem:
            self._forget_problem(kind, key)
        if timer := self._missing.pop((kind.name, key), None):
            timer.cancel()
        before = self._stores.setdefault(kind.name, {}).pop(key, None)
        if before is not None:
            self._notify(Change(kind.name, key, before, None))

    def _note_listed(self, name: str) -> None:
        """Record that all objects of a kind are known, because it was listed or is not served."""
        self._breaks.pop(name, None)
        self._note_synced(name)
        if name in self.unavailable:
            log.info("a kind is no longer unavailable", kind=name)
            self.unavailable.remove(name)
            self.gaps_changed(True)

    def _note_synced(self, name: str) -> None:
        self._synced.add(name)
        if not self._required.is_set() and all(kind.name in self._synced for kind in self.kinds if kind.required):
            self._required.set()
        if len(self._synced) == len(self.kinds):
            self._all.set()


def raw(item: dict[str, Any]) -> dict[str, Any]:
    """Remove `managedFields` from an object and return it otherwise unchanged."""
    item.get("metadata", {}).pop("managedFields", None)
    return item


def _version(path: str) -> str:
    return path.rpartition("/")[0].removeprefix("/apis/").removeprefix("/api/")


def _key(item: Mapping[str, Any]) -> Key:
    metadata = item["metadata"]
    return metadata.get("namespace", ""), metadata["name"]
