"""Programs written against release 0.1.0 make the parts of the driver with the arguments that those took."""

from collections.abc import Callable
from pathlib import Path

import prometheus_client
import pytest

from dra_driver.claims import checkpoints
from dra_driver.health import kept, source, taints
from dra_driver.kubelet import instances, sockets
from dra_driver.metrics import own, scrape, tenants, users
from dra_driver.probe import probes
from tests.driver import host
from tests.driver.conftest import Node, make_node
from tests.driver.health import fake_probes
from tests.driver.publish.slice_api import Api

__all__ = ["make_node"]  # a fixture

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


async def test_a_scrape_has_the_gpus_of_a_watcher(tmp_path: Path) -> None:
    from dra_driver.health.watcher import Watcher
    from dra_driver.metrics.scrape import Scrape

    machine, listed = fake_probes.MACHINE, source.Source("node-a")
    faults, times = kept.Faults(tmp_path / "faults.json", "one"), taints.Times(tmp_path / "taints.json")
    watching = Watcher(fake_probes.Probe(), machine, listed, times, faults, 0.02, requests=None)
    await watching.start()
    scraped = Scrape(
        scrape.Devices("node-a", host.DRIVER),
        found=lambda: probes.Discovered(machine),
        watching=watching,
        store=checkpoints.Store(tmp_path),
        kubelet=users.Kubelet(tmp_path / "kubelet.sock", host.DRIVER),
        tenants_of=tenants.Tenants(Api()),
        state=lambda held: own.Driver(len(held.claims), True, ""),
        registry_=prometheus_client.CollectorRegistry(),
    )
    text, _ = await scraped.text("")
    assert all(gpu.uuid in text.decode() for gpu in machine.gpus)


async def test_an_instance_serves_the_versions_that_it_is_given(make_node: Callable[..., Node]) -> None:
    from dra_driver.instance import Instance

    node = make_node()
    parts = host.parts(node.root, node.machine, node.claims, hardware=node.hardware)
    own_sockets = sockets.of_instance(host.DRIVER, node.registry, node.plugins)
    running = Instance(parts, own_sockets, node.boot_id, None, instances.Hooks(), 600.0, versions=("v1beta1",))
    await running.start()
    try:
        async with node.kubelet() as kubelet:
            assert kubelet.plugin.service == "v1beta1.DRAPlugin"
    finally:
        await running.stop()
