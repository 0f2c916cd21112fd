"""Follows the Node, its pods and its ResourceSlices, and keeps the decision of `ownership` up to date.

Every request is limited to this node. Claims can't be selected by node, so those that its pods name are read one by one.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

import structlog

from dra_driver import event_reasons, ownership, ownership_facts
from dra_driver.claim_lifecycle import claim_owner, claims_api, lasting_conditions
from dra_driver.claims import allocated_claims
from scheduler.common.apiserver import client, errors, paths, watch
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.tasks import wait_for_event
from scheduler.core.model import claims, names, nic_networks

FIRST_S = 10.0
"""How long after the start work waits for the first observation before it is refused."""
RETRY_S = 2.0
TICK_S = 1.0

log = structlog.get_logger()


@dataclass(slots=True)
class _Objects[T]:
    """What `read` makes of the objects that a selector matches; `unread` says why that may not be up to date."""

    path: str
    selector: str
    read: Callable[[JsonObject], T | None]
    items: dict[str, T] = field(default_factory=dict)
    unread: str = "the API server has not answered"

    def take(self, event: watch.Event) -> None:
        self.unread = f"{self.path}: {event.cause}" if isinstance(event, watch.Interrupted) else ""
        match event:
            case watch.Listed(items):
                self.items = {}
                for item in items:
                    self._put(item, self.read(item))
            case watch.Changed(item):
                self._put(item, self.read(item))
            case watch.Deleted(item):
                self._put(item, None)

    def _put(self, item: JsonObject, value: T | None) -> None:
        key = f"{item['metadata'].get('namespace', '')}/{item['metadata']['name']}"
        if value is None:
            self.items.pop(key, None)
        else:
            self.items[key] = value


class _View:
    """The objects of one node, as far as they are read."""

    def __init__(self, api: client.Client, node_name: str, driver: str) -> None:
        self._api, self._node_name, self._driver = api, node_name, driver
        on_node = f"spec.nodeName={node_name}"
        self._nodes = _Objects(
            paths.of("v1", "nodes"), f"metadata.name={node_name}", lambda node: ownership_facts.of_node(node, driver)
        )
        self._pods = _Objects(paths.of("v1", "pods"), on_node, ownership_facts.of_pod)
        self._slices = _Objects(paths.of(paths.RESOURCE, "resourceslices"), on_node, ownership_facts.publisher)
        self.kinds = (self._nodes, self._pods, self._slices)
        # By the pod's UID and the claim's name: an allocation does not change while a pod uses it.
        self._drivers: dict[tuple[str, str], frozenset[str]] = {}

    async def read_claims(self) -> None:
        """Read the claims of new pods; raises `UnreachableError`."""
        named = {(pod.uid, name): pod.namespace for pod in self._pods.items.values() for name in pod.claims}
        self._drivers = {key: drivers for key, drivers in self._drivers.items() if key in named}
        for key in named.keys() - self._drivers.keys():
            path = paths.of(paths.RESOURCE, "resourceclaims", named[key], key[1])
            try:
                self._drivers[key] = ownership_facts.drivers(await claims_api.asked(path, self._api.get(path)))
            except allocated_claims.ClaimError:
                self._drivers[key] = frozenset()

    def facts(self) -> ownership.Facts:
        node = next(iter(self._nodes.items.values()), ownership.Facts(self._driver))
        return replace(
            node,
            publishers=frozenset(self._slices.items.values()),
            pods=tuple(map(self._with_drivers, self._pods.items.values())),
            unread=next(filter(None, self._unread()), ""),
        )

    def rail_patterns(self) -> tuple[str, ...] | None:
        node = next(iter(self._nodes.items.values()), None)
        return None if node is None else nic_networks.parse_rail_patterns(node.annotations.get(names.RAILS, ""))

    def user_namespace_claims(self) -> frozenset[tuple[str, str]]:
        pods = (pod for pod in self._pods.items.values() if pod.in_user_namespace)
        return frozenset((pod.namespace, name) for pod in pods for name in pod.claims)

    def _with_drivers(self, pod: ownership_facts.PodWithClaims) -> ownership.Pod:
        drivers = (driver for name in pod.claims for driver in self._drivers.get((pod.uid, name), ()))
        return replace(pod.pod, drivers=frozenset(drivers))

    def _unread(self) -> Iterable[str]:
        yield from (kind.unread for kind in self.kinds)
        if not self._nodes.items:
            yield f"node {self._node_name} is not known to the API server; is --node-name what the kubelet calls it?"
        for pod in self._pods.items.values():
            if any((pod.uid, name) not in self._drivers for name in pod.claims):
                yield f"the claims of the pod with the UID {pod.uid} are not read"


async def observe(api: client.Client, node_name: str, driver: str = claims.DRIVER) -> ownership.Ownership:
    """Return who owns a node now; if the API server does not say, the result is not `known` and names the error."""
    view = _View(api, node_name, driver)
    try:
        for kind in view.kinds:
            items, version = await claims_api.asked(kind.path, api.list(kind.path, fieldSelector=kind.selector))
            kind.take(watch.Listed(items, version))
        await view.read_claims()
    except (allocated_claims.ClaimError, claim_owner.UnreachableError) as error:
        return ownership.decide(replace(view.facts(), unread=str(error)))
    return ownership.decide(view.facts())


class Observer:
    """Keeps the ownership decision in `current` and reports its changes, while `run` runs.

    Parameters
    ----------
    note : function
        Records an Event about the node.
    """

    def __init__(
        self,
        api: client.Client,
        node_name: str,
        driver: str,
        note: lasting_conditions.RecordEvent,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.current = ownership.UNOBSERVED
        self._api, self._note, self._clock = api, note, clock
        self._view = _View(api, node_name, driver)
        self._listeners: list[Callable[[], None]] = []
        self._news = asyncio.Event()
        self._observed = asyncio.Event()
        self._first_until = time.monotonic() + FIRST_S
        self._reported: set[tuple[ownership.Kind, str]] = set()
        self._reported_at = 0.0
        self._publishers: frozenset[str] = frozenset()
        self._rail_patterns: tuple[str, ...] | None = None
        self._user_namespace_claims: frozenset[tuple[str, str]] = frozenset()

    def add_listener(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever `current` is another."""
        self._listeners.append(changed)

    def publishers(self) -> frozenset[str]:
        """Return the drivers that publish devices of the node; for any thread."""
        return self._publishers

    def user_namespace_claims(self) -> frozenset[tuple[str, str]]:
        """Return namespace and name of the claims of pods with ``hostUsers: false``; for any thread."""
        return self._user_namespace_claims

    def rail_patterns(self) -> tuple[str, ...] | None:
        """Return the administrator's names for the rails, or None while the Node is not known; for any thread."""
        return self._rail_patterns

    async def decision(self) -> ownership.Ownership:
        """Return `current`; just after the start, wait for the first observation."""
        if not self._observed.is_set():
            await wait_for_event(self._observed, self._first_until - time.monotonic())
        return self.current

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for kind in self._view.kinds:
                group.create_task(self._follow(kind.path, kind.selector, kind.take))
            group.create_task(self._read_claims())
            while True:
                await asyncio.sleep(TICK_S)
                if self.current.stands_by:  # waiting times end, and Events expire
                    self._decide()

    async def _follow(self, path: str, selector: str, take: Callable[[watch.Event], None]) -> None:
        while True:
            try:
                async for event in watch.follow(self._api, path, fieldSelector=selector):
                    take(event)
                    self._news.set()
                    self._decide()
            except errors.ApiError as error:  # the kind is not served
                take(watch.Interrupted(str(error), RETRY_S))
                await asyncio.sleep(RETRY_S)

    async def _read_claims(self) -> None:
        while True:
            await self._news.wait()
            self._news.clear()
            try:
                await self._view.read_claims()
            except claim_owner.UnreachableError as error:
                log.warning("the claims of the node's pods are not read yet", error=str(error))
                await asyncio.sleep(RETRY_S)
                self._news.set()
            self._decide()

    def _decide(self) -> None:
        before, facts = self.current, self._view.facts()
        self.current, self._publishers = ownership.decide(facts, before, self._clock()), facts.publishers
        self._rail_patterns = self._view.rail_patterns()
        self._user_namespace_claims = self._view.user_namespace_claims()
        if self.current.known:
            self._observed.set()
            self._report()
        elif self.current != before:
            log.info("the driver waits for the API server", reason=self.current.reason)
        if self.current != before:
            for changed in self._listeners:
                changed()

    def _report(self) -> None:
        """Record an Event when the causes change, but not for each pod that comes or goes, and before the last one expires."""
        causes, now = {(cause.kind, cause.owner) for cause in self.current.causes}, self._clock()
        if causes == self._reported and (not causes or now - self._reported_at < lasting_conditions.AGAIN_S):
            return
        self._reported, self._reported_at = causes, now
        if causes:
            self._note(event_reasons.STANDING_BY, self.current.message)
        else:
            self._note(
                event_reasons.TOOK_OVER,
                "No device plugin or other DRA driver serves the node's GPUs: Muster's driver serves them now",
            )
