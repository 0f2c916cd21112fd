"""The scheduler killed after each write of a plan: whoever starts next leaves the gang whole, and no device twice."""

import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common import faultpoint
from tests.support import live
from tests.writer.crashes import killed

ROOT = Path(__file__).resolve().parents[2]
MEMBERS = ("w-0", "w-1", "w-2")
EVERY = [
    "record-written",
    "status-written",
    "claim-protected",
    "claim-allocated",
    "pod-released",
    "claim-protected:3",
    "claim-allocated:2",
    "claim-allocated:3",
    "pod-released:2",
    "pod-released:3",
    "status-written:2",
]


def test_the_points_are_those_in_the_code() -> None:
    code = "".join(path.read_text() for path in (ROOT / "scheduler").rglob("*.py"))
    assert set(re.findall(r'faultpoint\.reach\("([^"]+)"\)', code)) == set(faultpoint.POINTS)


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("point", EVERY)
async def test_a_gang_is_whole_after_a_kill(home: live.Cluster, point: str) -> None:
    await home.create(*(live.pod(name, "train", 3) for name in MEMBERS))
    await killed(home, point)
    await home.start()
    nodes = await home.bound(*MEMBERS)
    claims = await home.claims()
    devices = [device for claim in claims.values() for device in claim]
    assert len(devices) == len(set(devices)) == 24
    assert {name: {device.partition("/")[0] for device in own} for name, own in claims.items()} == {
        name: {node} for name, node in nodes.items()
    }
    for name in MEMBERS:
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)

    async def all_free() -> bool:
        assert home.scheduler and home.scheduler.loop
        return home.scheduler.loop.machine.snapshot.free_gpus == 32 and not await home.claims()

    await home.until(all_free)


@pytest.mark.slow
async def test_a_gang_that_lost_a_pod_meanwhile_is_undone_and_placed_anew(home: live.Cluster) -> None:
    await home.create(*(live.pod(name, "train", 3, rank=str(rank)) for rank, name in enumerate(MEMBERS)))
    await killed(home, "claim-allocated:2")
    await home.api.delete("/api/v1/namespaces/default/pods/w-1", grace_s=0)
    await home.start()
    assert await home.claims() == {}, "half a gang holds nothing"
    await home.create(live.pod("w-9", "train", 3, rank="1"))
    await home.bound("w-0", "w-2", "w-9")
    devices = [device for claim in (await home.claims()).values() for device in claim]
    assert len(devices) == len(set(devices)) == 24
