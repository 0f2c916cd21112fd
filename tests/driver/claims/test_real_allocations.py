"""What the real kube-scheduler allocates is prepared, and is what `allocations.by_kube_scheduler` writes for the fast tests."""

from typing import Any

import pytest

from dra_driver import config, findings
from dra_driver.commands.diagnosis import slices
from dra_driver.probe import probes
from dra_driver.publish import server
from scheduler.common.apiserver import client
from tests.driver import allocations, host
from tests.driver.allocations import MPS, Wanted
from tests.driver.claims.trays import IMEX, TRAY, prepared
from tests.support import live
from tests.testbed import bodies, clusters
from tests.testbed.assumptions import world

WAIT_S = 60.0


@pytest.fixture(scope="module")
def cluster(simulated: clusters.Cluster) -> clusters.Cluster:
    """A control plane with one simulated tray of an NVL72."""
    items = (live.device_class(), world.node(TRAY.name), *allocations.slices(TRAY, simulated.kubernetes.minor))
    simulated.kubectl("create", "-f", "-", stdin="\n---\n".join(map(world.text, items)))
    simulated.wait_ready((TRAY.name,))
    return simulated


def shape(claim: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the results without what differs between two allocations: the device, and the value of the share id."""
    return [row | {"device": "", "shareID": "shareID" in row} for row in allocations.results(claim)]


async def test_what_kube_scheduler_allocates_is_prepared(cluster: clusters.Cluster, make_node: Any) -> None:
    minor = cluster.kubernetes.minor
    requests = [Wanted(1), Wanted(2, config=MPS), *([Wanted(1, 250, MPS)] if minor >= 36 else [])]
    async with await client.Client.connect(cluster.kubeconfig) as api, world.World.open(cluster, api) as here:
        for number, wanted in enumerate(requests):
            name = f"wanted-{number}"
            await here.create(bodies.claim(name, live.GPU_CLASS) | {"spec": wanted.spec()})
            await here.create(bodies.pod(name, claims=[name], node=TRAY.name))
            await here.bound(name, WAIT_S)
            claim = await here.get("resourceclaims", name)
            assert shape(claim) == shape(await allocations.by_kube_scheduler(TRAY, minor, wanted))
            cdi = await prepared(make_node, claim)
            assert (IMEX in cdi, "CUDA_MPS_ACTIVE_THREAD_PERCENTAGE=25" in cdi) == (
                not wanted.milli,
                bool(wanted.milli),
            )


async def test_doctor_has_the_slices_validated_beside_those_that_are_published(cluster: clusters.Cluster) -> None:
    settings = config.Config(node_name=TRAY.name)
    async with await client.Client.connect(cluster.kubeconfig) as api:
        before, _ = await api.list(server.PATH)
        for machine in (TRAY, host.machine("dgx-a100", mig_gpus=range(8))):
            finding = await slices.check(settings, probes.Discovered(machine), api)
            assert finding.verdict is findings.Verdict.OK, finding
        assert (await api.list(server.PATH))[0] == before
