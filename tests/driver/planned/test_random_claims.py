"""Over random claims, kills and reboots, every planned claim is prepared and no MIG instance leaks."""

import collections
import os
import random
from pathlib import Path

import pytest

from tests.driver.planned import sites
from tests.support import clocks

CONFIGS = (
    None,
    sites.mps(),
    sites.mps(defaultPinnedDeviceMemoryLimit="4Gi"),
    sites.for_nvidia(sites.mps(defaultActiveThreadPercentage=20)),
    sites.sliced("Default"),
    sites.sliced("Long"),
    sites.for_nvidia(sites.sliced("Short")),
)
PROFILES = ("1g.10gb", "1g.10gb+me", "1g.20gb", "2g.20gb", "3g.40gb", "7g.80gb")
SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or [
    pytest.param(seed, marks=[pytest.mark.regression] * (seed < 2)) for seed in range(24)
]


def requests(draw: random.Random) -> list[sites.Item]:
    def share() -> sites.Item:
        return sites.share(draw.choice((100, 250, 500)), draw.choice(CONFIGS), draw.choice((1, 1, 1, 2)))

    whole = sites.whole(draw.choice((1, 1, 2, 4)), draw.choice(CONFIGS))
    kinds = [whole], [sites.partition(draw.choice(PROFILES))], [share()], [share(), share()], [whole, share()]
    return draw.choices(kinds, (4, 7, 7, 2, 1))[0]


def check(site: sites.Site, on_demand: bool) -> None:
    """Compare the hardware with the names of the allocated devices."""
    by_gang = collections.defaultdict(list)
    for name in site.running:
        by_gang[name.partition("-")[0]] += site.devices(name)
    given = [device for devices in by_gang.values() for device in devices]
    for index, (uuid, mode) in enumerate(zip(site.node.uuids, site.node.modes(), strict=True)):
        gpu = f"gpu-{index}"
        expected = [tuple(map(int, name.split("-")[-2:])) for name in given if name.startswith(f"{gpu}-mig")]
        if gpu in given and mode:
            assert not on_demand and [gpu] in by_gang.values()
            expected.append((0, 0))
        assert sorted((each.profile_id, each.start) for each in site.node.probe.instances(uuid)) == sorted(expected)
    assert not site.node.warnings


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@clocks.virtual
async def test_every_planned_claim_is_prepared_and_no_instance_leaks(tmp_path: Path, seed: int) -> None:
    draw, on_demand, started = random.Random(seed), seed % 2 == 0, set()
    async with sites.site(tmp_path, gpus=4, mig=(0, 3), on_demand=on_demand) as site:
        for step in range(40):
            site.node.kill_at = draw.randrange(12)
            action = draw.choices(("submit", "delete", "reboot", "sweep", "leader"), (10, 6, 1, 1, 1))[0]
            if action == "submit" or not site.running:
                await site.submit(
                    f"p{step}", *requests(draw), size=draw.choice((0, 0, 0, 2)), priority=draw.choice((0, 0, 9))
                )
            elif action == "delete":
                gang = draw.choice(sorted(site.running)).partition("-")[0]
                await site.delete(*(name for name in site.running if name.partition("-")[0] == gang))
            elif action == "reboot":
                await site.node.reboot()
            elif action == "sweep":
                await site.node.surviving(lambda: site.node.recovery.sweep())
            else:
                await site.home.stop()
                await site.home.start(**site.home.settings)
            await site.publish()
            await site.settle()
            check(site, on_demand)
            started |= site.running.keys()
        await site.delete(*await site.home.pods())
        check(site, on_demand)
        assert not site.running and not site.node.owner.parts.store.read().claims
        assert len(started) > 3 and site.node.kills
