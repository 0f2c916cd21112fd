"""What the API server says now, kind by kind, kept by watches and projected to what is needed of it."""

import asyncio
import contextlib
import functools
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import structlog

from scheduler.common.apiserver import bursts, client, errors, served_versions, watch

ABSENT_S = 30.0
"""A kind that the server does not have is asked for again after this, though the server has the same API versions."""

MISSING_S = 40.0
"""An object that may come back is dropped after this: Kubernetes deletes the pods of a Node that is gone no earlier."""

GATHER_S = 0.05
"""The changes of a busy kind are taken together after so long. Five times as long saved no more processor time."""

FEW = client.PAGE
"""A kind with no more objects is listed again to be sure of it: a watch may need two seconds to prove that it is complete."""

Key = tuple[str, str]
"""Namespace and name."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind to watch.

    Attributes
    ----------
    paths : tuple of str
        Collections of the same objects in several API versions; the first that is served is watched.
    read : callable
        Projects an object; raises ValueError for one that can't be read.
    required : bool
        The server has it always: an answer of 404 is trouble and not absence.
    spare : bool
        It only makes plans better: the start waits for one try to list it, since the scheduler may lack the right.
    binding : bool
        With `spare`: its objects forbid something, so the start goes on without them only if the permission is missing.
    missing : callable
        Returns what a deleted object is while it may come back, None for one that is gone at once.
    label : str
        Only objects with this label are watched; "" for all.
    can_wait : callable
        Returns whether a change of an object may be taken late, until `Mirror.catch_up`, while many such come.
    skimmed : TypedDict, optional
        The fields that name an object, and those that `can_wait` reads. The others are decoded when a change is taken.
    is_idle : callable
        Returns whether a new object that can wait may even wait for its next change, unless another one of its namespace
        can't wait.
    twin : callable
        Returns what `read` would make of a watch event, quicker, or None; it gets the event, its skimmed object and `read`.
    """

    name: str
    paths: tuple[str, ...]
    read: Callable[[dict[str, Any]], Any]
    required: bool = False
    spare: bool = False
    binding: bool = field(default=False, kw_only=True)
    missing: Callable[[Any], Any] = lambda _: None
    label: str = ""
    can_wait: Callable[[dict[str, Any]], bool] = lambda _: False
    skimmed: type | None = None
    is_idle: Callable[[dict[str, Any]], bool] = lambda _: False
    twin: Callable[[bytes, dict[str, Any], Callable[[dict[str, Any]], Any]], Any] = lambda *_: None

    def is_given_up(self, failure: watch.Interrupted) -> bool:
        """Return whether the start goes on without this kind after its first list has failed."""
        return self.spare and (failure.forbidden or not self.binding)


@dataclass(frozen=True, slots=True)
class Change:
    """One object is new (`before` None), different, or gone (`after` None)."""

    kind: str
    key: Key
    before: Any
    after: Any


@dataclass(frozen=True, slots=True)
class _Unreadable:
    problem: str


class _Position(NamedTuple):
    """Up to where the changes of a kind were taken, and the client's count of restores then."""

    path: str
    version: str
    restores: int


@dataclass(slots=True, eq=False)
class Mirror:
    """All watched objects.

    Parameters
    ----------
    listener : callable
        Called for every change on the event loop; it must not wait. Changes that can't wait come in the server's order per
        kind.
    heard : callable
        Called for every event of a watch with the name of the kind; for metrics.
    serving : callable
        Called with the name of a kind when it is watched from now on, or no more.

    Attributes
    ----------
    unreadable : dict
        Why objects were left out, by kind and key.
    trouble : dict
        Why a kind can't be watched just now, by kind.
    served : dict
        The path that is watched, by kind; kinds that the server does not have are missing.
    """

    api: client.Client
    kinds: tuple[Kind, ...]
    listener: Callable[[Change], None]
    absent_s: float = ABSENT_S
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
    _versions: served_versions.ServedVersions = field(init=False)
    _burst: bursts.Burst = field(default_factory=bursts.Burst)
    _newcomers: bursts.Newcomers = field(default_factory=bursts.Newcomers)
    _advancing: set[str] = field(default_factory=set, init=False)
    _positions: dict[str, _Position] = field(default_factory=dict, init=False)
    _breaks: Counter[str] = field(default_factory=Counter, init=False)

    def __post_init__(self) -> None:
        self._versions = served_versions.ServedVersions(self.api, self.versions_s)

    def __getitem__(self, kind: str) -> Mapping[Key, Any]:
        return self._stores.setdefault(kind, {})

    @property
    def synced(self) -> bool:
        """Return whether every kind was listed once, or is not served."""
        return self._all.is_set()

    async def wait_synced(self, timeout_s: float) -> None:
        """Wait for the first lists: for `timeout_s`, and as long again whenever all that are late have advanced.

        Raises
        ------
        TimeoutError
            Names the kinds that are missing, and why.
        """
        waited_s = 0.0
        while not self.synced:
            self._advancing.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._all.wait()
            waited_s += timeout_s
            late = sorted({kind.name for kind in self.kinds} - self._synced)
            if stuck := [name for name in late if name not in self._advancing or self._breaks[name] >= watch.TRIES]:
                why = "; ".join(f"{name}: {self.trouble.get(name, 'no answer yet')}" for name in stuck)
                raise TimeoutError(f"not listed after {waited_s:g} s: {why}")
            if late:
                log.info("still listing", kinds=late)

    def catch_up(self) -> None:
        """Take the changes that wait: whoever decides has to know all that the server has sent, but idle objects."""
        self._burst.take_all()

    def hurry(self) -> bool:
        """Put no change off for a while; return whether `catch_up` has any to take."""
        return self._burst.hurry()

    def load(self, kind: Kind, path: str, items: Iterable[dict[str, Any]]) -> None:
        """Add objects that the caller has listed at a path, to a mirror that does not run."""
        if kind.name not in self.served:
            self.served[kind.name] = path
            self.serving(kind.name)
        for item in items:
            self._put(kind, _key(item), watch.Changed(item))

    async def run(self) -> None:
        """Watch all kinds until cancelled; a mirror that has run before goes on from where it stopped."""
        kinds, running = {kind.name: kind for kind in self.kinds}, asyncio.get_running_loop()
        for (name, key), timer in self._missing.items():
            self._missing[name, key] = running.call_at(timer.when(), self._drop, kinds[name], key)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._versions.run(), name="watch API versions")
                for kind in self.kinds:
                    group.create_task(self._follow(kind), name=f"watch {kind.name}")
        finally:
            self._burst.close()
            self._newcomers.close()
            for timer in self._missing.values():
                timer.cancel()

    def invalidate(self) -> None:
        """Have a mirror that does not run count as synced again only when it has all that was written until its next run."""
        self._synced.clear()
        self._all.clear()
        self._breaks.clear()

    async def _follow(self, kind: Kind) -> None:
        """Watch one kind in the first version that is served; ask again for one that is not.

        Objects of a kind that is served no more are dropped only after `absent_s`: a definition that is replaced is missing
        for a moment.
        """
        running = asyncio.get_running_loop()
        since: float | None = None
        while True:
            if self._may_have(kind) and await self._watched(kind):
                since = None
                continue
            since = running.time() if since is None else since
            if kind.required:
                self.trouble[kind.name] = f"the server has no {kind.paths[0]}"
            else:
                if running.time() >= since + self.absent_s:
                    self._positions.pop(kind.name, None)
                    self._replace(kind, {})
                self._note_synced(kind)
            await self._versions.wait(self.absent_s)

    def _may_have(self, kind: Kind) -> bool:
        """Return whether the server has an API version of a kind, as far as is known."""
        versions = map(_version, kind.paths)
        return kind.required or self._versions.may_have(versions)

    async def _watched(self, kind: Kind) -> bool:
        """Watch in the first version that is served, until it is served no more; return False where none is."""
        only: dict[str, Any] = {"labelSelector": kind.label} if kind.label else {}
        for path in kind.paths:
            project = functools.partial(self._read_listed, kind, _version(path))
            only["resourceVersion"] = await self._resumed(kind, path)
            events = watch.follow(self.api, path, gather_s=GATHER_S, skimmed=kind.skimmed, project=project, **only)
            try:
                async for event in events:
                    is_new = kind.name not in self.served or kind.name not in self._synced
                    if isinstance(event, watch.Interrupted) and is_new and kind.is_given_up(event):
                        self._refused(kind, event.cause)
                        return False
                    # A server that is away says nothing of what it has.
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

    async def _resumed(self, kind: Kind, path: str) -> str:
        """Return the version from which a kind's watch goes on, "" if it has to be listed; take what it has missed."""
        position = self._positions.get(kind.name)
        if position is None or (position.path, position.restores) != (path, self.api.restores):
            return ""
        if kind.name not in self.served:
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
        self._note_synced(kind)
        return self._positions[kind.name].version

    def _advance(self, kind: Kind, path: str, event: watch.Event) -> None:
        if version := watch.version_of(event):
            self._positions[kind.name] = _Position(path, version, self.api.restores)

    async def _fill(self, kind: Kind, listed: Iterable[tuple[Key, Any]]) -> None:
        """Take the first list of a kind in steps. Nobody decides yet, and probes have to be answered."""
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
                self._note_synced(kind)
            case watch.Changed(item):
                self._take(kind, item, functools.partial(self._put, kind, _key(item), event), event.new)
            case watch.Deleted(item):
                self._take(kind, item, functools.partial(self._miss, kind, _key(item)))
            case watch.Interrupted(cause, wait_s):
                self.trouble[kind.name] = cause
                self._breaks[kind.name] += 1
                level = logging.WARNING if wait_s else logging.INFO  # begun anew at once is no trouble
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
            self._burst.take(about)  # the end of its namesake
            if self._burst.count():
                self._newcomers.add(group, name, take)
            else:
                take()
        else:
            self._burst.add(about, take)

    def _refused(self, kind: Kind, cause: str) -> None:
        """Do without a kind that can't be listed, and say so once."""
        if kind.name not in self.trouble:
            log.warning("plans are made without a kind", kind=kind.name, cause=cause)
        self.trouble[kind.name] = cause

    def _read_listed(self, kind: Kind, version: str, item: dict[str, Any]) -> tuple[Key, Any]:
        """Project an object of a list. One that is known as it is takes no memory a second time."""
        item.setdefault("apiVersion", version)  # a list says it once, an event of each object
        self._advancing.add(kind.name)
        key = _key(item)
        before, after = self[kind.name].get(key), _read(kind, watch.Changed(item))
        return key, before if before == after else after

    def _replace(self, kind: Kind, present: Mapping[Key, Any]) -> None:
        """Take a whole list: what is not in it is gone."""
        if kind.name in self.served or self[kind.name]:  # what waits is older than the list
            self.catch_up()
            self._newcomers.take_all()
        for key in [key for key in self[kind.name] if key not in present]:
            self._miss(kind, key)
        for key, after in present.items():
            self._put_read(kind, key, after)

    def _put(self, kind: Kind, key: Key, change: watch.Changed) -> None:
        self._put_read(kind, key, _read(kind, change))

    def _put_read(self, kind: Kind, key: Key, after: Any) -> None:
        if isinstance(after, _Unreadable):
            log.error("object left out", kind=kind.name, object="/".join(key).lstrip("/"), problem=after.problem)
            self.unreadable[kind.name, key] = after.problem
            self._drop(kind, key, keep_problem=True)
            return
        self.unreadable.pop((kind.name, key), None)
        if timer := self._missing.pop((kind.name, key), None):
            timer.cancel()
        self._keep(kind, key, after)

    def _keep(self, kind: Kind, key: Key, after: Any) -> None:
        store = self._stores.setdefault(kind.name, {})
        before = store.get(key)
        if before is not after and before != after:
            store[key] = after
            self.listener(Change(kind.name, key, before, after))

    def _miss(self, kind: Kind, key: Key) -> None:
        """Take note that the server has an object no more; one that may come back is dropped later."""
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
            self.unreadable.pop((kind.name, key), None)
        if timer := self._missing.pop((kind.name, key), None):
            timer.cancel()
        before = self._stores.setdefault(kind.name, {}).pop(key, None)
        if before is not None:
            self.listener(Change(kind.name, key, before, None))

    def _note_synced(self, kind: Kind) -> None:
        self._synced.add(kind.name)
        if len(self._synced) == len(self.kinds):
            self._all.set()


def raw(item: dict[str, Any]) -> dict[str, Any]:
    """Keep an object as it is, less its field managers."""
    item.get("metadata", {}).pop("managedFields", None)
    return item


def _read(kind: Kind, change: watch.Changed) -> Any:
    try:
        return (change.line and kind.twin(change.line, change.item, kind.read)) or kind.read(change.whole())
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        return _Unreadable(f"{type(error).__name__}: {error}")


def _version(path: str) -> str:
    return path.rpartition("/")[0].removeprefix("/apis/").removeprefix("/api/")


def _key(item: Mapping[str, Any]) -> Key:
    metadata = item["metadata"]
    return metadata.get("namespace", ""), metadata["name"]
