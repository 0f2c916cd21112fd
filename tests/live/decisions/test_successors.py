"""The real Job controller's pods end one by one, and each successor of a wide gang still gets one rack."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, sites, teams, work
from tests.support import live
from tests.testbed import clusters
from tests.testbed.fleet import presets

FLEET = presets.Fleet("ends", presets.blocks(1, 4, "hgx-h100", 4), presets.DEVICE_PLUGIN)
SUCCESSORS = ("a", "b", "c", "d")


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        made.home.kubectl("delete", "deviceclasses", "--all")
        yield made
        print(audit.replayed(made.audit))


def job(name: str, pods: int) -> JsonDict:
    made = work.job(name, pods, annotations={names.EXPECTED_S: "36000"})
    template = live.on_plugin(made["spec"]["template"], 8)
    del template["spec"]["containers"][0]["resources"]["claims"]
    return made


async def test_each_successor_gets_one_rack(team: teams.Team) -> None:
    await team.apply(job("large", 16))
    large = await team.bound(16)
    await team.phase("job-large", "Running")
    await team.apply(*(job(name, 4) for name in SUCCESSORS))
    for name in SUCCESSORS:
        await team.phase(f"job-{name}", "Waiting")

    # The first node of every rack, then the second, and so on.
    for name in sorted(large, key=lambda name: large[name]["spec"]["nodeName"][::-1]):
        await team.api.patch(team.path("v1", "pods", name, "status"), {"status": {"phase": "Succeeded"}})
        await asyncio.sleep(0.3)

    pods = await team.bound(16)
    for name in SUCCESSORS:
        own = [pod for pod in pods.values() if pod["metadata"]["labels"]["job-name"] == name]
        assert len(await team.racks(own)) == 1, name
