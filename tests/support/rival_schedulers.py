"""kube-scheduler's allocator for the mock cluster, with the properties that matter beside Muster.

It chooses the first free GPU, writes its choice seconds later without checking it, and counts a GPU as free as soon as any
claim gives it up. Its writes pass the rule of the admission policy `muster-device-fence`.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import yaml

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from tests.support import invariants, live, mock_clusters
from tests.support.mock_clusters import CLAIMS, Item

FENCES = "devicefences.muster.dev"
SPACE = "unmanaged"
CYCLE_S = 0.25


def install_fence(cluster: mock_clusters.MockCluster) -> None:
    definition = next(yaml.safe_load_all(live.CRD.with_name("device-fence.yaml").read_text()))
    cluster.create("customresourcedefinitions.apiextensions.k8s.io", definition)


def fenced(cluster: mock_clusters.MockCluster) -> set[str]:
    """Return ``pool/device`` for each name in the DeviceFence, unless that has expired."""
    specs = [item["spec"] for item in cluster.of(FENCES) if timestamps.seconds(item["spec"]["expires"]) > time.time()]
    pools = ((pool.partition("/")[2], own) for spec in specs for pool, own in spec["devices"].items())
    return {f"{pool}/{name}" for pool, own in pools for name in own}


@dataclass(repr=False)
class RivalScheduler:
    """Schedules the pods of the namespace `SPACE`, which request one GPU each. `refused` counts its fenced writes."""

    cluster: mock_clusters.MockCluster
    draws: random.Random = field(default_factory=lambda: random.Random(0))
    delay_s: float = 8.0
    refused: int = 0
    _taken: set[str] = field(default_factory=set)
    _in_flight: dict[str, str] = field(default_factory=dict)
    _seen: int = 0

    def __post_init__(self) -> None:
        self.cluster.create("namespaces", {"metadata": {"name": SPACE}})
        self.cluster.server.controllers.catch_up()  # for the service account
        self.cluster = self.cluster.within(SPACE)
        self.cluster.create(mock_clusters.TEMPLATES, live.template("one", 1))
        self._seen = self.cluster.store.version

    def submit(self, name: str, fits: bool = True) -> None:
        """Create a pod. Unless it `fits`, it stays pending for ever."""
        pod = live.pod(name, claim="one", gated=False)
        pod["metadata"]["labels"] = {"gang": name} | ({} if fits else {"unfit": "yes"})
        self.cluster.create("pods", pod)

    def allocate(self, name: str, device: str, milli: int = 0) -> None:
        """Give a pod the device ``pool/device``, or a share of `milli` thousandths, and start it. Nothing is checked."""
        pod = self.cluster.get("pods", name)
        assert pod is not None
        claim, (node, gpu) = pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"], device.split("/")
        row: Item = {"request": "gpus", "driver": live.GPU_CLASS, "pool": node, "device": gpu}
        row |= {"shareID": pod["metadata"]["uid"], "consumedCapacity": {"milli": str(milli)}} if milli else {}
        users = [{"resource": "pods", "name": name, "uid": pod["metadata"]["uid"]}]
        self.cluster.patch(CLAIMS, claim, {"metadata": {"finalizers": [names.CLAIM_FINALIZER]}})
        status = {"allocation": {"devices": {"results": [row]}}, "reservedFor": users}
        self.cluster.patch(CLAIMS, claim, {"status": status}, "status")
        binding = {"target": {"kind": "Node", "name": node}}
        self.cluster.server.objects.bind(self.cluster.target("pods", name, "binding"), binding, "kube-scheduler")
        self.cluster.patch("pods", name, {"status": {"phase": "Running"}}, "status")

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(self._schedule(group))
            yield
            task.cancel()

    async def _schedule(self, group: asyncio.TaskGroup) -> None:
        every = sorted(f"{node}/{gpu}" for node, free in invariants.free(self.cluster).items() for gpu in free)
        while True:
            await asyncio.sleep(CYCLE_S)
            self._watch()
            for name in [pod["metadata"]["name"] for pod in self.cluster.pods() if _is_waiting(pod)]:
                free = (each for each in every if each not in self._taken and each not in self._in_flight.values())
                if name not in self._in_flight and (device := next(free, None)):
                    self._in_flight[name] = device
                    group.create_task(self._write(name, device))

    def _watch(self) -> None:
        for change in self.cluster.store.since(self._seen):
            self._seen = change.version
            before, after = (
                _devices(each) if change.storage == CLAIMS else set() for each in (change.before, change.after)
            )
            self._taken = (self._taken | (after - before)) - (before - after)

    async def _write(self, name: str, device: str) -> None:
        await asyncio.sleep(self.draws.uniform(0, self.delay_s))
        if device in fenced(self.cluster):
            self.refused += 1
        else:
            self.allocate(name, device)
        del self._in_flight[name]


def _is_waiting(pod: Item) -> bool:
    is_ready = pod["metadata"]["namespace"] == SPACE and pod["status"].get("resourceClaimStatuses")
    return bool(is_ready) and not pod["spec"].get("nodeName") and "unfit" not in pod["metadata"]["labels"]


def _devices(claim: Item | None) -> set[str]:
    allocation = ((claim or {}).get("status") or {}).get("allocation")
    return {f"{row['pool']}/{row['device']}" for row in allocation["devices"]["results"]} if allocation else set()
