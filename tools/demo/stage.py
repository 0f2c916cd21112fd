"""The cluster of the demos: a mock API server in this process, the scheduler, and the DRA driver on each node.

Scheduler and drivers are the real programs. Each driver discovers its node from a mock of NVML and of sysfs.
"""

import asyncio
import contextlib
import dataclasses
import functools
import os
import re
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from dra_driver.claims import allocated_claims
from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver import kubelet_client
from tests.driver.hardware import library
from tests.driver.on_nodes import live as driver_processes
from tests.patience import patient, until
from tests.support import custom_resources, live
from tests.testbed.machine import ports
from tools.demo import jobset

RACK = "muster.dev/rack"
START_S = patient(60)
"""On a busy machine, a process alone takes half a minute to start."""


@dataclass(frozen=True, slots=True)
class Node:
    """A node of the demo's cluster. `model` is a machine model of the catalog."""

    name: str
    model: str
    rack: str
    mig_on_demand: bool = False

    def hardware(self) -> nodes.NodeTopology:
        return catalog.build_node_of_model(self.model, self.name)


@dataclass
class Stage:
    """A running cluster. `drivers` is empty where the mock GPUs cannot be built, and `why_no_driver` has the reason."""

    home: live.Cluster
    port: int
    drivers: dict[str, driver_processes.Driver] = field(default_factory=dict)
    why_no_driver: str = ""

    async def slices(self, node: str) -> list[JsonDict]:
        items, _ = await self.home.api.list(driver_processes.SLICES)
        return [item for item in items if item["spec"]["nodeName"] == node]

    async def objects(self) -> JsonDict:
        """Return the nodes, pods, Events, slices and claims as one list, as `kubectl get -o json` prints it."""
        kinds = dict.fromkeys(("Node", "Pod", "Event"), "v1")
        kinds |= dict.fromkeys(("ResourceSlice", "ResourceClaim"), paths.RESOURCE)
        items = []
        for kind, version in kinds.items():
            listed, _ = await self.home.api.list(paths.of(version, f"{kind.lower()}s"))
            items += [{"apiVersion": version, "kind": kind} | item for item in listed]
        return {"apiVersion": "v1", "kind": "List", "items": items}

    async def prepare(self, pod: JsonDict) -> None:
        """Ask the driver to prepare the claim of a bound pod, as the kubelet would."""
        if self.drivers:
            async with self._kubelet(pod) as (kubelet, claim):
                if error := (await kubelet.prepare(claim))[claim.uid].error:
                    raise RuntimeError(f"pod {pod['metadata']['name']}: {error}")

    async def unprepare(self, pod: JsonDict) -> None:
        """Ask the driver to release the devices of a pod that has ended, as the kubelet would."""
        if self.drivers:
            async with self._kubelet(pod) as (kubelet, claim):
                if error := (await kubelet.unprepare(claim))[claim.uid]:
                    raise RuntimeError(f"pod {pod['metadata']['name']}: {error}")

    @contextlib.asynccontextmanager
    async def _kubelet(self, pod: JsonDict) -> AsyncIterator[tuple[kubelet_client.Kubelet, allocated_claims.Reference]]:
        space, name = pod["metadata"]["namespace"], pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"]
        claim = await self.home.api.get(paths.of(paths.RESOURCE, "resourceclaims", space, name))
        registry = self.drivers[pod["spec"]["nodeName"]].node.root / "plugins_registry"
        async with kubelet_client.Kubelet(registry) as kubelet:
            await kubelet.scan()
            yield kubelet, allocated_claims.reference(space, name, claim["metadata"]["uid"])

    async def kubectl_muster(self, *words: str) -> str:
        """Run `kubectl muster`, and return what it prints."""
        where = (f"--kubeconfig={self.home.kubeconfig}", f"--server=http://127.0.0.1:{self.port}")
        argv = [sys.executable, "-m", "scheduler.kubectl.cli", *words, *where]
        # The shell may still have the settings for another Muster, such as those of a playground.
        env = {name: value for name, value in os.environ.items() if not name.startswith("MUSTER_")}
        done = await asyncio.to_thread(subprocess.run, argv, env=env, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"kubectl muster {' '.join(words)}: {done.stderr}")
        return done.stdout


@contextlib.asynccontextmanager
async def running(folder: Path, cluster: Sequence[Node]) -> AsyncIterator[Stage]:
    """Start the programs, wait until the scheduler knows all devices, and stop them at the end."""
    async with live.cluster(folder, fleet="") as home:
        scene = Stage(home, ports.one())
        await jobset.define(home.api)
        await custom_resources.install(home, custom_resources.INFERENCE, "InferencePool")
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("nic.muster.dev", "nic"))
        try:
            library.folder()
            scene.drivers = {node.name: _driver(home, node) for node in cluster}
        except (OSError, subprocess.SubprocessError, RuntimeError) as problem:
            scene.why_no_driver = f"{type(problem).__name__}: {problem}"
        async with contextlib.AsyncExitStack() as programs:
            drivers = []
            for node in cluster:
                await _register(home, node)
                if driver := scene.drivers.get(node.name):
                    options = ("--health-s=60", "--discover-s=60", *["--mig-on-demand"] * node.mig_on_demand)
                    program = _program([*driver.argv(), *options], driver.log, driver.environment())
                    drivers.append(await programs.enter_async_context(program))
                else:
                    await _publish_without_driver(home, node)
            for started in drivers:
                await started.wait_for("serving")
            for node in cluster:
                await until(functools.partial(_has_published, scene, node.name), START_S)
            scheduler = await programs.enter_async_context(
                _program(_scheduler_command(scene), folder / "scheduler.log")
            )
            await scheduler.wait_for("synced")
            yield scene


async def _has_published(scene: Stage, node: str) -> bool:
    return driver_processes.complete(await scene.slices(node))


def _driver(home: live.Cluster, node: Node) -> driver_processes.Driver:
    own = home.folder / node.name
    api_server: Any = SimpleNamespace(kubeconfig=home.kubeconfig)
    kubelet: Any = SimpleNamespace(name=node.name, root=own / "kubelet", cdi=own / "cdi")
    return driver_processes.Driver(api_server, kubelet, node.hardware(), own)


async def _register(home: live.Cluster, node: Node) -> None:
    """Create the Node object. It says nothing about GPUs."""
    hardware = node.hardware()
    capacity = {"cpu": f"{hardware.cpu_milli}m", "memory": f"{hardware.memory_mib}Mi", "pods": "110"}
    status = {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
    labels = {"kubernetes.io/hostname": node.name, RACK: node.rack}
    await home.api.create(paths.of("v1", "nodes"), {"metadata": {"name": node.name, "labels": labels}, "spec": {}})
    await home.api.patch(paths.of("v1", "nodes", "", node.name, "status"), {"status": status})


async def _publish_without_driver(home: live.Cluster, node: Node) -> None:
    """Publish the node's machine model with the driver's encoder. The mock of NVML needs Linux."""
    hardware, mig = node.hardware(), node.mig_on_demand
    gpus = tuple(dataclasses.replace(gpu, mig_enabled=mig, mig_on_demand=mig) for gpu in hardware.gpus)
    for item in node_slices.encode_node_as_slices(dataclasses.replace(hardware, gpus=gpus)):
        await home.api.create(driver_processes.SLICES, item)


def _scheduler_command(scene: Stage) -> list[str]:
    address = ("--host=127.0.0.1", f"--port={scene.port}", "--protect=nothing")  # The mock API server has no tokens.
    options = (f"--kubeconfig={scene.home.kubeconfig}", "--no-leader-elect", *address)
    return [sys.executable, "-m", "scheduler.programs.service.cli", "run", *options]


@dataclass(frozen=True, slots=True)
class _Program:
    process: subprocess.Popen[bytes]
    log: Path

    async def wait_for(self, event: str) -> None:
        """Wait until the program has logged an event. If it exits or takes too long, fail with the end of its log."""
        deadline = time.monotonic() + START_S
        while not re.search(f'"event": ?"{event}"', text := self.log.read_text()):
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"a program did not start; {self.log.name} ends with:\n{text[-2000:]}")
            await asyncio.sleep(0.1)


@contextlib.asynccontextmanager
async def _program(argv: Sequence[str], log: Path, env: dict[str, str] | None = None) -> AsyncIterator[_Program]:
    with log.open("ab") as out, subprocess.Popen(argv, stdout=out, stderr=out, env=env) as process:
        try:
            yield _Program(process, log)
        finally:
            process.terminate()
            try:
                await asyncio.to_thread(process.wait, patient(10))  # The API server has to answer meanwhile.
            finally:
                process.kill()
