"""The scheduler follows the driver's rules for MIG mode and for shares, and says so where a pod waits."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host, objects
from tests.driver.planned import sites
from tests.driver.planned.sites import for_nvidia, mps, partition, share, sliced, whole
from tests.support import clocks, live

pytestmark = [pytest.mark.slow, pytest.mark.regression]

LIMIT, THREADS = "CUDA_MPS_PINNED_DEVICE_MEM_LIMIT", "CUDA_MPS_ACTIVE_THREAD_PERCENTAGE"


@pytest.mark.parametrize("kind", ["hgx-h100", "gb200-nvl72", "a100-pcie-pairs"])
def test_a_gpu_in_mig_mode_is_published_without_nvlink(kind: str) -> None:
    items = node_slices.encode_node_as_slices(host.machine(kind, mig_gpus=(0,)))
    entries = {each["name"]: each["attributes"] for item in items for each in item["spec"].get("devices", ())}
    assert not [name for name in entries["gpu-0"] if "nvlink" in name] and "nvlinkIsland" in entries["gpu-2"]
    assert all(link.a for link in node_slices.decode_node_from_slices(items).nvlinks)


@clocks.virtual
async def test_only_a_single_gpu_may_be_in_mig_mode(tmp_path: Path) -> None:
    async with sites.site(tmp_path, gpus=8, mig=(0, 1)) as site:
        await site.submit("eight", whole(8))
        await site.submit("six", whole(6))
        await site.submit("pair", whole(2))
        await site.submit("gang", whole(), size=2)
        await site.submit("sliced", whole(1, sliced("Long")))
        for name in ("eight", "pair", "gang-0", "sliced"):
            assert "2 GPUs are in MIG mode" in await site.why(name)
        await site.submit("single", whole(1, mps()))
        assert site.devices("single") in (["gpu-0"], ["gpu-1"])
        await site.delete("six")
        assert {"pair", "gang-0", "gang-1", "sliced"} < site.running.keys()


@clocks.virtual
async def test_a_mode_that_is_set_later_counts_for_waiting_gangs_and_evicts_none(tmp_path: Path) -> None:
    async with sites.site(tmp_path, gpus=4) as site:
        await site.submit("runs", whole(), size=3)
        await site.submit("waits", whole(), size=4)
        used = {site.devices(name)[0] for name in site.running}
        (idle,) = (uuid for index, uuid in enumerate(site.node.uuids) if f"gpu-{index}" not in used)
        site.node.probe.set_mig_mode(idle, True)
        await site.publish()
        await site.settle()
        assert len(site.running) == 3
        await site.delete(*site.running)
        assert not site.running
        site.node.probe.set_mig_mode(idle, False)
        await site.publish()
        await site.settle()
        assert len(site.running) == 4


@clocks.virtual
async def test_only_shares_of_one_mode_meet_also_under_a_new_leader(tmp_path: Path) -> None:
    async with sites.site(tmp_path) as site:
        await site.submit("limited", share(500, mps(defaultPinnedDeviceMemoryLimit="20Gi")))
        await site.submit("plain", share(500))
        await site.home.stop()
        await site.home.start()
        await site.submit("long", share(100, sliced("Long")))
        assert "2 GPUs have enough free capacity, but a sharing mode other than Long time slices" in await site.why(
            "long"
        )
        await site.submit("default", share(100, sliced("Default")))
        await site.submit("gib", share(1, mps(), memory="8Gi"))
        await site.submit(
            "greedy", share(250, mps(defaultPinnedDeviceMemoryLimit="70Gi", defaultActiveThreadPercentage=5))
        )
        assert site.devices("limited") == site.devices("gib") != site.devices("plain") == site.devices("default")
        seen = {name: site.node.variables(claim) for name, claim in site.running.items()}
        assert {name: (own[LIMIT], own[THREADS]) for name, own in seen.items() if LIMIT in own} == {
            "limited": ("0=20480M", "50"),
            "gib": ("0=8192M", "10"),
            "greedy": (f"0={81_559 // 4}M", "5"),
        }
        await site.delete("plain", "default")
        assert "long" in site.running


@clocks.virtual
async def test_a_share_preempts_all_of_another_mode_on_a_gpu_or_none(tmp_path: Path) -> None:
    async with sites.site(tmp_path, gpus=1) as site:
        for name, priority in (("a", 0), ("b", 0), ("high", 20)):
            await site.submit(name, share(300), priority=priority)
        await site.submit("urgent", share(200, mps()), priority=10)
        assert set(site.running) == {"a", "b", "high"}
        await site.delete("high")
        assert set(site.running) == {"urgent"}


@clocks.virtual
async def test_the_configuration_of_a_class_counts_unless_the_claim_has_one(tmp_path: Path) -> None:
    async with sites.site(tmp_path) as site:
        config = [{"opaque": {"driver": host.DRIVER, "parameters": mps()}}]
        await site.home.api.patch(
            paths.of(paths.RESOURCE, "deviceclasses", name=live.GPU_CLASS), {"spec": {"config": config}}
        )
        await site.submit("class", share(100))
        await site.submit("claim", share(100, for_nvidia(sliced("Default"))))
        assert site.devices("class") != site.devices("claim")


@clocks.virtual
async def test_nvidias_parameters_are_translated(tmp_path: Path) -> None:
    config = mps(defaultPinnedDeviceMemoryLimit="6Gi", defaultPerDevicePinnedMemoryLimit={"1": "1Gi"}, multiUser=True)
    async with sites.site(tmp_path, gpus=3) as site:
        await site.submit("both", whole(1, for_nvidia(sliced("Long"))), whole(2, for_nvidia(config)))
        (entry,) = site.node.owner.parts.store.read().claims.values()
        assert [held.sharing_mode for held in entry.devices] == ["Long time slices", "MPS", "MPS"]
        assert [entry.mps.limit_mib("", position) for position in (0, 1)] == [6144, 1024]


@clocks.virtual
async def test_what_no_node_would_prepare_is_not_planned(tmp_path: Path) -> None:
    cases = {
        "MPS on several shared GPUs": [share(100, mps(), count=2)],
        "two different mpsConfig": [whole(1, mps()), whole(1, mps(defaultActiveThreadPercentage=5))],
        "takes MigDeviceConfig": [partition("1g.10gb", mps())],
        "takes GpuConfig": [whole(1, objects.mig_config())],
        "sharing.timeSlicingConfig.interval": [whole(1, sliced("Longest"))],
        "multiUser": [whole(1, for_nvidia(mps(multiUser=False)))],
        "1 is no device of the claim": [whole(1, mps(pinnedDeviceMemoryLimits={"1": "1Gi"}))],
        "'VfioDeviceConfig' is not known": [whole(1, for_nvidia({"kind": "VfioDeviceConfig"}))],
    }
    async with sites.site(tmp_path, on_demand=True) as site:
        for number, (words, wanted) in enumerate(cases.items()):
            await site.submit(f"p{number}", *wanted)
            assert words in await site.why(f"p{number}")
