"""What the tests of assumptions do to a cluster: pods, claims, allocations, and waits with deadlines."""

import asyncio
import contextlib
import datetime
import json
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from tests.patience import patient
from tests.testbed import bodies, clusters
from tests.testbed.machine import process

DRIVER = "gpu.test.muster.dev"
NODES = ("kw-0", "kw-1", "kw-2")
FINALIZER = "resource.kubernetes.io/delete-protection"
GATE = "muster.dev/placement"
WAIT_S = patient(20.0)
STILL_S = 3.0  # how long "it does not happen" is watched; a bind takes 0.1 s, a first retry one second


@dataclass(frozen=True, slots=True)
class World:
    """One namespace in one cluster."""

    home: clusters.Cluster
    api: client.Client
    namespace: str

    @classmethod
    @contextlib.asynccontextmanager
    async def open(cls, home: clusters.Cluster, api: client.Client) -> AsyncIterator[Self]:
        """Make a namespace and wait for its service account; take away its pods and claims at the end."""
        name = f"a-{uuid.uuid4().hex[:8]}"
        await api.create(paths.of("v1", "namespaces"), {"metadata": {"name": name}})
        made = cls(home, api, name)
        await made.until(lambda: made.get("serviceaccounts", "default"))
        try:
            yield made
        finally:
            await api.delete(made.path("pods"), grace_s=0)  # one by one, a controller may take one away first
            for claim in (await api.list(made.path("resourceclaims")))[0]:
                with contextlib.suppress(errors.ApiError):
                    await made.free(claim["metadata"]["name"])
            await api.delete(paths.of("v1", "namespaces", "", name))

    @property
    def minor(self) -> int:
        return self.home.kubernetes.minor

    def path(self, plural: str, name: str = "", sub: str = "") -> str:
        group = paths.RESOURCE if plural.startswith("resourceclaim") else "v1"
        return paths.of(group, plural, self.namespace, name, sub)

    async def create(self, obj: Mapping[str, Any]) -> Any:
        plural = {"Pod": "pods", "ResourceClaim": "resourceclaims", "ResourceClaimTemplate": "resourceclaimtemplates"}
        return await self.api.create(self.path(plural[obj["kind"]]), obj)

    async def get(self, plural: str, name: str) -> Any:
        """Return an object, or None where there is none."""
        try:
            return await self.api.get(self.path(plural, name))
        except errors.ApiError as error:
            if error.missing:
                return None
            raise

    async def until(self, ask: Callable[[], Awaitable[Any]], deadline_s: float = WAIT_S) -> Any:
        """Ask until the answer is true, and return it."""
        began, answer = time.monotonic(), None
        while time.monotonic() - began < deadline_s:
            if answer := await ask():
                return answer
            await asyncio.sleep(0.05)
        raise AssertionError(f"not within {deadline_s:g} s; the last answer was {answer!r}")

    async def bound(self, pod: str, deadline_s: float = WAIT_S) -> Any:
        """Wait until a pod is bound, and return it."""

        async def ask() -> Any:
            item = await self.get("pods", pod)
            return item if item and item["spec"].get("nodeName") else None

        return await self.until(ask, deadline_s)

    async def never_bound(self, pod: str, still_s: float = STILL_S) -> None:
        began = time.monotonic()
        while time.monotonic() - began < still_s:
            item = await self.get("pods", pod)
            assert not item["spec"].get("nodeName"), f"{pod} was bound to {item['spec']['nodeName']}"
            await asyncio.sleep(0.1)

    async def claim_of(self, pod: str) -> str:
        """Wait until the claim of a pod's template exists, and return its name."""

        async def ask() -> Any:
            statuses = ((await self.get("pods", pod))["status"]).get("resourceClaimStatuses") or []
            return statuses[0].get("resourceClaimName") if statuses else None

        return str(await self.until(ask))

    async def allocate(
        self,
        name: str,
        node: str,
        devices: Sequence[str],
        stamp: bool = True,
        finalizer: bool = True,
        driver: str = DRIVER,
        **more: Any,
    ) -> Any:
        """Allocate a claim by hand, in the order that the API wants: finalizer, then status. Results get `more` fields."""
        if finalizer:
            claim = await self.get("resourceclaims", name)
            claim["metadata"]["finalizers"] = [FINALIZER]
            await self.api.replace(self.path("resourceclaims", name), claim)
        claim = await self.get("resourceclaims", name)
        results = [{"request": "gpu", "driver": driver, "pool": node, "device": device, **more} for device in devices]
        term = bodies.pinned(node)["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        claim["status"] = {"allocation": {"devices": {"results": results}, "nodeSelector": term}}
        if stamp:
            claim["status"]["allocation"]["allocationTimestamp"] = now()
        return await self.api.replace(self.path("resourceclaims", name, "status"), claim)

    async def free(self, name: str) -> None:
        """Take an allocation back, whoever holds it, and drop the finalizer."""
        await self.api.patch(self.path("resourceclaims", name, "status"), {"status": None})
        await self.api.patch(self.path("resourceclaims", name), {"metadata": {"finalizers": None}})

    async def devices(self, claim: str) -> list[str]:
        item = await self.get("resourceclaims", claim)
        allocation = (item.get("status") or {}).get("allocation") or {"devices": {"results": []}}
        return [result["device"] for result in allocation["devices"]["results"]]

    async def ungate(self, pod: str, node: str = "") -> Any:
        """Remove the gates of a pod and pin it, in one update."""
        item = await self.get("pods", pod)
        item["spec"]["schedulingGates"] = []
        if node:
            item["spec"]["affinity"] = bodies.pinned(node)
        return await self.api.replace(self.path("pods", pod), item)

    async def refused(self, request: Awaitable[Any]) -> errors.ApiError:
        """Return the error of a request that has to be refused."""
        try:
            done = await request
        except errors.ApiError as error:
            return error
        raise AssertionError(f"the API server accepted it: {json.dumps(done)[:500]}")


def add_nodes(home: clusters.Cluster) -> None:
    """Create `NODES` with eight devices each, and wait until all of them take pods."""
    devices = [f"gpu-{index}" for index in range(8)]
    items = [bodies.device_class("gpu.test", DRIVER), *map(node, NODES)]
    items += [bodies.resource_slice(f"{name}-s", DRIVER, name, devices) for name in NODES]
    home.kubectl("create", "-f", "-", stdin="\n---\n".join(map(text, items)))
    home.wait_ready(NODES)
    taints = "get", "nodes", "-o", "jsonpath={.items[*].spec.taints}"
    assert any(not home.kubectl(*taints).strip() for _ in process.until(20)), home.kubectl(*taints)


def now() -> str:
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def text(obj: JsonDict) -> str:
    return json.dumps(obj)


def node(name: str) -> JsonDict:
    """Return a node for kwok."""
    room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
    meta = {
        "name": name,
        "annotations": {"kwok.x-k8s.io/node": "fake"},
        "labels": {"kubernetes.io/hostname": name, "muster.dev/rack": f"rack-{name[-1]}"},
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": meta, "status": {"allocatable": room, "capacity": room}}
