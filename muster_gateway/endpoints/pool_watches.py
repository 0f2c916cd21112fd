"""Follows what the endpoints of pools depend on, and publishes the view of them and the pods that have ended."""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog

from muster_gateway.endpoints import pool_pods, pool_views
from scheduler.common import bad_input, document
from scheduler.common.apiserver import client, errors, paths, served_versions, watch
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.tasks import wait_for_event

PAUSE_S = 0.1
"""At least so long between two publications."""

CONFIRM_S = 10.0
"""What has not changed is published again after this, so that workers know that it still holds."""

LEASE_S = 30.0
"""What is published holds for so long without being published again, unless the server is away."""

UNSERVED_KIND_RETRY_S = 60.0
"""After this a kind is asked for again that the server did not have, or that we might not read; earlier if the server has other
API versions by then.
"""

DEVICES_S = 600.0
"""Devices hold for so long after their last news, unless the policy says otherwise."""

DAY_S = 86_400.0
"""Ended pods are remembered for this long; their tokens are at most as old."""

MAX_ENDED = 200_000

type Publish = Callable[[str, Any, float], None]
"""Gets topic, value, and until when the value is known to be true: a time that has passed while the server is away."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of objects: the field of `pool_views.ClusterObjects` that it is for, and its versions, the best first."""

    field: str
    plural: str
    versions: tuple[str, ...]


RESOURCE = "resource.k8s.io"
KINDS = (
    Kind("pools", "inferencepools", ("inference.networking.k8s.io/v1",)),
    Kind("pools", "inferencepools", ("inference.networking.x-k8s.io/v1alpha2",)),
    Kind("pods", "pods", ("v1",)),
    Kind("claims", "resourceclaims", (f"{RESOURCE}/v1",)),
    Kind("slices", "resourceslices", (f"{RESOURCE}/v1",)),
    Kind(
        "taint_rules", "devicetaintrules", tuple(f"{RESOURCE}/{version}" for version in ("v1", "v1beta2", "v1alpha3"))
    ),
)
OBJECT_KINDS = {
    "InferencePool": "pools",
    "Pod": "pods",
    "ResourceClaim": "claims",
    "ResourceSlice": "slices",
    "DeviceTaintRule": "taint_rules",
}


NEEDED = ("pools", "pods")
"""Without these there are no endpoints. The others are left out while they can't be read."""


class ClusterFileError(bad_input.BadInput):
    """A file of objects that can't be read."""


@dataclass(slots=True, eq=False)
class _InformerStore:
    """The objects of one kind.

    Attributes
    ----------
    is_settled : bool
        They were listed once, or can't be had.
    stale_since : float or None
        Since when the server has not been reached.
    is_reported : bool
        That is logged.
    """

    kind: Kind
    items: dict[str, JsonDict] = field(default_factory=dict)
    is_settled: bool = False
    stale_since: float | None = None
    is_reported: bool = False

    @property
    def is_needed(self) -> bool:
        return self.kind.field in NEEDED


class PoolWatches:
    """Watches the API server for changes to pools, pods and devices.

    Parameters
    ----------
    publish : callable
        For the topics ``endpoints`` and ``pods``.
    ended : mapping of str to float
        UIDs of pods that had ended when the last process stopped, and when.
    devices_s : callable
        For how many seconds devices hold as they were last known; afterwards readiness alone counts.
    """

    def __init__(
        self,
        api: client.Client,
        publish: Publish,
        ended: Mapping[str, float] | None = None,
        devices_s: Callable[[], float] = lambda: DEVICES_S,
    ) -> None:
        self._api, self._publish, self._devices_s = api, publish, devices_s
        self._stores = [_InformerStore(kind) for kind in KINDS]
        self._ended = dict(ended or {})
        self._history = pool_pods.History()
        self._changed = asyncio.Event()
        self._versions = served_versions.ServedVersions(api)

    async def run(self) -> None:
        """Follow and publish until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for mirror in self._stores:
                tasks.create_task(self._follow(mirror))
            tasks.create_task(self._publish_changes())
            tasks.create_task(self._versions.run())

    async def _follow(self, mirror: _InformerStore) -> None:
        """Follow one kind for ever; one that can't be had is logged once."""
        is_logged = False
        while True:
            version = await self._served(mirror, is_logged)
            if version:
                is_logged = False
                try:
                    async for event in watch.follow(self._api, paths.of(version, mirror.kind.plural)):
                        self._take(mirror, event, version)
                except errors.ApiError:  # the kind is gone
                    mirror.items = {}
            is_logged = True
            mirror.is_settled, mirror.stale_since, mirror.is_reported = True, None, False
            self._changed.set()
            await self._versions.wait(UNSERVED_KIND_RETRY_S)

    async def _served(self, mirror: _InformerStore, is_logged: bool) -> str:
        """Return the version in which the server has a kind and lets us read it, "" for none."""
        kind, cause = mirror.kind, ""
        for version in kind.versions:
            try:
                await self._api.get(paths.of(version, kind.plural), limit="1")
            except errors.ApiError as error:
                if error.status not in (401, 403, 404):
                    return version  # the watch knows how to wait
                cause = cause if error.missing and cause else str(error)
            except TimeoutError, OSError:  # those of aiohttp too
                return version
            else:
                return version
        if not is_logged:
            log.warning("a kind is left out", kind=kind.plural, version=kind.versions[0], cause=cause)
        return ""

    def _take(self, mirror: _InformerStore, event: watch.Event, version: str) -> None:
        now = time.time()
        if isinstance(event, watch.Interrupted):
            mirror.stale_since = mirror.stale_since or now
            if event.wait_s and not mirror.is_reported:  # a watch that only stalled is restarted at once
                mirror.is_reported = True
                log.warning("a watch is interrupted", kind=mirror.kind.plural, cause=event.cause)
            mirror.is_settled = mirror.is_settled or not mirror.is_needed
            self._changed.set()
            return
        mirror.stale_since, mirror.is_reported = None, False
        if isinstance(event, watch.Resumed | watch.Bookmark):
            self._changed.set()
            return
        before = mirror.items
        if isinstance(event, watch.Listed):
            mirror.items = {_uid(item): _kept(item, mirror.kind, version) for item in event.items}
            mirror.is_settled = True
            deleted_uids = before.keys() - mirror.items.keys()
        elif isinstance(event, watch.Deleted):
            before.pop(_uid(event.item), None)
            deleted_uids = {_uid(event.item)}
        else:
            before[_uid(event.item)] = _kept(event.item, mirror.kind, version)
            deleted_uids = set()
        if mirror.kind.field == "pods":
            self._ended |= dict.fromkeys(deleted_uids, now)
        self._changed.set()

    async def _publish_changes(self) -> None:
        """Publish what has changed, and from time to time what has not."""
        last: dict[str, tuple[bool, Any]] = {}
        until = 0.0
        while True:
            await wait_for_event(self._changed, CONFIRM_S)
            self._changed.clear()
            if not all(mirror.is_settled for mirror in self._stores):
                continue
            began, now = time.monotonic(), time.time()
            if began >= until:
                last, until = {}, began + CONFIRM_S
            away = [mirror.stale_since or now for mirror in self._stores if mirror.is_needed and mirror.is_reported]
            confirmed = min(away, default=now + LEASE_S)
            try:
                ended = self._recent(now)
                view = await asyncio.to_thread(self._history.view, self._objects(now), ended, now)
                for topic, value in {"endpoints": view, "pods": ended}.items():
                    if last.get(topic) != (bool(away), value):
                        self._publish(topic, value, confirmed)
                        last[topic] = bool(away), value
            except (OSError, *pool_views.UNREADABLE) as error:
                log.exception("endpoints stay as they were published last", problem=str(error))
            await asyncio.sleep(max(PAUSE_S, 4 * (time.monotonic() - began)))  # leaves the processor to others

    def _objects(self, now: float) -> pool_views.ClusterObjects:
        items: dict[str, list[JsonDict]] = {}
        for mirror in self._stores:
            is_old = mirror.stale_since is not None and now - mirror.stale_since > self._devices_s()
            if mirror.is_needed or not is_old:
                items.setdefault(mirror.kind.field, []).extend(mirror.items.values())
        return pool_views.ClusterObjects(**items)

    def _recent(self, now: float) -> dict[str, float]:
        """Return the pods that ended in the last day, and when."""
        recent = [(uid, ended) for uid, ended in self._ended.items() if ended > now - DAY_S]
        self._ended = dict(recent[-MAX_ENDED:])
        return dict(self._ended)


def read_file(path: Path) -> pool_views.ClusterObjects:
    """Read objects from a file: one ``List``, as ``kubectl get -o yaml`` writes it.

    Raises
    ------
    ClusterFileError
    """
    source = document.read(path, ClusterFileError)
    listed = source.value.get("items") if isinstance(source.value, Mapping) else None
    if not isinstance(listed, list):
        raise source.fault(
            ("items",), "a list of objects is missing", remedy="write kind: List, and the objects as items"
        )
    items: dict[str, list[JsonDict]] = {}
    for row, item in enumerate(listed):
        place = ("items", row)
        if not isinstance(item, dict) or not isinstance(item.get("metadata"), dict) or not item["metadata"].get("name"):
            raise source.fault(place, "not an object with a name")
        if item.get("kind") == "Node":  # saved files have them
            continue
        if item.get("kind") not in OBJECT_KINDS:
            remedy = f"use {', '.join(OBJECT_KINDS)}"
            raise source.fault((*place, "kind"), "this kind is not used", item.get("kind"), remedy)
        items.setdefault(OBJECT_KINDS[item["kind"]], []).append(item)
        try:
            pool_views.check(OBJECT_KINDS[item["kind"]], item)
        except pool_views.UNREADABLE as error:
            raise source.fault(place, f"not as the API has it ({type(error).__name__}: {error})") from error
    return pool_views.ClusterObjects(**items)


def publish_file(path: Path, publish: Publish, now: float, history: pool_pods.History | None = None) -> None:
    """Publish the endpoints of a file. The tokens of its pods stay valid, also if a pod is removed from the file."""
    publish("endpoints", (history or pool_pods.History()).view(read_file(path), {}, now), now + LEASE_S)
    publish("pods", {}, now + LEASE_S)


def _uid(item: JsonDict) -> str:
    metadata = item["metadata"]
    return metadata.get("uid") or f"{metadata.get('namespace', '')}/{metadata['name']}"


def _kept(item: JsonDict, kind: Kind, version: str) -> JsonDict:
    """Return what is read of an object: most of a pod is not, and there are many of them.

    Of an unreadable pool, only the metadata is kept, so it has no endpoints. The API server itself checks the types of
    the other kinds.
    """
    item["apiVersion"] = version  # lists leave it out
    item["metadata"].pop("managedFields", None)
    if kind.field == "pools":
        try:
            pool_views.check(kind.field, item)
        except pool_views.UNREADABLE as error:
            namespace, name = item["metadata"].get("namespace"), item["metadata"]["name"]
            log.warning("an unreadable InferencePool has no endpoints", pool=f"{namespace}/{name}", cause=str(error))
            return _only(item, ("apiVersion", "metadata"))
    if kind.field == "pods":
        spec = item.get("spec") or {}
        containers = [_only(container, ("resources",)) for container in spec.get("containers") or ()]
        item["spec"] = _only(spec, ("nodeName", "resourceClaims")) | {"containers": containers}
        statuses = ["phase", "podIP", "conditions", "resourceClaimStatuses", "extendedResourceClaimStatus"]
        statuses += ["containerStatuses"] * pool_pods.has_finished(item)  # they say when
        item["status"] = _only(item.get("status") or {}, statuses)
    return item


def _only(value: Mapping[str, Any], names: Iterable[str]) -> JsonDict:
    return {name: value[name] for name in names if name in value}
