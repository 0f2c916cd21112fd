"""A cluster with everybody who works on it: kubelets, controllers of workloads, users, operators."""

import asyncio
import contextlib
import copy
import functools
import itertools
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from scheduler.common.apiserver import served_versions, timestamps, watch
from scheduler.controller.documents import files
from scheduler.core.model import names
from scheduler.programs.service import app, config
from scheduler.programs.service.metrics import requests
from scheduler.programs.service.replica import forecast_workers, forecasts, saved_state
from tests.support import live
from tests.testbed import embedded
from tests.testbed.embedded import failure, server, watches
from tests.testbed.embedded.requests.paths import Target

type Item = dict[str, Any]
MERGE = "application/merge-patch+json"
CLAIMS = "resourceclaims.resource.k8s.io"
TEMPLATES = "resourceclaimtemplates.resource.k8s.io"
GROUPS = "podgroups.scheduling.k8s.io"
RECORDS = "gangplacements.muster.dev"
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
GPU = "nvidia.com/gpu"
SLOW = "test/slow"
UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}
CORDONED = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
SERVICE = {"key": "ops.example/service", "effect": "NoSchedule"}
UNOWNED = ("bare", "group", "marked")
DAY_S = 86_400.0
DONE = ("Succeeded", "Failed")

END_S = 2.0
"""A program ends so long after it was asked to."""

LOST_S = 300.0
"""Pods of a node that does not answer are deleted after this, and of a node that is gone after a fifth of it."""

BIND_S = 3.0
"""kube-scheduler takes so long for a pod without a pin, so that its node can close before."""

REMAKE_S = 10.0
"""The Job controller waits so long before it makes the next pod after one that failed."""


@dataclass(frozen=True)
class Gang:
    """What a user creates; `least` is the minimum of an elastic gang, 0 for none.

    A gang with a `group` shares that PodGroup with others, and they need so many pods `together`.
    One with a `resource` asks a device plugin for it, and has no claims.
    """

    name: str
    kind: str
    size: int
    gpus: int
    priority: int = 0
    tenant: str = ""
    least: int = 0
    driver: bool = False
    level: str = ""
    node: str = ""
    group: str = ""
    together: int = 0
    resource: str = ""


@dataclass(repr=False)  # pytest would print the whole cluster for an assertion that fails, which takes many minutes
class MockCluster:
    """The players write straight into the store: what fails on the way to the API server fails for the scheduler only."""

    home: live.Cluster
    settings: dict[str, Any]
    quotas: dict[str, int] = field(default_factory=dict)
    gangs: dict[str, Gang] = field(default_factory=dict)
    away: dict[str, list[Item]] = field(default_factory=dict)
    failing: list[int] = field(default_factory=list)
    made: Counter[str] = field(default_factory=Counter)
    namespace: str = "default"
    _numbers: Iterator[int] = field(default_factory=itertools.count)
    _remade_at: dict[str, float] = field(default_factory=dict)
    _ended_at: dict[str, float] = field(default_factory=dict)
    _lost_at: dict[str, float] = field(default_factory=dict)
    _bound_at: dict[str, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.server: embedded.Server = self.home.server
        self.store = self.server.store
        answer = self.server._answer

        def fail_or(request: Any, target: Any, body: Any) -> tuple[int, Any]:
            if self.failing and request.method != "GET" and target.kind.plural != "events":
                code = self.failing.pop(0)
                words = {409: "Conflict", 429: "TooManyRequests", 500: "InternalError"}
                raise failure.Failure(code, words[code], "try again")
            return answer(request, target, body)

        self.server._answer = fail_or  # type: ignore[method-assign]

    @property
    def effective_settings(self) -> config.Config:
        """The settings of the next scheduler, with their defaults."""
        return config.Config(**self.settings)

    def install(self) -> None:
        """Create what the chart has for the scheduler."""
        self.create("namespaces", {"metadata": {"name": config.Config().namespace}})
        kind = self.target("configmaps").kind
        for name in (saved_state.NAME, files.RECORD):
            kept = {"metadata": {"name": name, "namespace": config.Config().namespace}}
            self.server.objects.create(Target(kind, config.Config().namespace), kept, "town")

    def own_devices(self) -> None:
        """Taint all devices as ours: lone pods without a controller then get no pin, and are bound here."""
        spec = {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": {"key": names.OWNED, "effect": "NoSchedule"}}
        self.create("devicetaintrules.resource.k8s.io", {"metadata": {"name": "owned"}, "spec": spec})
        bind = self.server.controllers._bind
        self.server.controllers._bind = lambda pod: "" if _is_loose(pod) else bind(pod)  # type: ignore[method-assign]

    # The API, from inside.

    def within(self, namespace: str) -> MockCluster:
        """Return the same cluster, for objects of another namespace."""
        other = copy.copy(self)
        other.namespace = namespace
        return other

    def get(self, storage: str, name: str) -> Item | None:
        return self.store.get(storage, self.namespace, name)

    def of(self, storage: str) -> list[Item]:
        return list(self.store.of(storage).values())

    def target(self, storage: str, name: str = "", sub: str = "") -> Target:
        kind = next(kind for kind in self.server.objects.served.values() if kind.storage == storage)
        return Target(kind, self.namespace if kind.namespaced else "", name, sub)

    def create(self, storage: str, item: Item) -> Item:
        return self.server.objects.create(self.target(storage), item, "town")

    def patch(self, storage: str, name: str, change: Item, sub: str = "") -> None:
        with contextlib.suppress(failure.Failure):
            self.server.objects.patch(self.target(storage, name, sub), change, MERGE, "town")

    def delete(self, storage: str, name: str, grace_s: int | None = None) -> None:
        options = {} if grace_s is None else {"gracePeriodSeconds": grace_s}
        with contextlib.suppress(failure.Failure):
            self.server.objects.delete(self.target(storage, name), options)

    def pods(self, gang: str = "") -> list[Item]:
        """Return the pods of a gang, or all."""
        return [pod for pod in self.of("pods") if not gang or pod["metadata"]["labels"]["gang"] == gang]

    def controller(self, api_version: str, kind: str, name: str) -> Item:
        """Return a reference to an owner that a test plays itself. Its pods would be collected unless some object had its UID."""
        uid = self.of("nodes")[0]["metadata"]["uid"]
        return {"apiVersion": api_version, "kind": kind, "name": name, "uid": uid, "controller": True}

    def node(self, name: str) -> Item | None:
        return self.store.get("nodes", "", name)

    # Users.

    def submit(self, gang: Gang) -> None:
        self.gangs[gang.name] = gang
        if gang.kind == "job":
            spec = {"parallelism": gang.size, "completions": gang.size, "template": {"spec": {"containers": []}}}
            self.create("jobs.batch", {"metadata": {"name": gang.name}, "spec": spec})
        elif gang.kind == "owned":
            self.create("configmaps", {"metadata": {"name": gang.name}})
        elif gang.kind == "group":
            group = {"metadata": {"name": gang.name}, "spec": {"minMember": gang.least or gang.size}}
            self.create("podgroups.scheduling.x-k8s.io", group)
        if gang.group and self.store.get(GROUPS, "default", gang.group) is None:
            rule = {"schedulingPolicy": {"gang": {"minCount": gang.together}}, "priority": gang.priority}
            self.create(GROUPS, {"metadata": {"name": gang.group}, "spec": rule})
        if gang.kind in UNOWNED:
            for _ in range(gang.size):
                self._make(gang)
            if gang.driver:
                self._make(gang, driver=True)
        self.control()

    def _make(self, gang: Gang, driver: bool = False) -> None:
        """Create the next pod of a gang."""
        name = f"{gang.name}-{next(self._numbers)}"
        self.made[gang.name] += 1
        size = gang.size + gang.driver
        notes = {"required_level": gang.level} if gang.level else {}
        if gang.least and gang.kind not in ("group", "marked"):
            notes["min_member"] = str(gang.least)
        annotated = gang.kind in ("bare", "owned") and (size > 1 or gang.driver)
        if gang.driver:
            notes["role"] = "driver" if driver else "worker"
        pod = live.pod(name, gang.name if annotated else "", size, f"gpus-{gang.gpus}", **notes)
        labels = {"gang": gang.name} | ({"driver": "yes"} if driver else {})
        if gang.tenant:
            labels[names.TENANT] = gang.tenant
        if gang.kind == "group":
            labels["scheduling.x-k8s.io/pod-group"] = gang.name
        if gang.kind == "marked":
            marks = {"name": gang.name, "min-available": str(gang.least or gang.size)}
            pod["metadata"]["annotations"] |= {f"gang.scheduling.koordinator.sh/{key}": marks[key] for key in marks}
        if gang.group:
            pod["spec"]["schedulingGroup"] = {"podGroupName": gang.group}
        if driver:
            del pod["spec"]["resourceClaims"]
        elif gang.resource:
            live.on_plugin(pod, gang.gpus, gang.resource)
        pod["metadata"]["labels"] = labels
        pod["spec"]["priority"] = gang.priority
        if gang.node:
            pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": gang.node}
        if gang.kind in ("job", "owned"):
            storage, kind, version = (
                ("jobs.batch", "Job", "batch/v1") if gang.kind == "job" else ("configmaps", "ConfigMap", "v1")
            )
            owner = self.store.get(storage, "default", gang.name)
            assert owner is not None
            reference = {"apiVersion": version, "kind": kind, "name": gang.name, "uid": owner["metadata"]["uid"]}
            pod["metadata"]["ownerReferences"] = [reference | {"controller": True}]
            pod["spec"]["restartPolicy"] = "Never"  # Otherwise an unknown owner's pods are a service.
            if gang.kind == "job":
                labels["batch.kubernetes.io/job-name"] = gang.name
        self.create("pods", pod)

    def resize(self, name: str, size: int) -> None:
        """Scale a Job, whose controller deletes the newest pods that are too many."""
        gang = self.gangs.get(name)
        if gang is None or gang.kind != "job" or any(pod["status"].get("phase") in DONE for pod in self.pods(name)):
            return
        self.gangs[name] = replace(gang, size=size)
        self.patch("jobs.batch", name, {"spec": {"parallelism": size, "completions": size}})
        for pod in [pod for pod in self.pods(name) if not pod["metadata"].get("deletionTimestamp")][size:]:
            self.delete("pods", pod["metadata"]["name"])

    def end(self, name: str) -> None:
        """Delete a gang with its owner."""
        gang = self.gangs.pop(name, None)
        if gang is None:
            return
        storage = {"job": "jobs.batch", "owned": "configmaps", "group": "podgroups.scheduling.x-k8s.io"}.get(gang.kind)
        if storage:
            self.delete(storage, name)
        if gang.kind in UNOWNED:
            for pod in self.pods(name):
                self.delete("pods", pod["metadata"]["name"])

    # Operators.

    def add_tenant(self, name: str, nominal: int, borrow: int = 0) -> None:
        """Create a Tenant that every namespace may use."""
        spec = {"namespaces": ["*"], "quotas": [{"nominal": nominal, "borrowingLimit": borrow}]}
        self.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})

    def remove(self, name: str) -> None:
        """Take a node out of the cluster, its slices too."""
        node = self.node(name)
        if node is None or name in self.away:
            return
        slices = [item for item in self.of("resourceslices.resource.k8s.io") if item["spec"].get("nodeName") == name]
        self.away[name] = [node, *slices]
        self.delete("nodes", name)
        for item in slices:
            self.delete("resourceslices.resource.k8s.io", item["metadata"]["name"])

    def bring_back(self, name: str) -> None:
        """Have a node join again that was removed, or publish its slices again."""
        for item in self.away.pop(name, []):
            kept = {key: item["metadata"][key] for key in ("name", "labels", "annotations") if key in item["metadata"]}
            fresh = {"metadata": kept, "spec": dict(item["spec"])}
            if "status" in item:
                fresh["spec"].pop("taints", None)
                fresh["spec"].pop("unschedulable", None)
                self.create("nodes", fresh)
                status = item["status"] | {"conditions": [{"type": "Ready", "status": "True"}]}
                self.patch("nodes", name, {"status": status}, "status")
            else:
                self.create("resourceslices.resource.k8s.io", fresh)

    def publish(self) -> None:
        """Have all drivers publish their devices again: one is away only for a moment."""
        for name in [name for name in self.away if self.node(name) is not None]:
            self.bring_back(name)

    def withdraw(self, name: str) -> None:
        """Have the driver of a node publish nothing."""
        if name in self.away:
            return
        slices = [item for item in self.of("resourceslices.resource.k8s.io") if item["spec"].get("nodeName") == name]
        self.away[name] = slices
        for item in slices:
            self.delete("resourceslices.resource.k8s.io", item["metadata"]["name"])

    def taint(self, name: str, taint: Item, there: bool) -> None:
        node = self.node(name)
        if node is None:
            return
        taints = [each for each in node["spec"].get("taints") or [] if each["key"] != taint["key"]]
        change: Item = {"taints": [*taints, taint] if there else taints}
        if taint is CORDONED:
            change["unschedulable"] = there or None
        self.patch("nodes", name, {"spec": change})

    def ready(self, name: str, ready: bool) -> None:
        now = timestamps.timestamp()
        condition = {"type": "Ready", "status": "True" if ready else "Unknown", "lastTransitionTime": now}
        self.patch("nodes", name, {"status": {"conditions": [condition]}}, "status")
        self.taint(name, UNREACHABLE | {"timeAdded": now}, not ready)

    def taint_device(self, name: str, there: bool) -> None:
        """Have the driver say that the first GPU of a node is broken, or well."""
        for item in self.of("resourceslices.resource.k8s.io"):
            devices = item["spec"].get("devices") or []
            if (
                item["spec"].get("nodeName") != name
                or not devices
                or devices[0]["attributes"].get("type", {}).get("string") != "gpu"
            ):
                continue
            kept = [taint for taint in devices[0].get("taints") or [] if taint["key"] != "gpu.muster.dev/xid"]
            broken = {"key": "gpu.muster.dev/xid", "value": "79", "effect": "NoSchedule"}
            changed = [devices[0] | {"taints": [*kept, broken] if there else kept}, *devices[1:]]
            pool = item["spec"]["pool"]
            self.patch(
                "resourceslices.resource.k8s.io", item["metadata"]["name"], {"spec": {"devices": changed, "pool": pool}}
            )
            return

    def advertise(self, node: str, allocatable: int, capacity: int = 8, resource: str = GPU) -> None:
        """Have the kubelet of a node report the devices of a plugin."""
        status = {"allocatable": {resource: str(allocatable)}, "capacity": {resource: str(capacity)}}
        self.patch("nodes", node, {"status": status}, "status")

    # Everybody else.

    def bind_foreign(self, name: str, node: str, gpus: int, resource: str = GPU) -> None:
        """Create a pod without the gate that another scheduler has bound to the node of a device plugin."""
        pod = live.on_plugin(live.pod(name, gated=False), gpus, resource)
        pod["metadata"]["labels"] = {"gang": name}
        pod["spec"]["nodeName"] = node
        self.create("pods", pod)

    async def work(self) -> None:
        """Play kubelets and controllers until cancelled."""
        news = self.store.listen()
        while True:
            news.clear()
            self.control()
            now, times = time.monotonic(), (self._remade_at, self._ended_at, self._lost_at, self._bound_at)
            due = min((at for each in times for at in each.values() if at > now), default=None)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if due is None else max(0.05, due - time.monotonic())):
                    await news.wait()
            await asyncio.sleep(0.05)

    def control(self) -> None:
        for pod in self.pods():
            self._kubelet(pod)
        for gang in list(self.gangs.values()):
            if gang.kind in ("job", "owned"):
                self._keep_pods(gang)

    def _kubelet(self, pod: Item) -> None:
        meta, node = pod["metadata"], pod["spec"].get("nodeName", "")
        name, uid, now = meta["name"], meta["uid"], time.monotonic()
        machine = self.node(node) if node else None
        dead = machine is not None and any(
            taint["key"] == UNREACHABLE["key"] for taint in machine["spec"].get("taints") or []
        )
        if node and (machine is None or dead):
            if now < self._lost_at.setdefault(uid, now + (LOST_S if dead else LOST_S / 5)):
                return
            self._lost_at.pop(uid) if not dead else None
            if machine is None:
                self.patch("pods", name, {"metadata": {"finalizers": None}})
                self.delete("pods", name, 0)
            elif not meta.get("deletionTimestamp"):
                self.delete("pods", name)
            self._lost_at[uid] = float("inf")
            return
        self._lost_at.pop(uid, None)
        if meta.get("deletionTimestamp"):
            if now >= self._ended_at.setdefault(uid, now + END_S):
                self._ended_at[uid] = float("inf")
                self.delete("pods", name, 0)
        elif node and pod["status"].get("phase") == "Pending":
            started = timestamps.timestamp()
            conditions = [*pod["status"].get("conditions", []), {"type": "Ready", "status": "True"}]
            self.patch(
                "pods", name, {"status": {"phase": "Running", "startTime": started, "conditions": conditions}}, "status"
            )
        elif not node and _is_loose(pod):
            self._follow_claim(pod)
        elif not node and _is_free_driver(pod) and (free := self._open_node()):
            binding = {"target": {"kind": "Node", "name": free}}
            self.server.objects.bind(self.target("pods", name, "binding"), binding, "kube-scheduler")

    def _follow_claim(self, pod: Item) -> None:
        """Bind a pod without a pin where its devices are, or free them if only other nodes take it."""
        meta, now = pod["metadata"], time.monotonic()
        own = (claim for claim in self.of(CLAIMS) if claim["metadata"]["ownerReferences"][0]["uid"] == meta["uid"])
        claim = next((claim for claim in own if (claim.get("status") or {}).get("allocation")), None)
        if claim is None:
            self._bound_at.pop(meta["uid"], None)
        if claim is None or now < self._bound_at.setdefault(meta["uid"], now + BIND_S):
            return
        name = claim["status"]["allocation"]["devices"]["results"][0]["pool"]
        if (node := self.node(name)) is not None and not node["spec"].get("taints"):
            users = [{"resource": "pods", "name": meta["name"], "uid": meta["uid"]}]
            self.patch(CLAIMS, claim["metadata"]["name"], {"status": {"reservedFor": users}}, "status")
            binding = {"target": {"kind": "Node", "name": name}}
            self.server.objects.bind(self.target("pods", meta["name"], "binding"), binding, "kube-scheduler")
        elif self._open_node():
            freed = dict.fromkeys(("allocation", "reservedFor", "devices"))
            self.patch(CLAIMS, claim["metadata"]["name"], {"status": freed}, "status")

    def _open_node(self) -> str:
        nodes = (node for node in self.of("nodes") if not node["spec"].get("taints"))
        return next((str(node["metadata"]["name"]) for node in nodes), "")

    def _keep_pods(self, gang: Gang) -> None:
        """Do what the controller of a Job or of a custom workload does."""
        storage = "jobs.batch" if gang.kind == "job" else "configmaps"
        owner = self.store.get(storage, "default", gang.name)
        if owner is None:
            return
        pods = [
            pod
            for pod in self.pods(gang.name)
            if pod["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"]
        ]
        alive = [
            pod
            for pod in pods
            if pod["status"].get("phase") not in DONE and not pod["metadata"].get("deletionTimestamp")
        ]
        if (owner.get("spec") or {}).get("suspend"):
            for pod in alive:
                self.delete("pods", pod["metadata"]["name"])
            return
        if gang.kind == "job" and (owner.get("status") or {}).get("conditions"):
            return  # it is complete, also when its pods have gone with their node
        workers = [pod for pod in alive if not pod["metadata"]["labels"].get("driver")]
        done = sum(pod["status"].get("phase") == "Succeeded" for pod in pods)
        if gang.kind == "job" and done >= gang.size:
            conditions = [{"type": "Complete", "status": "True"}]
            self.patch(storage, gang.name, {"status": {"succeeded": done, "conditions": conditions}}, "status")
        lacks = gang.size - done - len(workers)
        if gang.driver and len(alive) == len(workers):
            self._make(gang, driver=True)
        if lacks <= 0:
            self._remade_at.pop(gang.name, None)
            return
        now, failed = time.monotonic(), len(pods) > len(alive)
        if now < self._remade_at.setdefault(gang.name, now + (REMAKE_S if failed else 0.0)):
            return
        del self._remade_at[gang.name]
        for _ in range(lacks):
            self._make(gang)

    async def restart(self) -> None:
        await self.home.stop()
        await self.home.start(**self.settings)


def quiet_scheduler(monkeypatch: Any, looks_ahead: bool = False) -> None:
    """Have the scheduler do nothing that takes real time and tells nothing here: it has no web server, and counts
    no requests.

    Forecasts are made only if it `looks_ahead`, and then by itself, not by a process of their own.
    """

    async def sleep(*_: Any) -> None:
        await asyncio.Event().wait()

    async def ask(_: Any, machine: Any, past: Any) -> Any:
        return forecast_workers.looked(machine, past)

    async def discover(self: served_versions.ServedVersions) -> None:
        """Know the served versions at once and without polling. Probes for absent kinds would be half of a start's requests."""
        running = server.RUNNING[asyncio.get_running_loop(), self.api.server]
        news = running.store.listen(DEFINITIONS)
        while True:
            news.clear()
            self._versions = frozenset(kind.api_version for kind in running.objects.served.values())
            self._installed.set()
            self._installed.clear()
            await news.wait()

    monkeypatch.setattr(app.Scheduler, "webs", lambda self: [])
    monkeypatch.setattr(requests.Requests, "observe", lambda *_: None)
    if looks_ahead:
        monkeypatch.setattr(forecast_workers.Worker, "ask", ask)
    else:
        monkeypatch.setattr(forecasts.Forecasts, "run", sleep)
    monkeypatch.setattr(served_versions.ServedVersions, "run", discover)
    monkeypatch.setattr(served_versions.ServedVersions, "wait", lambda self, _: self._installed.wait())
    monkeypatch.setattr(live.Cluster, "kubelet", sleep)
    # Bookmarks and renewals of idle watches would take most of the processor time of a simulated hour.
    monkeypatch.setattr(watches, "BOOKMARK_S", DAY_S)
    monkeypatch.setattr(watch, "QUIET_S", DAY_S)
    monkeypatch.setattr(watch, "follow", functools.partial(watch.follow, stall_s=2 * DAY_S))


def _is_loose(pod: Item) -> bool:
    planned = names.PLANNED_NODE in (pod["metadata"].get("annotations") or {})
    return planned and not pod["spec"].get("schedulingGates") and "affinity" not in pod["spec"]


def _is_free_driver(pod: dict[str, Any]) -> bool:
    waits = pod["spec"].get("schedulingGates") or pod["spec"].get("schedulerName") == names.SCHEDULER
    return bool(pod["metadata"]["labels"].get("driver")) and not waits
