"""Pods with GPUs joined by NVLink, with a MIG partition, and with parts of a GPU, on a real node with each GPU driver branch.

The newest branch is also that of all other tests on real nodes.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from tests.driver.hardware import library
from tests.driver.on_nodes import inside, live, setups
from tests.testbed import clusters, fixtures

ISLAND = f"{live.DRIVER}/nvlinkIsland"
INDEX = f"device.attributes['{live.DRIVER}'].index"
TURNS = ("turn-0", "turn-1")
"""Pods whose programs take turns on one GPU, without MPS."""
SHARED = 5


@pytest.fixture(params=library.BRANCHES)
def node(request: pytest.FixtureRequest, real_nodes: clusters.Cluster, tmp_path: Path) -> Iterator[live.Driver]:
    """The driver on ``real-1``, an HGX H100 with one GPU in MIG mode."""
    for device_class in live.classes([setups.WHOLE]):
        real_nodes.kubectl("apply", "-f", "-", stdin=live.text(device_class))
    driver = setups.driver_on(real_nodes, "real-1", "hgx-h100", tmp_path / "node", (3,), request.param)
    setups.install_mps(driver.root)
    driver.arrive()
    yield driver
    driver.leave()


def test_containers_have_what_their_claims_say(node: live.Driver, space: fixtures.Space) -> None:
    pair = live.request(setups.WHOLE, f"{setups.GPU} && {INDEX} < 3", 2, constraint=ISLAND)
    half = live.request(setups.WHOLE, f"{setups.GPU} && {INDEX} == {SHARED}", capacity=setups.MILLI_500)
    claims = {"pair": pair, "slice": live.request(setups.WHOLE, setups.SLICE)} | dict.fromkeys(TURNS, half)
    live.create(space, *with_pods(node, claims), *setups.pods_of_two_users(node))
    live.running(space, *claims)
    gpus = {gpu.name: gpu for gpu in node.machine.gpus}
    first, second = (gpus[name].index for name in live.chosen(space, "pair"))
    assert node.machine.nvlink_count_matrix()[first][second] > 0
    seen = {
        name: inside.check(live.report(node.node, space, name), node, live.claim_object(space, name)) for name in claims
    }
    assert seen["slice"] == list(live.instances(node))
    assert [seen[name] for name in TURNS] == [[node.machine.gpus[SHARED].uuid]] * 2
    setups.served_together(node, space)
    live.delete(space, *claims, *setups.USERS)
    live.wait("unprepared", lambda: not node.prepared() and not live.instances(node), 20)


def with_pods(driver: live.Driver, claims: dict[str, JsonDict]) -> Iterator[JsonDict]:
    """Yield each claim, and a pod that uses it."""
    for name, spec in claims.items():
        yield live.claim(name, spec)
        yield live.pod(driver, name, name)
