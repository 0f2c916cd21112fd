"""A list of objects and every change after it, for as long as the caller listens.

The order of `Listed`, `Changed` and `Deleted` events is the server's. After a gap (the server no longer knows our
version) a new `Listed` comes, and a cache has to be replaced as a whole: an object that is not in it is gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from dataclasses import dataclass
from typing import Any

import aiohttp
import msgspec
import orjson

from scheduler.common.apiserver import client, errors
from scheduler.common.apiserver.backoffs import Backoff

QUIET_S = (
    300.0  # the server is asked to end a stream after this; it sends a bookmark every 60 s, as kube-apiserver does
)
STALL_S = 75.0  # neither an event nor a bookmark for so long: the connection is dead, although it is open
SOON_S = 5.0  # a watch that ends sooner than this without an event is a failure, not a time limit
TRIES = 5  # failures in a row after which the list is asked anew
PAUSES = Backoff(0.1, 10.0, jitter=0.5)
LINE_LIMIT = 16 << 20  # bytes; an object in etcd is at most 1.5 MiB
BRIEF_S = 3  # kube-apiserver sends a bookmark two seconds before a watch ends, and none for a shorter watch
BUSY = 50  # events in a second from which on a watch is busy
BACKLOG = 64 << 10  # bytes; where so many came at once, more may wait behind aiohttp's buffer


@dataclass(frozen=True, slots=True)
class Listed:
    """All objects there are, or what `follow` was to make of them; replaces everything before."""

    items: list[Any]
    version: str


@dataclass(frozen=True, slots=True)
class Changed:
    """One object is new or different.

    Attributes
    ----------
    line : bytes
        The event as the server sent it, where `item` has only some fields.
    new : bool
        Such an event says that the object was just made.
    """

    item: dict[str, Any]
    line: bytes = b""
    new: bool = False

    def whole(self) -> dict[str, Any]:
        """Return the object with all its fields.

        Raises
        ------
        ValueError
            A field that was skipped is no JSON.
        """
        whole: dict[str, Any] = orjson.loads(self.line)["object"] if self.line else self.item
        return whole


@dataclass(frozen=True, slots=True)
class Deleted:
    """One object is gone; `item` is its last state."""

    item: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Interrupted:
    """The server could not be reached or refused; the watch goes on after `wait_s`.

    It is `forbidden` if an RBAC permission is missing, which no further try mends.
    """

    cause: str
    wait_s: float
    forbidden: bool = False


@dataclass(frozen=True, slots=True)
class Resumed:
    """The watch is open again after an interruption; what was missed meanwhile follows."""


@dataclass(frozen=True, slots=True)
class Bookmark:
    """All changes up to a version have come."""

    version: str


Event = Listed | Changed | Deleted | Interrupted | Resumed | Bookmark

Reader = Callable[[bytes], tuple[str, Event | None]]
"""Decodes a line of a watch into the version that it has reached, and its event; a bookmark has none."""


class Stalled(Exception):
    """Nothing came through an open watch for too long."""


class Behind(Exception):
    """A watch can't be shown to have all changes up to the present; only a list helps."""


def version_of(event: Event) -> str:
    """Return the version from which a watch can go on after an event, "" if the event says none."""
    if isinstance(event, Changed | Deleted):
        return str(event.item["metadata"].get("resourceVersion", ""))
    return event.version if isinstance(event, Listed | Bookmark) else ""


async def missed(
    api: client.Client, path: str, version: str, skimmed: type | None = None, **params: str
) -> AsyncIterator[Event]:
    """Yield the changes after a version, at least all that were made before this call.

    A list of one object names the present version, from a consistent read. A watch is in the order of versions, so an
    event or bookmark that has reached it proves that nothing before it is missing, however much the watch has lagged.

    Raises
    ------
    Behind
        `TRIES` watches have not reached it, the server has forgotten the version, or it was restored from a backup.
    """
    lines = functools.partial(_lines, stall_s=2 * BRIEF_S, gather_s=0.0)
    read = _read if skimmed is None else _skimming(skimmed)
    try:
        present = int(await _present(api, path, params))
        if present < int(version):
            raise Behind(f"the server is at version {present}, before {version}")
        for _ in range(TRIES):
            if int(version) >= present:
                break
            changes = _changes(api, path, version, lines, read, params | {"timeoutSeconds": str(BRIEF_S)})
            async with contextlib.aclosing(changes):
                async for version, event in changes:
                    yield event or Bookmark(version)
                    if int(version) >= present:
                        break
    except (*errors.FAILED, Stalled, ValueError) as error:  # versions of an extension API server may be no numbers
        raise Behind(f"{type(error).__name__}: {error}") from error
    if int(version) < present:
        raise Behind(f"the watch has reached version {version} of {present}")


async def follow(
    api: client.Client,
    path: str,
    stall_s: float = STALL_S,
    gather_s: float = 0.0,
    skimmed: type | None = None,
    project: Callable[[dict[str, Any]], object] | None = None,
    **params: str,
) -> AsyncIterator[Event]:
    """Yield a list, then its changes, for as long as the kind is served; a list of one that is not raises `ApiError` 404.

    Parameters
    ----------
    gather_s : float
        While the watch is `BUSY`, its events gather for so long: taken together they cost less than one by one.
    skimmed : TypedDict, optional
        The fields that the `item` of a change has, among them ``metadata.resourceVersion``; None for all.
    project : callable, optional
        Returns what a `Listed` has in place of an object. It is also called for lists that break off.
    **params : str
        Of the requests. With ``resourceVersion`` the watch goes on from there in place of the first list ("" for a
        list), and bookmarks are yielded, so that the caller can stop and go on later.

    Notes
    -----
    After an interruption the watch goes on from the last version received, bookmarks included. Only a version that the
    server has forgotten, a server that was restored from a backup, or `TRIES` failures in a row cost a new list. Waits
    double from 0.1 s to 10 s, with jitter, so that many watchers do not return at one moment; a Retry-After is kept. They
    grow until an event comes again: a list that succeeds before each watch that fails is no success.

    A watch that stalls is begun anew at once. Not each such watch was dead: of a kind that never changes kube-apiserver
    may send no bookmark either.
    """
    resumable = "resourceVersion" in params
    version, failures, stalls = params.pop("resourceVersion", ""), 0, 0
    lines = functools.partial(_lines, stall_s=stall_s, gather_s=gather_s)
    read = _read if skimmed is None else _skimming(skimmed)
    restores, expected = api.restores, True  # the last watch ended as expected, by its time limit
    while True:
        asked_s, began, forbidden = None, time.monotonic(), False
        try:
            if version and not expected and api.restores == restores:
                await _note_restore(api, path, version, params)
            if api.restores != restores:
                version, restores = "", api.restores
            expected = False
            if not version:
                items, version = await (api.projected(path, project, **params) if project else api.list(path, **params))
                yield Listed(items, version)
                del items  # they would stay for as long as the watch lasts
            async with contextlib.aclosing(_changes(api, path, version, lines, read, params)) as changes:
                async for reached, event in changes:
                    if api.restores != restores:
                        break
                    if isinstance(event, Resumed):
                        if failures or stalls:
                            yield event
                        continue  # not a success yet: the server may end the stream at once
                    version, failures, stalls = reached, 0, 0
                    if event is not None or resumable:
                        yield event or Bookmark(version)
            lasted_s = time.monotonic() - began
            expected = lasted_s > QUIET_S - SOON_S
            if lasted_s > SOON_S or api.restores != restores:
                failures = 0
                continue
            cause = "the server ended the watch at once"
        except Stalled as stalled:
            stalls += 1
            if stalls % TRIES == 0:
                version = ""
            yield Interrupted(str(stalled), 0.0)
            continue
        except errors.ApiError as error:
            if error.missing and not version:
                raise
            cause, asked_s, forbidden = str(error), error.retry_after_s, error.status == 403
            if error.expired or error.missing:
                version = ""
        except errors.UNANSWERED as error:
            cause = f"{type(error).__name__}: {error}"
        failures += 1
        if failures % TRIES == 0:
            version = ""
        wait_s = (
            0.0 if failures == 1 and not version and asked_s is None else max(asked_s or 0.0, PAUSES.pause_s(failures))
        )
        yield Interrupted(cause, wait_s, forbidden)
        await asyncio.sleep(wait_s)


async def _note_restore(api: client.Client, path: str, version: str, params: dict[str, str]) -> None:
    """Count a restore from a backup if the server is behind a version that it gave us.

    Such a server accepts our watch and sends nothing until its versions have passed ours; what changed until then never
    comes. Other kinds may be at versions that it has passed already: whoever sees the restore speaks for all of them.
    """
    restores = api.restores
    latest = await _present(api, path, params)
    if latest.isdigit() and version.isdigit() and int(latest) < int(version) and api.restores == restores:
        api.restores += 1


async def _present(api: client.Client, path: str, params: dict[str, str]) -> str:
    """Return the version of a collection; without a version in the request, no cache that lags answers."""
    page = await api.get(path, **params | {"limit": "1"})
    return str(page["metadata"].get("resourceVersion", ""))


async def _changes(
    api: client.Client,
    path: str,
    version: str,
    lines: Callable[[aiohttp.ClientResponse], AsyncIterator[bytes]],
    read: Reader,
    params: dict[str, str],
) -> AsyncGenerator[tuple[str, Event | None], None]:
    """Watch once from a version on: the version of each event, and the event (None for a bookmark), `Resumed` first."""
    asked = {
        "watch": "1",
        "resourceVersion": version,
        "allowWatchBookmarks": "true",
        "timeoutSeconds": str(int(QUIET_S)),
    } | params
    async with await api.open("GET", path, params=asked) as response:
        yield version, Resumed()
        async for line in lines(response):
            yield read(line)


@functools.cache
def _skimming(fields: type) -> Reader:
    """Return a `_read` that builds only some fields of an object that has changed."""
    decode = msgspec.json.Decoder(msgspec.defstruct("Skimmed", (("type", str), ("object", fields)))).decode

    def read(line: bytes) -> tuple[str, Event | None]:
        try:
            event: Any = decode(line)
            version = str(event.object["metadata"]["resourceVersion"])
        except (ValueError, KeyError, msgspec.DecodeError):
            return _read(line)
        if event.type not in ("ADDED", "MODIFIED"):
            return _read(line)
        return version, Changed(event.object, line, event.type == "ADDED")

    return read


def _read(line: bytes) -> tuple[str, Event | None]:
    """Decode a line of a watch; what is no event counts as a broken connection."""
    try:
        event = orjson.loads(line)
        kind, item = event["type"], event["object"]
        if kind == "ERROR":
            raise errors.from_status(item)
        version = str(item["metadata"]["resourceVersion"])
    except (ValueError, KeyError, TypeError) as error:
        raise aiohttp.ClientPayloadError(f"not a watch event: {line[:200]!r}") from error
    if kind == "BOOKMARK":
        return version, None
    return version, Deleted(item) if kind == "DELETED" else Changed(item)


async def _lines(response: aiohttp.ClientResponse, stall_s: float, gather_s: float) -> AsyncIterator[bytes]:
    """Yield whole lines; a line cut by the end of the stream is dropped, since the next watch sends it again."""
    held, came = b"", deque[float](maxlen=BUSY)
    while True:
        try:
            async with asyncio.timeout(stall_s):
                chunk = await response.content.readany()
        except TimeoutError:
            raise Stalled(f"not even a bookmark came for {stall_s:g} s") from None
        if not chunk:
            return
        held += chunk
        if len(held) > LINE_LIMIT:
            raise aiohttp.ClientPayloadError(f"a watch event of more than {LINE_LIMIT} bytes")
        start, now = 0, time.monotonic()
        while (end := held.find(b"\n", start)) >= 0:  # `split` compares byte by byte
            if end > start:
                came.append(now)
                yield held[start:end]
            start = end + 1
        held = held[start:]
        if gather_s and len(came) == BUSY and now - came[0] < 1.0 and len(chunk) < BACKLOG:
            await gather(response, gather_s)


async def gather(response: aiohttp.ClientResponse, seconds: float) -> None:
    """Wait while events gather in the kernel: each would else wake this process to be decrypted alone."""
    transport = response.connection.transport if response.connection else None
    own: socket.socket | None = transport.get_extra_info("socket") if transport else None
    _wake_at(own, BACKLOG)
    try:
        await asyncio.sleep(seconds)
    finally:
        _wake_at(own, 1)


def _wake_at(own: socket.socket | None, size: int) -> None:
    """Have a socket count as readable once it holds so many bytes."""
    if own is not None:
        with contextlib.suppress(OSError):  # it was closed meanwhile
            own.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)
