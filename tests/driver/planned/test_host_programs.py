"""The driver publishes what its node lacks, and the scheduler plans no claim that needs it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver import offers, ownership
from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import allocated_claims, prepared_claims
from dra_driver.device_sharing import driver_programs, mig_instances
from dra_driver.publish import publisher
from dra_driver.simulation import simulated_host
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver import allocations, host
from tests.driver.planned import sites
from tests.driver.planned.sites import mps, partition, share, sliced, whole
from tests.support import clocks, live

pytestmark = pytest.mark.slow

FILES = {
    nodes.IMEX: "proc/7/comm",
    nodes.SMI: f"usr/bin/{nodes.SMI}",
    nodes.MPS_CONTROL: f"usr/bin/{nodes.MPS_CONTROL}",
}
EVERY_S = 5


class Driver:
    """The claim handling and the offers of one node, which has all programs at first."""

    def __init__(self, root: Path, machine: nodes.NodeTopology, static: bool) -> None:
        self.root, self.machine, self.claims = root, machine, host.Claims()
        host.lay_out(root, machine)
        with (root / "proc/devices").open("a") as majors:
            majors.write("511 nvidia-caps-imex-channels\n")
        self.lack()
        parts = host.parts(root, machine, self.claims, dynamic_mig=not static)
        daemons = simulated_host.SimulatedDaemons(parts.daemons.folder, "", parts.programs)
        self.owner = owner = claim_owner.ClaimOwner(replace(parts, daemons=daemons))
        self.offered: list[publisher.NodeState] = []
        offering = offers.Offers(self.offered.append, ownership.Ownership, lambda *_: None, EVERY_S, static)
        offering.update(machine, {})
        listing = owner.list_static_mig_instances if static else owner.list_foreign_mig_instances
        self.task = asyncio.create_task(offering.run(listing, lacks=owner.check_for_missing_programs))

    def lack(self, *programs: str) -> None:
        host.with_files(self.root, {path: name for name, path in FILES.items()})
        for name in programs:
            (self.root / FILES[name]).unlink()


class Drivers(dict[str, Driver]):
    async def prepare(self, claim: sites.Item) -> None:
        driver = self[allocations.results(claim)[0]["pool"]]
        reference = driver.claims.add(claim)
        await driver.owner.prepare(reference, allocated_claims.read(claim, reference, host.DRIVER))

    async def unprepare(self, uid: str) -> None:
        for driver in self.values():
            await driver.owner.unprepare(uid)


class Rack(sites.Site):
    async def publish(self) -> None:
        await asyncio.sleep(EVERY_S + 1)
        self._generation += 1
        old, _ = await self.home.api.list(sites.SLICES)
        for offer in (driver.offered[-1] for driver in self.node.values()):
            for item in node_slices.encode_node_as_slices(offer.machine, self._generation, own_taints=offer.own_taints):
                item["metadata"]["name"] += f"-{self._generation}"
                await self.home.api.create(sites.SLICES, item)
        for item in old:
            await self.home.api.delete(f"{sites.SLICES}/{item['metadata']['name']}")
        await self.settle()

    async def lack(self, **programs: str) -> None:
        for name, driver in self.node.items():
            driver.lack(*programs.get(name, "").split())
        await self.publish()

    def nodes_of(self, gang: str) -> str:
        own = (claim for name, claim in self.running.items() if name.partition("-")[0] == gang)
        return "".join(sorted(allocations.results(claim)[0]["pool"] for claim in own))


@contextlib.asynccontextmanager
async def rack(folder: Path, *machines: nodes.NodeTopology, static: bool = False) -> AsyncIterator[Rack]:
    drivers = Drivers({each.name: Driver(folder / each.name, each, static) for each in machines})
    try:
        async with live.cluster(folder, "") as home:
            for name in drivers:
                await home.api.create("/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
                await home.api.patch(f"/api/v1/nodes/{name}/status", {"status": allocations.READY})
            await home.start()
            await (made := Rack(home, drivers)).publish()
            yield made
    finally:
        for driver in drivers.values():
            driver.task.cancel()
            await driver.owner.close()


@pytest.fixture(autouse=True)
def _programs_succeed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(driver_programs, "run", lambda *args, **named: asyncio.sleep(0, ""))


def trays(names: str) -> list[nodes.NodeTopology]:
    return [
        replace(tray, name=name) for name, tray in zip(names, catalog.build_nvl72_rack("rack", "cluster"), strict=False)
    ]


@pytest.mark.regression
@clocks.virtual
async def test_a_node_without_imex_takes_only_gangs_that_stay_on_it(tmp_path: Path) -> None:
    async with rack(tmp_path, *trays("abc")) as site:
        await site.lack(a=nodes.IMEX, b=nodes.IMEX)
        await site.submit("wide", whole(3), size=2)
        assert "nvidia-imex does not work" in await site.why("wide-0")
        await site.lack(a=nodes.IMEX)
        await site.submit("small", whole(), size=3)
        assert (site.nodes_of("wide"), site.nodes_of("small")) == ("bc", "aaa")
        await site.submit("rest", whole(), size=3)
        assert "nvidia-imex does not work" in await site.why("rest-0")
        await site.lack()
        assert site.nodes_of("rest") == "abc"


@clocks.virtual
async def test_a_lack_evicts_nobody_and_no_gang_preempts_where_it_would_be_refused(tmp_path: Path) -> None:
    async with rack(tmp_path, *trays("ab")) as site:
        await site.submit("runs", whole(3, mps()), size=2)
        await site.lack(a=" ".join(FILES), b=nodes.MPS_CONTROL)
        await site.submit("wide", whole(4), size=2, priority=9)
        await site.submit("shared", whole(2, mps()), priority=9)
        await site.home.stop()
        await site.home.start(**site.home.settings)
        await asyncio.sleep(400)
        await site.settle()
        assert set(site.running) == {"runs-0", "runs-1"}
        await site.delete("wide-0", "wide-1", "shared")
        await site.submit("small", whole(), size=2, priority=9)
        await site.settle()
        assert site.nodes_of("small") in ("aa", "bb")


@pytest.mark.regression
@clocks.virtual
async def test_shares_go_to_the_nodes_that_have_their_programs(tmp_path: Path) -> None:
    async with rack(tmp_path, *trays("ab")) as site:
        await site.lack(a=f"{nodes.SMI} {nodes.MPS_CONTROL}", b=nodes.MPS_CONTROL)
        await site.submit("long", share(100, sliced("Long")))
        await site.submit("plain", whole(4))
        await site.submit("mps", share(100, mps()))
        assert (site.nodes_of("long"), site.nodes_of("plain")) == ("b", "a")
        assert "needs nvidia-cuda-mps-control" in await site.why("mps")
        await site.lack(a=nodes.MPS_CONTROL)
        assert site.nodes_of("mps") == "b"


@pytest.mark.regression
@clocks.virtual
async def test_a_limit_by_uuid_is_planned_only_on_that_gpu(tmp_path: Path) -> None:
    async with rack(tmp_path, *trays("ab")) as site:
        uuid = site.node["b"].machine.gpus[2].uuid
        limit = mps(pinnedDeviceMemoryLimits={uuid: "1Gi"})
        await site.submit("any", whole(1, limit))
        assert f"names {uuid}" in await site.why("any")
        await site.submit("all", whole(4, limit))
        assert site.nodes_of("all") == "b"
        await site.delete("all")
        selector = {"cel": {"expression": f"device.attributes['gpu.muster.dev'].uuid == '{uuid}'"}}
        await site.submit("that", whole(1, limit, selectors=[selector]))
        assert (site.nodes_of("that"), site.devices("that")) == ("b", ["gpu-2"])


@clocks.virtual
async def test_without_dynamic_mig_only_existing_partitions_are_planned(tmp_path: Path) -> None:
    machine = host.machine("hgx-h100", mig_gpus=range(8))
    async with rack(tmp_path, machine, static=True) as site:
        hardware = site.node[machine.name].owner.parts.hardware
        for index, name, start in ((0, "1g.10gb", 1), (0, "3g.40gb", 4), (1, "1g.10gb", 2), (5, "7g.80gb", 0)):
            profile = machine.gpus[index].model.find_mig_profile(name)
            place = prepared_claims.Partition(name, profile.profile_id, start, profile.memory_slices)
            mig_instances.ensure(hardware, machine.gpus[index].uuid, place)
        await site.publish()
        for number, wanted in enumerate((*[partition("1g.10gb")] * 3, partition("3g.40gb"), whole(), whole())):
            await site.submit(f"p{number}", wanted)
        assert set(site.running) == {"p0", "p1", "p3", "p4"}


@pytest.mark.parametrize(("gpus", "expected"), [(4, "ac"), (2, "aa")])
@clocks.virtual
async def test_a_replacement_pod_follows_the_rule_and_its_peers_stay(tmp_path: Path, gpus: int, expected: str) -> None:
    async with rack(tmp_path, *trays("abc")) as site:
        await site.submit("runs", whole(gpus), size=2)
        assert site.nodes_of("runs") in ("ab", "aa")
        await site.lack(a=nodes.IMEX, b=nodes.IMEX)
        await site.delete("runs-1")
        await site.home.create(live.pod("runs-1", "runs", 2, claim="of-runs"))
        await site.settle()
        assert site.nodes_of("runs") == expected
