"""A mock cluster of device plugin nodes on which services and jobs run, with or without Muster."""

import asyncio
import tempfile
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import cases, job_controllers, node_pools, service_controllers
from tests.scenarios.differential.node_pools import name_of
from tests.support import clocks, live, mock_clusters
from tests.support.mock_clusters import Item

STEP_S = 2
END_S = 12
"""How long a deleted pod takes to terminate."""


class Site:
    """Time passes only in `wait`. A node's name begins with its zone."""

    def __init__(self, cluster: mock_clusters.MockCluster) -> None:
        self.cluster, self.now, self.managed, self.has_standby = cluster, 0, False, False
        self.services: dict[str, service_controllers.Controller] = {}
        self.jobs: list[job_controllers.Submission] = []

    async def manage(self) -> None:
        await self.cluster.home.manage()
        self.managed = True

    async def set_label(self, value: str | None) -> None:
        self.cluster.within("").patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: value}}})
        await self.wait(STEP_S)

    async def label_again(self) -> None:
        """Make all present pods older than the namespace's label, so that those without the gate are not Muster's."""
        await self.set_label(None)
        await self.set_label("true")

    def gates(self) -> Item:
        """Return what the webhook adds to a pod. It is skipped while Muster is down."""
        return (
            {"schedulingGates": [{"name": names.GATE}]}
            if self.managed and (self.cluster.home.task or self.has_standby)
            else {}
        )

    def add_service(self, service: service_controllers.Service) -> service_controllers.Controller:
        self.services[service.name] = service_controllers.Controller(self.cluster, service, self.gates)
        return self.services[service.name]

    def add_job(self, workload: cases.Workload) -> job_controllers.Submission:
        self.jobs.append(job_controllers.Submission(self.cluster, workload, self.managed))
        return self.jobs[-1]

    async def serve(self, name: str, replicas: int, gpus: int = 1, **more: Any) -> service_controllers.Controller:
        """Create a service, and wait for as long as its replicas need to start if they fit."""
        made = self.add_service(service_controllers.Service(name, replicas, gpus, **more))
        await self.wait(10 + 2 * STEP_S * replicas * (made.kind == "StatefulSet"))
        return made

    async def train(self, name: str, pods: int, gpus: int, **more: Any) -> job_controllers.Submission:
        made = self.add_job(cases.Workload(name, (pods,), gpus, **{"run_s": 86_400} | more))
        await self.wait(10)
        return made

    async def wait_with_restart(self, seconds: int, restart_s: int | None) -> None:
        """Wait, and restart the scheduler after `restart_s` of that time unless it is None."""
        if restart_s is not None:
            await self.wait(restart_s)
            await self.cluster.restart()
        await self.wait(seconds - (restart_s or 0))

    async def wait(self, seconds: int) -> None:
        for _ in range(0, seconds, STEP_S):
            node_pools.schedule(self.cluster)
            self.cluster.control()
            for service in self.services.values():
                service.step()
            for job in self.jobs:
                job.step(self.now, STEP_S)
            await asyncio.sleep(STEP_S)
            self.now += STEP_S

    def quota(self, gpus: int, **more: str) -> None:
        spec = {"quotas": [{"nominal": gpus, "borrowingLimit": 0} | more]}
        self.cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": spec})

    def assert_settled(self) -> None:
        """Check that nothing is reserved for a replacement any more."""
        core = self.cluster.home.scheduler.loop.core
        assert not (core.services.vacancies or core.foreign.retained or core.machine.handover)
        core.machine.check_invariants()

    def drain(self, node: str) -> None:
        self.cluster.taint(node, mock_clusters.CORDONED, True)
        for pod in node_pools.pods_on(self.cluster, node):
            node_pools.evict(self.cluster, pod, "EvictionByEvictionAPI")

    def events(self, reason: str, prefix: str = "") -> list[str]:
        """Return the messages of the Events about objects whose names begin with `prefix`."""
        own = (each for each in self.cluster.of("events") if each["involvedObject"]["name"].startswith(prefix))
        return [each["message"] for each in own if each["reason"] == reason]

    def idle_nodes(self) -> set[str]:
        return {node for node in map(name_of, self.cluster.of("nodes")) if not node_pools.pods_on(self.cluster, node)}


def zones(service: service_controllers.Controller) -> Counter[str]:
    return Counter(node[0] for node in service.nodes().elements())


def run[Result](play: Callable[[Site], Awaitable[Result]], nodes: str, managed: bool = True, **settings: Any) -> Result:
    """Play something in virtual time, on one node of 8 GPUs for each letter of `nodes`, which is its zone."""

    async def lived(folder: Path) -> Result:
        async with live.cluster(folder, "") as home:
            home.server.controllers.names -= {"scheduler"}  # it binds only pinned pods
            site = Site(mock_clusters.MockCluster(home, settings))
            site.cluster.install()
            for number, zone in enumerate(nodes):
                node_pools.join(site.cluster, node_pools.new_node(f"{zone}{number}", zone))
            if managed:
                await site.manage()
            await home.start(**settings)
            return await play(site)

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        mock_clusters.quiet_scheduler(patched)
        patched.setattr(mock_clusters, "END_S", END_S)
        return clocks.run(lived(Path(folder)), patched)
