"""A node with the driver on it, and a kubelet that calls it."""

import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from dra_driver.kubelet import health_stream, instances, sockets
from scheduler.core.model import nodes
from tests.driver import host, kubelet_client, zygote


@dataclass
class Node:
    """A node in a folder."""

    root: Path
    machine: nodes.NodeTopology
    claims: host.Claims = field(default_factory=host.Claims)
    hardware: host.Hardware = None
    events: list[tuple[str, str]] = field(default_factory=list)
    dynamic_mig: bool = True

    def __post_init__(self) -> None:
        host.lay_out(self.root, self.machine)
        self.hardware = host.Hardware(self.root, self.machine)

    @property
    def registry(self) -> Path:
        return self.root / "plugins_registry"

    @property
    def cdi(self) -> Path:
        return self.root / "var/run/cdi"

    @property
    def plugins(self) -> Path:
        return self.root / host.PLUGINS

    @property
    def boot_id(self) -> str:
        return (self.root / "proc/sys/kernel/random/boot_id").read_text().strip()

    def instance(self, pod_uid: str = "", health: health_stream.Source | None = None) -> instances.DriverInstance:
        """Return an instance of the driver that is not started yet."""
        parts = host.parts(self.root, self.machine, self.claims, dynamic_mig=self.dynamic_mig, hardware=self.hardware)
        own = sockets.of_instance(host.DRIVER, self.registry, self.plugins, pod_uid)
        hooks = instances.Hooks(event=lambda reason, message: self.events.append((reason, message)))
        return instances.DriverInstance(parts, own, self.boot_id, health, hooks)

    @contextlib.asynccontextmanager
    async def driver(
        self, pod_uid: str = "", health: health_stream.Source | None = None
    ) -> AsyncIterator[instances.DriverInstance]:
        """Run an instance."""
        running = self.instance(pod_uid, health)
        await running.start()
        try:
            yield running
        finally:
            await running.stop()

    @contextlib.asynccontextmanager
    async def kubelet(self, *knows: str) -> AsyncIterator[kubelet_client.Kubelet]:
        """Run a kubelet that has registered what is there."""
        async with kubelet_client.Kubelet(
            self.registry, knows or (*kubelet_client.SERVICES, *kubelet_client.HEALTH)
        ) as kubelet:
            await kubelet.scan()
            yield kubelet


@pytest.fixture
def short_folder() -> Iterator[Path]:
    """A folder with a short name, because paths of sockets have at most 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="muster-") as made:
        yield Path(made)


@pytest.fixture(scope="module")
def starter() -> Iterator[zygote.Zygote]:
    """What starts drivers within milliseconds."""
    with zygote.Zygote() as started:
        yield started


@pytest.fixture
def make_node() -> Iterator[Callable[..., Node]]:
    """Return a maker of nodes, in folders with short names, because paths of sockets have at most 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="muster-") as folder:
        made: list[Node] = []

        def make(kind: str = "dgx-a100", *, mig_gpus: tuple[int, ...] = (), **more: object) -> Node:
            node = Node(Path(folder) / f"n{len(made)}", host.machine(kind, mig_gpus=mig_gpus), **more)
            made.append(node)
            return node

        yield make
