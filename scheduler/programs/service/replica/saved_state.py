"""Owns what one leader leaves to the next: the entries of a ConfigMap that is part of the installation.

A term reads the ConfigMap once, before it decides anything. If that keeps failing, the leader schedules without the
entries, saves nothing, and reads again later. It then stores the merge of the entries and what it has learned meanwhile,
and begins a new term, so that entries are only ever restored in one way.
"""

import asyncio
import itertools
import zlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

import msgspec
import structlog

from scheduler.common.apiserver import backoffs, client, errors, paths
from scheduler.controller.writer import fenced_client

NAME = "muster-run-times"

REST_S = 60.0
"""The interval between writes of an entry that changes all the time."""

RETRIES = backoffs.Backoff(5.0, 60.0)

MAX_COPY_BYTES = 200 << 10
"""The largest malformed entry of which a copy is kept. A ConfigMap holds 1 MiB."""

UNANSWERED = (*errors.FAILED, fenced_client.Fenced)
MALFORMED = (ValueError, zlib.error, msgspec.MsgspecError)

log = structlog.get_logger()


def as_json(value: object) -> str:
    return msgspec.json.encode(value).decode()


def json_of(kind: Any) -> Callable[[str], Any]:
    """Return a function that decodes JSON of a type."""
    return msgspec.json.Decoder(kind).decode


def copy_of_malformed(key: str, text: str) -> dict[str, str]:
    """Log a malformed entry, and return the data that preserves it when it is replaced."""
    copy = {f"{key}.unreadable": text} if len(text) <= MAX_COPY_BYTES else {}
    log.warning("a saved entry is malformed, and is learned from scratch", key=key, copy=next(iter(copy), "none"))
    return copy


@dataclass(frozen=True, slots=True, eq=False)
class Entry[Value]:
    """One key of the ConfigMap.

    Attributes
    ----------
    empty : Value
        What a leader begins with if the key is missing or malformed.
    merge : callable
        Combines the stored value with that of a leader which had to begin with `empty`, in this order.
    """

    key: str
    empty: Value
    decode: Callable[[str], Value]
    merge: Callable[[Value, Value], Value]
    encode: Callable[[Value], str] = as_json


@dataclass(slots=True, eq=False)
class SavedState:
    """The entries as the term has read them, and the only way to replace them.

    Attributes
    ----------
    may_lack_entries : bool
        Whether the term has begun without the ConfigMap, although that may exist.
    """

    _api: fenced_client.FencedClient
    _path: str
    may_lack_entries: bool = False
    _texts: dict[str, str] = field(default_factory=dict)
    _copies: dict[str, str] = field(default_factory=dict)
    _sources: dict[Entry[Any], Callable[[], Any]] = field(default_factory=dict)
    _is_read: asyncio.Event = field(default_factory=asyncio.Event)
    _problem: str = ""

    @classmethod
    async def read(cls, api: fenced_client.FencedClient, namespace: str) -> Self:
        """Read all entries with one request, which is retried for some seconds. `api` makes the later requests."""
        saved = cls(api, paths.of("v1", "configmaps", namespace, NAME))
        try:
            saved._texts = _data(await get_with_retries(api.api, saved._path))
            saved._is_read.set()
        except errors.FAILED as error:
            saved.may_lack_entries = not isinstance(error, errors.NotFound)
            saved._warn("saved state not read; nothing is saved until it can be read", error)
        return saved

    def get[Value](self, entry: Entry[Value]) -> Value:
        """Return an entry's stored value."""
        return self._decode(entry, self._texts)

    def track[Value](self, entry: Entry[Value], current: Callable[[], Value]) -> None:
        """Name the function that returns an entry's present value. This precedes `save` and `try_saving`."""
        self._sources[entry] = current

    async def save(self, *entries: Entry[Any]) -> bool:
        """Store the entries that have changed, however long that takes, and return whether there were any."""
        await self._is_read.wait()
        failures = 0
        while (changed := self._changed(entries)) and not await self._write(changed):
            failures += 1
            await asyncio.sleep(RETRIES.pause_s(failures))
        return bool(changed)

    async def try_saving(self, entry: Entry[Any]) -> None:
        """Make one attempt to store an entry if it has changed."""
        if self._is_read.is_set() and (changed := self._changed([entry])):
            await self._write(changed)

    async def catch_up(self, begin_new_term: Callable[[], None]) -> None:
        """If the term has begun without the ConfigMap, wait until that can be read, and merge its entries."""
        if self._is_read.is_set():
            return
        stored = await self._read_at_last()
        if not stored:
            self._is_read.set()
            return
        # It is not read again between the attempts: a write whose answer was lost would be merged twice.
        for failures in itertools.count(1):
            if await self._write({entry.key: self._merged(entry, stored) for entry in self._sources}):
                break
            await asyncio.sleep(RETRIES.pause_s(failures))
        log.info("saved state read and merged; a new term continues with it", configmap=NAME)
        begin_new_term()

    async def _read_at_last(self) -> dict[str, str]:
        failures = 1
        while True:
            await asyncio.sleep(RETRIES.pause_s(failures))
            try:
                return _data(await self._api.get(self._path))
            except errors.FAILED:
                failures += 1

    def _changed(self, entries: Iterable[Entry[Any]]) -> dict[str, str]:
        return {
            entry.key: text
            for entry in entries
            if (text := entry.encode(self._sources[entry]()))
            != (self._texts.get(entry.key) or entry.encode(entry.empty))
        }

    def _merged[Value](self, entry: Entry[Value], stored: Mapping[str, str]) -> str:
        return entry.encode(entry.merge(self._decode(entry, stored), self._sources[entry]()))

    def _decode[Value](self, entry: Entry[Value], texts: Mapping[str, str]) -> Value:
        try:
            return entry.decode(text) if (text := texts.get(entry.key, "")) else entry.empty
        except MALFORMED:
            self._copies |= copy_of_malformed(entry.key, text)
            return entry.empty

    async def _write(self, texts: dict[str, str]) -> bool:
        try:
            await self._api.patch(self._path, {"data": self._copies | texts})
        except UNANSWERED as error:
            self._warn("saved state not written", error)
            return False
        self._texts |= texts
        self._copies, self._problem = {}, ""
        return True

    def _warn(self, message: str, error: Exception) -> None:
        if (problem := fenced_client.describe_error(error)) != self._problem:
            self._problem = problem
            log.warning(message, configmap=NAME, problem=str(error) or problem)


async def get_with_retries(api: client.Client, path: str) -> Any:
    """Read something on which a whole term depends, and retry after transient errors for some seconds."""
    return await fenced_client.FencedClient(api, 0).get(path)


def _data(config_map: Mapping[str, Any]) -> dict[str, str]:
    return dict(config_map.get("data") or {})
