"""A whole scheduler against the embedded API server: nodes with slices, classes, and pods that ask for devices."""

import asyncio
import contextlib
import functools
import time
import traceback
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

import orjson
import pytest
import yaml

from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.documents import definitions, registry
from scheduler.controller.writer import background_writes
from scheduler.core.model import names
from scheduler.inputs.workloads import derivations, recognition
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.replica import defects
from tests.patience import patient
from tests.testbed import embedded
from tests.testbed.fleet import nodes, presets

CRD = Path(__file__).parents[2] / "deploy/scheduler/crd.yaml"
PLACEMENT_CRD = yaml.load(CRD.read_text(), Loader=yaml.CSafeLoader)
DOCUMENT_CRDS = [definitions.definition(kind.name, resource) for kind, resource in registry.RESOURCES.items()]
WAIT_S = patient(20.0)
LONG_S = 600
SPIN = 500
GPU_CLASS = "gpu.muster.dev"


def device_class(name: str = GPU_CLASS, kind: str = "gpu") -> dict[str, Any]:
    text = f"device.driver == 'gpu.muster.dev' && device.attributes['gpu.muster.dev'].type == '{kind}'"
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceClass",
        "metadata": {"name": name},
        "spec": {"selectors": [{"cel": {"expression": text}}]},
    }


def template(name: str, count: int, device_class: str = GPU_CLASS, **exactly: Any) -> dict[str, Any]:
    request = {"name": "gpus", "exactly": {"deviceClassName": device_class, "count": count, **exactly}}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": name},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }


def pod(
    name: str, gang: str = "", size: int = 0, claim: str = "eight", gated: bool = True, **annotations: str
) -> dict[str, Any]:
    """Return a pod of an annotated gang; annotation names have "_" for "-" and no prefix."""
    notes = {f"muster.dev/{key.replace('_', '-')}": value for key, value in annotations.items()}
    if gang:
        notes |= {names.GANG_NAME: gang, names.GANG_SIZE: str(size)}
    spec: dict[str, Any] = {
        "containers": [{"name": "main", "image": "test", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}],
        "resourceClaims": [{"name": "devices", "resourceClaimTemplateName": claim}],
    }
    if gated:
        spec["schedulingGates"] = [{"name": names.GATE}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": notes}, "spec": spec}


def on_plugin(item: dict[str, Any], count: int, resource: str = "nvidia.com/gpu") -> dict[str, Any]:
    """Return a pod of `pod` that asks a device plugin in the place of its claim."""
    del item["spec"]["resourceClaims"]
    item["spec"]["containers"][0]["resources"]["limits"] = {resource: str(count)}
    return item


def checked(turn: Callable[[control_loop.ControlLoop], None]) -> Callable[[control_loop.ControlLoop], None]:
    """Have the state of every tracked gang checked after each turn; an illegal one ends the scheduler, and so the test.

    So does a loop that takes turn after turn while no time passes, which only virtual time can show.
    """
    moments: deque[tuple[int, float]] = deque(maxlen=SPIN)

    @functools.wraps(turn)
    def both(loop: control_loop.ControlLoop) -> None:
        turn(loop)
        loop.check()
        moments.append((id(loop), loop.clock()))
        # All count, not only the oldest: that may be of an earlier test, whose loop had the same address and time.
        assert moments.count(moments[-1]) < SPIN, "the control loop spins"

    return both


def compared(reuse: Callable[..., derivations.Derivation | None]) -> Callable[..., derivations.Derivation | None]:
    """Have every gang derived afresh whose derivation is reused; a difference ends the scheduler, and so the test."""

    def every_field(stages: Any) -> list[Any]:  # a gang has fields that == ignores
        return [
            (stage, stage.gang and [getattr(stage.gang, each.name) for each in fields(stage.gang)]) for stage in stages
        ]

    @functools.wraps(reuse)
    def both(before: Any, identity: Any, members: Any, lookups: Any) -> derivations.Derivation | None:
        reused = reuse(before, identity, members, lookups)
        if reused is not None:
            fresh = recognition.recognize(identity, members, *lookups)
            assert every_field(reused.stages) == every_field(fresh), f"gang {identity.key} is stale"
        return reused

    return both


def uncontained(count: Callable[..., None]) -> Callable[..., None]:
    """Have an exception end the scheduler, and so the test, unless the test has injected it."""

    @functools.wraps(count)
    def strict(self: defects.Defects, part: str, error: BaseException, **facts: object) -> None:
        *_, (frame, _) = traceback.walk_tb(error.__traceback__)
        if isinstance(error, AssertionError) or not Path(frame.f_code.co_filename).name.startswith("test_"):
            raise error
        count(self, part, error, **facts)

    return strict


@dataclass(repr=False)  # pytest would print the whole scheduler for a test that fails, which takes minutes
class Cluster:
    """The embedded server with a scheduler that runs beside it."""

    api: client.Client
    server: embedded.Server
    kubeconfig: Path
    folder: Path
    scheduler: app.Scheduler | None = None
    task: asyncio.Task[None] | None = None
    settings: dict[str, Any] = field(default_factory=dict)

    async def start(self, **settings: Any) -> None:
        """Start a scheduler; in tests every turn of its loop is followed by a check."""
        self.settings = {"leader_elect": False, "port": 0, "host": "127.0.0.1", "protect": "nothing", **settings}
        self.scheduler = app.Scheduler(config.Config(**self.settings), self.api, "test")
        self.task = asyncio.create_task(self.scheduler.run())
        ready = asyncio.create_task(self.scheduler.ready.wait())
        await asyncio.wait((self.task, ready), timeout=WAIT_S, return_when=asyncio.FIRST_COMPLETED)
        if self.task.done():
            self.task.result()
        assert ready.done(), "the scheduler is not synced"

    async def stop(self) -> None:
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.task
            self.task = None

    async def kubelet(self) -> None:
        """End pods that are being deleted, as their kubelets would, until cancelled; one that is given long needs it all."""
        news = self.server.store.listen("pods")
        while True:
            news.clear()
            pods = (item["metadata"] for item in self.server.store.of("pods").values())
            ending = [
                each
                for each in pods
                if "deletionTimestamp" in each and each.get("deletionGracePeriodSeconds", 0) < LONG_S
            ]
            for metadata in ending:
                with contextlib.suppress(errors.ApiError):
                    path = paths.of("v1", "pods", metadata["namespace"], metadata["name"])
                    await self.api.delete(path, uid=metadata["uid"], grace_s=0)
            if not ending:
                await news.wait()
            await asyncio.sleep(0.05)

    async def create(self, *items: dict[str, Any], space: str = "default") -> None:
        plurals = {"Pod": "pods", "ResourceClaimTemplate": "resourceclaimtemplates", "ResourceClaim": "resourceclaims"}
        for item in items:
            await self.api.create(paths.of(item["apiVersion"], plurals[item["kind"]], space), item)

    async def manage(self, space: str = "default") -> None:
        """Hand a namespace to Muster, for its pods without the gate."""
        await self.api.patch(
            paths.of("v1", "namespaces", name=space), {"metadata": {"labels": {names.MANAGED: "true"}}}
        )

    async def add_tenant(self, name: str, nominal: int, borrow: int = 0) -> None:
        """Create a Tenant that every namespace may use."""
        spec = {"namespaces": ["*"], "quotas": [{"nominal": nominal, "borrowingLimit": borrow}]}
        await self.api.create(paths.of(names.API_VERSION, "tenants"), {"metadata": {"name": name}, "spec": spec})

    async def own(self, driver: str = "gpu.muster.dev", node: str = "") -> None:
        """Give the ownership taint to the devices of a driver, on one node or on all."""
        selector = {"driver": driver} | ({"pool": node} if node else {})
        spec = {"deviceSelector": selector, "taint": {"key": names.OWNED, "effect": "NoSchedule"}}
        rule = {"metadata": {"name": f"owned-{node or driver}"}, "spec": spec}
        await self.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)

    async def pods(self, space: str = "default") -> dict[str, dict[str, Any]]:
        items, _ = await self.api.list(paths.of("v1", "pods", space))
        return {item["metadata"]["name"]: item for item in items}

    async def placement(self, name: str, space: str = "default") -> dict[str, Any] | None:
        try:
            placement: dict[str, Any] = await self.api.get(paths.of(names.API_VERSION, names.PLURAL, space, name))
        except errors.ApiError as error:
            if error.missing:
                return None
            raise
        return placement

    async def claims(self, space: str = "default") -> dict[str, list[str]]:
        """Return the devices of every allocated claim by the pod that owns it."""
        items, _ = await self.api.list(paths.of(paths.RESOURCE, "resourceclaims", space))
        given = {}
        for item in items:
            allocation = (item.get("status") or {}).get("allocation")
            if allocation:
                owner = item["metadata"]["ownerReferences"][0]["name"]
                given[owner] = [f"{row['pool']}/{row['device']}" for row in allocation["devices"]["results"]]
        return given

    async def until(self, ask: Callable[[], Awaitable[Any]], wait_s: float = WAIT_S) -> Any:
        """Ask until the answer is true. Requests are costly, so a long wait asks less often while no object changes."""
        began = time.monotonic()
        while True:
            if self.task is not None and self.task.done():
                self.task.result()
            version, answer = self.server.store.version, await ask()
            if answer:
                return answer
            waited_s = time.monotonic() - began
            assert waited_s < wait_s, "it did not happen in time"
            for _ in range(min(1 + int(waited_s), 10)):
                await asyncio.sleep(0.02)
                if self.server.store.version != version:
                    break

    def further_causes(self, gang: str) -> tuple[str, ...]:
        """Return the causes that the message of a gang only counts. The gang may be in any namespace."""
        tracked = self.scheduler.loop.tracked.values() if self.scheduler and self.scheduler.loop else ()
        return next((each.status.about.further for each in tracked if each.workload.identity.name == gang), ())

    async def bound(self, *wanted: str, space: str = "default") -> dict[str, str]:
        """Wait until pods are bound, and the scheduler knows that; return their nodes."""

        async def ask() -> dict[str, str] | None:
            pods = await self.pods(space)
            where = {name: pods[name]["spec"].get("nodeName", "") for name in wanted if name in pods}
            return where if len(where) == len(wanted) and all(where.values()) and self._knows(where, space) else None

        result: dict[str, str] = await self.until(ask)
        return result

    async def refuse(self, name: str, why: str = "0/4 nodes are available") -> None:
        """Do what kube-scheduler does with a released pod that it can't bind."""

        async def ungated() -> bool:
            return not (await self.pods())[name]["spec"].get("schedulingGates")

        await self.until(ungated)
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": why}
        path = paths.of("v1", "pods", "default", name, "status")
        await self.api.patch(path, {"status": {"conditions": [condition]}})

    async def only(self, *wanted: str, space: str = "default") -> None:
        """Wait until the namespace has these pods and no other: those of an evicted gang end one after the other."""

        async def ask() -> bool:
            return set(await self.pods(space)) == set(wanted)

        await self.until(ask)

    def _knows(self, bound: Iterable[str], space: str) -> bool:
        """Return whether a scheduler that runs has seen that pods are bound, and has looked at their gangs since."""
        loop = self.scheduler.loop if self.scheduler is not None and self.task is not None else None
        if loop is None:
            return True
        pods = [loop.cache.pod((space, name)) for name in bound]
        return all(pod is not None and pod.node for pod in pods) and not loop.cache.pending.wake.is_set()


@contextlib.asynccontextmanager
async def cluster(folder: Path, fleet: str = "hgx-h100=4", version: str = "1.38") -> AsyncIterator[Cluster]:
    """Start the server with a fleet; the scheduler is started by the test."""
    async with embedded.Server(version) as server:
        path = server.kubeconfig(folder / "kubeconfig")
        async with await client.Client.connect(path) as api:
            for each in (PLACEMENT_CRD, *DOCUMENT_CRDS):
                await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), each)
            for item in (device_class(), device_class("mig.muster.dev", "mig")):
                await api.create(paths.of(paths.RESOURCE, "deviceclasses"), item)
            if fleet:
                machines = presets.read(fleet)
                await furnish(api, (nodes.classes(machines), *nodes.bodies(machines, int(version.split(".")[1]))))
            home = Cluster(api, server, path, folder)
            for count, name in ((1, "one"), (2, "two"), (4, "four"), (8, "eight")):
                await home.create(template(name, count))
            kubelet = asyncio.create_task(home.kubelet())
            try:
                yield home
            finally:
                kubelet.cancel()
                await asyncio.gather(kubelet, return_exceptions=True)
                await home.stop()


def busy(monkeypatch: pytest.MonkeyPatch, writer: type, method: str, times: int) -> list[tuple[Any, ...]]:
    """Have the API server be too busy for the first writes of a kind; return those that it refused."""
    original, refused = getattr(writer, method), []

    async def write(self: Any, *what: Any) -> None:
        if len(refused) < times:
            refused.append(what)
            raise errors.ApiError(429, "TooManyRequests", "please try again later")
        await original(self, *what)

    monkeypatch.setattr(background_writes, "AGAIN_S", 0.1)
    monkeypatch.setattr(writer, method, write)
    return refused


async def fail(home: Cluster, node: str) -> None:
    """Let a machine stop, and its cloud take its Node away."""
    path = f"/api/v1/nodes/{node}"
    await home.api.patch(f"{path}/status", {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})
    await home.api.delete(path)


async def furnish(api: client.Client, bodies: Iterable[tuple[nodes.Body, ...]]) -> None:
    """Create nodes, Ready, and their slices."""
    for member in bodies:
        for body in member:
            item = orjson.loads(body.data)
            if body.path == nodes.NODES:
                item["spec"].pop("taints", None)
                item.setdefault("status", {})["conditions"] = [{"type": "Ready", "status": "True"}]
            await api.create(body.path, item)
            if body.path == nodes.NODES:
                await api.patch(f"{body.path}/{body.name}/status", {"status": item["status"]})


control_loop.ControlLoop.turn = checked(control_loop.ControlLoop.turn)  # type: ignore[method-assign]
defects.Defects.count = uncontained(defects.Defects.count)  # type: ignore[method-assign]
derivations.reuse = compared(derivations.reuse)
