"""List and watch a collection, reconnecting as needed, like client-go's reflector.

Events arrive in the server's order. If the resource version has expired, a new `Listed` event follows, and the consumer
must replace its whole cache with it.
"""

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

from scheduler.common import object_json
from scheduler.common.apiserver import client, errors
from scheduler.common.apiserver.backoffs import Backoff

QUIET_S = 300.0  # the `timeoutSeconds` of a watch
STALL_S = 75.0  # a connection silent for this long is dead: kube-apiserver sends a bookmark every 60 s
SOON_S = 5.0  # a watch that ends sooner than this without an event is a failure, not a time limit
TRIES = 5  # consecutive failures before relisting
PAUSES = Backoff(0.1, 10.0, jitter=0.5)
LINE_LIMIT = 16 << 20  # bytes; an object in etcd is at most 1.5 MiB
BRIEF_S = 3  # kube-apiserver sends a bookmark two seconds before a watch ends, and none for a shorter watch
BUSY = 50  # events per second at which a watch counts as busy
BACKLOG = 64 << 10  # bytes; after a chunk this large, more data may be waiting behind aiohttp's buffer


@dataclass(frozen=True, slots=True)
class Listed:
    """A full list of objects, or of their projections. It replaces all earlier state."""

    items: list[Any]
    version: str


@dataclass(frozen=True, slots=True)
class Changed:
    """An object was added or modified.

    Attributes
    ----------
    line : bytes
        The raw watch event. It is set only if `item` was partially decoded.
    new : bool
        Whether a partially decoded event has the type ADDED.
    """

    item: dict[str, Any]
    line: bytes = b""
    new: bool = False

    def whole(self) -> dict[str, Any]:
        """Return the fully decoded object of this watch event.

        Raises `ValueError` if a field skipped earlier is invalid JSON.
        """
        if not self.line:
            return self.item
        whole: dict[str, Any] = object_json.checked(object_json.parsed(self.line)["object"])
        return whole


@dataclass(frozen=True, slots=True)
class Deleted:
    """One object is gone; `item` is its last state."""

    item: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Interrupted:
    """The watch failed and will be retried after `wait_s`.

    `forbidden` means that an RBAC permission is missing, which retrying does not fix.
    """

    cause: str
    wait_s: float
    forbidden: bool = False


@dataclass(frozen=True, slots=True)
class Resumed:
    """The watch is open again after an interruption; what was missed meanwhile follows."""


@dataclass(frozen=True, slots=True)
class Bookmark:
    """All changes up to this resource version have been delivered."""

    version: str


type Event = Listed | Changed | Deleted | Interrupted | Resumed | Bookmark

type Reader = Callable[[bytes], tuple[str, Event | None]]
"""Decodes a line of a watch into the version that it has reached, and its event; a bookmark has none."""


class Stalled(Exception):
    """Nothing came through an open watch for too long."""


class Behind(Exception):
    """A watch could not be proven up to date, so the caller must relist."""


def version_of(event: Event) -> str:
    """Return the resource version from which to resume after an event, or "" if the event has none."""
    if isinstance(event, Changed | Deleted):
        return str(event.item["metadata"].get("resourceVersion", ""))
    return event.version if isinstance(event, Listed | Bookmark) else ""


async def missed(
    api: client.Client, path: str, version: str, skimmed: type | None = None, **params: str
) -> AsyncIterator[Event]:
    """Catch up from `version`: yield at least all changes made before this call, and then stop.

    A consistent list with limit 1 gives the current resource version. Watches are ordered, so an event or bookmark at
    that version proves that nothing earlier is missing, however much the watch lagged.

    Raises
    ------
    Behind
        `TRIES` watches did not catch up, `version` has expired, or the server was restored from a backup.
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
    except (*errors.FAILED, Stalled, ValueError) as error:  # aggregated APIs may have non-numeric versions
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
    """List a collection and then yield its changes indefinitely. Raises `ApiError` 404 if the kind is not served.

    Parameters
    ----------
    gather_s : float
        How long events accumulate while the watch is `BUSY`. Batches are cheaper than single events.
    skimmed : TypedDict, optional
        The fields to decode of changed objects, including `metadata.resourceVersion`. None decodes all.
    project : callable, optional
        Converts each object for `Listed`. It is also called for lists that fail midway.
    **params : str
        Query parameters. With `resourceVersion`, the watch resumes there without a first list ("" still lists), and
        bookmarks are yielded so that the caller can stop and resume later.

    Notes
    -----
    After an interruption the watch resumes from the last version received, bookmarks included. It relists only after an
    expired version, a restore from backup, or `TRIES` consecutive failures. The backoff doubles from 0.1 s to 10 s with
    jitter, and honors Retry-After. A successful list alone does not reset the backoff.

    A stalled watch is restarted immediately. It may have been healthy: kube-apiserver may send no bookmarks for a kind
    that never changes.
    """
    resumable = "resourceVersion" in params
    version, failures, stalls = params.pop("resourceVersion", ""), 0, 0
    lines = functools.partial(_lines, stall_s=stall_s, gather_s=gather_s)
    read = _read if skimmed is None else _skimming(skimmed)
    restores, expected = api.restores, True  # the last watch ended as expected, by its time limit
    while True:
        asked_s, began, forbidden, is_throttled = None, time.monotonic(), False, False
        try:
            if version and not expected and api.restores == restores:
                await _note_restore(api, path, version, params)
            if api.restores != restores:
                version, restores = "", api.restores
            expected = False
            if not version:
                items, version = await (api.projected(path, project, **params) if project else api.list(path, **params))
                yield Listed(items, version)
                del items  # free the list, which would otherwise live as long as the watch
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
            is_throttled = error.status == 429
            if error.expired or error.missing:
                version = ""
        except errors.UNANSWERED as error:
            cause = f"{type(error).__name__}: {error}"
        failures += 1
        if failures % TRIES == 0 and not is_throttled:  # a list would only add to the server's load
            version = ""
        wait_s = (
            0.0 if failures == 1 and not version and asked_s is None else max(asked_s or 0.0, PAUSES.pause_s(failures))
        )
        yield Interrupted(cause, wait_s, forbidden)
        await asyncio.sleep(wait_s)


async def _note_restore(api: client.Client, path: str, version: str, params: dict[str, str]) -> None:
    """Increment `api.restores` if the server's version is below `version`, which indicates a restore from backup.

    A restored server accepts the watch but drops all changes until its version passes ours. Watches of other kinds may
    be unable to detect the restore, so the shared counter makes all of them relist.
    """
    restores = api.restores
    latest = await _present(api, path, params)
    if latest.isdigit() and version.isdigit() and int(latest) < int(version) and api.restores == restores:
        api.restores += 1


async def _present(api: client.Client, path: str, params: dict[str, str]) -> str:
    """Return a collection's current resource version, from a consistent read."""
    page = await api.get(path, **params | {"limit": "1"})
    return str(page["metadata"].get("resourceVersion", ""))


async def _changes(
    api: client.Client,
    path: str,
    version: str,
    lines: Callable[[aiohttp.ClientResponse], AsyncIterator[bytes]],
    read: Reader,
    params: dict[str, str],
) -> AsyncGenerator[tuple[str, Event | None]]:
    """Run one watch request, and yield (resource version, event). `Resumed` comes first; a bookmark's event is None."""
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
    """Return a watch line decoder that decodes only `fields` of added and modified objects."""
    decode = msgspec.json.Decoder(msgspec.defstruct("Skimmed", (("type", str), ("object", fields)))).decode

    def read(line: bytes) -> tuple[str, Event | None]:
        try:
            event: Any = decode(line)
            version = str(event.object["metadata"]["resourceVersion"])
        except ValueError, KeyError, RecursionError, msgspec.DecodeError:
            return _read(line)
        if event.type not in ("ADDED", "MODIFIED"):
            return _read(line)
        return version, Changed(event.object, line, event.type == "ADDED")

    return read


def _read(line: bytes) -> tuple[str, Event | None]:
    """Decode a watch line into (resource version, event). A malformed line is treated as a broken connection."""
    try:
        event = object_json.parsed(line)
        kind, item = event["type"], object_json.checked(event["object"])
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
    buffered, came = b"", deque[float](maxlen=BUSY)
    while True:
        try:
            async with asyncio.timeout(stall_s):
                chunk = await response.content.readany()
        except TimeoutError:
            raise Stalled(f"not even a bookmark came for {stall_s:g} s") from None
        if not chunk:
            return
        buffered += chunk
        if len(buffered) > LINE_LIMIT:
            raise aiohttp.ClientPayloadError(f"a watch event of more than {LINE_LIMIT} bytes")
        start, now = 0, time.monotonic()
        while (end := buffered.find(b"\n", start)) >= 0:  # `split` compares byte by byte
            if end > start:
                came.append(now)
                yield buffered[start:end]
            start = end + 1
        buffered = buffered[start:]
        if gather_s and len(came) == BUSY and now - came[0] < 1.0 and len(chunk) < BACKLOG:
            await gather(response, gather_s)


async def gather(response: aiohttp.ClientResponse, seconds: float) -> None:
    """Sleep while events accumulate in the socket buffer, so that each does not wake the process to be decrypted."""
    transport = response.connection.transport if response.connection else None
    own: socket.socket | None = transport.get_extra_info("socket") if transport else None
    _wake_at(own, BACKLOG)
    try:
        await asyncio.sleep(seconds)
    finally:
        _wake_at(own, 1)


def _wake_at(own: socket.socket | None, size: int) -> None:
    """Set `SO_RCVLOWAT`, so that the socket becomes readable only once it holds `size` bytes."""
    if own is not None:
        with contextlib.suppress(OSError):  # it was closed meanwhile
            own.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)
