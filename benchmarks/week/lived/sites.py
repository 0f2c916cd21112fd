"""Runs the scenarios' controllers when their objects change, because polling them would make a week last hours."""

import asyncio
import random
import time
from collections.abc import Callable
from typing import Any, Protocol

from benchmarks.week import clusters, demand
from benchmarks.week.checker import observers, states
from tests.scenarios.differential import node_pools
from tests.support import disruption_budgets, live, mock_clusters
from tests.support.mock_clusters import Item
from tests.testbed.embedded import failure, objects, store

REACTION_S = 0.5
START_S = 15
STOP_S = (1, 10)
"""A pod ends at a random time within this range after its work is done, or after SIGTERM."""

KEPT_CHANGES = 1500


class Controller(Protocol):
    def step(self) -> None: ...


class Workload:
    """What a site needs to know of the program in some pods."""

    load_s = 0.0
    """From the start of a container until it is ready."""

    def step(self) -> None:
        """React to a change of the workload or of its pods."""

    def shutdown_s(self, grace_s: float) -> float:
        """Return how long the program takes to save after SIGTERM."""
        return 0

    def is_protected(self, pod: Item) -> bool:
        """Return whether a PodDisruptionBudget forbids a pod's eviction."""
        return False


class Site:
    """The nodes, Tenants and kubelets of a week. `admission` is a peer that schedules in Muster's place."""

    def __init__(self, home: live.Cluster, week: demand.Week) -> None:
        self.week, self.cluster = week, mock_clusters.MockCluster(home, clusters.scheduler_settings())
        self.observer = observers.Observer(week.duration_s, time.time())
        self.workloads: dict[str, Workload] = {}
        self.admission: Controller | None = None
        self.silent_nodes: set[str] = set()
        self.failed_write_share, self.failed_writes = 0.0, 0
        self._began, self._dice, self._woken = time.monotonic(), random.Random(0), dict[Controller, None]()
        self._intercept()
        self._install()

    @property
    def now(self) -> float:
        return time.monotonic() - self._began

    def later(self, seconds: float, action: Callable[..., object], *arguments: object) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(seconds, action, *arguments)

    def wake(self, controller: Controller) -> None:
        if not self._woken:
            self.later(REACTION_S, self._step)
        self._woken[controller] = None

    def beside(self, item: Item) -> mock_clusters.MockCluster:
        return self.cluster.within(item["metadata"]["namespace"])

    def workload_of(self, pod: Item) -> Workload:
        return self.workloads.get(states.READERS["pods"](pod).workload) or Workload()

    def stop_s(self, pod: Item) -> float:
        """Return a pod's time to end, which is the same under every scheduler."""
        return random.Random(states.key_of(pod)).uniform(*STOP_S)

    def exit(self, pod: Item, code: int) -> None:
        """End a pod's container, and complete its deletion if that has begun."""
        ended = {"terminated": {"exitCode": code, "finishedAt": objects.now()}}
        self._report(pod, "Failed" if code else "Succeeded", ended, ready=False)
        if (present := self._present(pod)) and "deletionTimestamp" in present["metadata"]:
            self.beside(pod).delete("pods", node_pools.name_of(pod), 0)

    def mark_unready(self, pod: Item) -> None:
        """Do what the node controller does to the pods of a node that has stopped reporting."""
        unready = {"status": "False", "lastTransitionTime": objects.now()}
        conditions = [
            each | unready if each["type"] == "Ready" else each for each in pod["status"].get("conditions", ())
        ]
        self.beside(pod).patch("pods", node_pools.name_of(pod), {"status": {"conditions": conditions}}, "status")

    def compact(self) -> None:
        """Drop Events and old versions, as an API server does."""
        for event in self.cluster.of("events"):
            self.cluster.store.remove("events", event | {"metadata": dict(event["metadata"])})
        self.cluster.store.compact(KEPT_CHANGES)

    def _install(self) -> None:
        cluster, layout = self.cluster, self.week.cluster
        cluster.server.controllers.names -= {"claims", "namespaces"}
        cluster.install()
        cluster.within("muster-system").create("configmaps", {"metadata": {"name": "muster-usage"}})
        cluster.create("customresourcedefinitions.apiextensions.k8s.io", disruption_budgets.DEFINITION)
        for item in clusters.guide_objects("Namespace"):
            cluster.create("namespaces", item)
        for item in layout.tenants():
            cluster.create("tenants.muster.dev", item)
        for name, rack in layout.rack_of.items():
            node = node_pools.new_node(name, "a", layout.node_gpus)
            node["metadata"]["labels"][f"{states.GPU}.product"] = layout.product
            if layout.racks > 1:
                node["metadata"]["labels"][states.RACK] = f"{rack}.0"
            node_pools.join(cluster, node)

    def _intercept(self) -> None:
        server = self.cluster.server
        publish, answer = server.store._publish, server._answer

        def published(change: store.Change) -> None:
            publish(change)
            self._changed(change)

        def answered(request: Any, target: Any, body: Any) -> tuple[int, Any]:
            if request.method != "GET" and self._dice.random() < self.failed_write_share:
                self.failed_writes += 1
                raise failure.Failure(500, "InternalError", "etcd has no leader")
            pod = target.sub == "eviction" and server.store.get("pods", target.namespace, target.name)
            if pod and self.workload_of(pod).is_protected(pod):
                details = {"causes": [{"reason": "DisruptionBudget"}]}
                raise failure.Failure(429, "TooManyRequests", "the disruption budget forbids it", details)
            return answer(request, target, body)

        server.store._publish, server._answer = published, answered

    def _changed(self, change: store.Change) -> None:
        kind, item = change.storage.partition(".")[0], change.last
        visible = self.observer.observe(self.now, kind, item, deleted=change.after is None)
        if visible and self.admission:
            self.wake(self.admission)
        if kind == "jobs" and (job := self.workloads.get(states.key_of(item))):
            self.wake(job)
        if kind != "pods" or not visible:
            return
        self.wake(workload := self.workload_of(item))
        if change.before and change.after and "nodeName" in item["spec"]:
            if "nodeName" not in change.before["spec"]:
                self.later(START_S, self._start, item, workload.load_s)
            grace_s = item["metadata"].get("deletionGracePeriodSeconds")
            if grace_s and "deletionTimestamp" not in change.before["metadata"]:
                self.later(min(grace_s, workload.shutdown_s(grace_s) + self.stop_s(item)), self._terminate, item)

    def _step(self) -> None:
        woken, self._woken = self._woken, {}
        for controller in woken:
            controller.step()

    def _start(self, pod: Item, load_s: float) -> None:
        present = self._present(pod)
        if not present or "deletionTimestamp" in present["metadata"] or pod["spec"]["nodeName"] in self.silent_nodes:
            return
        running = {"running": {"startedAt": present["status"].get("startTime") or objects.now()}}
        self._report(pod, "Running", running, ready=not load_s)
        if load_s:
            self.later(load_s, self._start, pod, 0)

    def _terminate(self, pod: Item) -> None:
        if pod["spec"]["nodeName"] not in self.silent_nodes:
            self.exit(pod, 143)

    def _present(self, pod: Item) -> Item | None:
        present = self.cluster.store.get("pods", pod["metadata"]["namespace"], node_pools.name_of(pod))
        return present if present and present["metadata"]["uid"] == pod["metadata"]["uid"] else None

    def _report(self, pod: Item, phase: str, container: Item, ready: bool) -> None:
        """Write a kubelet's status. It goes straight into the store, because a patch copies the whole pod twice."""
        if not (present := self._present(pod)) or present["status"]["phase"] in mock_clusters.DONE:
            return
        others = [each for each in present["status"].get("conditions", ()) if each["type"] != "Ready"]
        name, now = pod["spec"]["containers"][0]["name"], objects.now()
        status = {"startTime": now, **present["status"]} | {
            "phase": phase,
            "conditions": [*others, {"type": "Ready", "status": str(ready), "lastTransitionTime": now}],
            "containerStatuses": [{"name": name, "ready": ready, "restartCount": 0, "state": container}],
        }
        self.cluster.store.put("pods", present | {"metadata": dict(present["metadata"]), "status": status})
