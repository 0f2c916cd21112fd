"""The driver switches MIG mode only where it may, and restores it after a reboot."""

import asyncio
import itertools
import os
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.claim_lifecycle import claim_owner
from dra_driver.devices import known_devices, naming
from dra_driver.probe import on_demand
from tests.driver import host, objects
from tests.driver.hardware import machine, state
from tests.driver.planned import sites
from tests.support import clocks

PART = "gpu-0-mig-2g20gb-14-4"


@pytest.mark.parametrize("device", [PART, "gpu-0"])
@clocks.virtual
async def test_a_reboot_ends_the_mode_only_where_no_claim_needs_it(tmp_path: Path, device: str) -> None:
    async with sites.node(tmp_path, mig=(0, 1)) as node:
        before = node.inventory.published
        await node.prepare(objects.claim(1, device))
        await node.reboot()
        assert node.modes() == [True, False] and len(node.probe.instances(node.uuids[0])) == 1
        assert on_demand.lost_modes(before, node.inventory.published) == ["gpu-1"]


@pytest.mark.slow
@pytest.mark.regression
@clocks.virtual
async def test_a_kill_at_any_step_loses_nothing_and_no_switch_changes_the_slices(tmp_path: Path) -> None:
    async with sites.node(tmp_path, on_demand=True) as node:
        published = node.inventory.published
        for point in itertools.count(1):
            node.kill_at = point
            for device, on in ((PART, True), ("gpu-0", False)):
                await node.prepare(objects.claim(1, device))
                await node.inventory.refresh()
                assert node.modes() == [on, False] and len(node.probe.instances(node.uuids[0])) == on
                assert node.inventory.published == published
                await node.unprepare(objects.uid(1))
            if node.kills < point:
                break
        assert node.kills > 20


@pytest.mark.parametrize("user", ["process", "monitor", "claim", "instance"])
@clocks.virtual
async def test_a_gpu_that_others_use_is_not_switched(tmp_path: Path, user: str) -> None:
    async with sites.node(tmp_path, on_demand=True) as node:
        if user == "process":
            machine.change(node.state, 0, processes=1)
        elif user == "monitor":
            with state.changed(node.state) as nvml:
                nvml.client[-1].pid, nvml.client[-1].attached = os.getppid(), 1
        elif user == "claim":
            await node.prepare(objects.claim(2, objects.share("gpu-0", "s", 100)))
        else:
            machine.partition(node.state, node.inventory.published.gpus[0], ["1g.10gb"])
        before = node.modes()
        with pytest.raises(claim_owner.EXPECTED_ERRORS, match=r"holds? it|is held by|can't leave MIG mode"):
            await node.prepare(objects.claim(1, "gpu-0" if user == "instance" else PART))
        await node.recovery.sweep()
        assert node.modes() == before


@clocks.virtual
async def test_without_permission_a_new_claim_switches_nothing(tmp_path: Path) -> None:
    async with sites.node(tmp_path, mig=(0,)) as node:
        with pytest.raises(claim_owner.EXPECTED_ERRORS, match="can't be one of 2 GPUs"):
            await node.prepare(objects.claim(1, "gpu-0", "gpu-1"))
        await node.recovery.sweep()
        assert node.modes() == [True, False]
        node.probe.set_mig_mode(node.uuids[0], False)
        for _ in range(2):
            with pytest.raises(claim_owner.EXPECTED_ERRORS, match="no longer in MIG mode"):
                await node.prepare(objects.claim(1, PART))
        assert node.modes() == [False, False]


@clocks.virtual
async def test_the_links_of_a_gpu_that_is_found_in_mig_mode_are_learned(tmp_path: Path) -> None:
    async with sites.node(tmp_path, mig=(0,), on_demand=True) as node:
        assert not node.inventory.published.nvlinks
        await node.recovery.sweep()
        await node.inventory.refresh()
        assert node.inventory.published.nvlinks


@pytest.mark.parametrize("late", ["link", "fabric", "broken link"])
@clocks.virtual
async def test_a_whole_gpu_waits_for_its_links_but_not_for_ever(tmp_path: Path, late: str) -> None:
    async with sites.node(tmp_path, on_demand=True) as node:
        await node.prepare(objects.claim(1, PART))
        await node.unprepare(objects.uid(1))
        await asyncio.sleep(100)
        machine.link(node.state, 0, 3, late == "fabric")
        machine.change(node.state, 0, fabric_state=2 if late == "fabric" else machine.FABRIC_COMPLETED)
        preparing = asyncio.create_task(node.prepare(objects.claim(2, "gpu-0", "gpu-1")))
        await asyncio.sleep(10)
        assert not preparing.done()
        machine.link(node.state, 0, 3, late != "broken link")
        machine.change(node.state, 0, fabric_state=machine.FABRIC_COMPLETED)
        await asyncio.wait_for(preparing, 90 if late == "broken link" else 20)


@clocks.virtual
async def test_a_prepared_whole_gpu_leaves_a_mode_that_a_boot_script_set(tmp_path: Path) -> None:
    async with sites.node(tmp_path) as node:
        await node.prepare(objects.claim(1, "gpu-0"))
        for uuid in node.uuids:
            node.probe.set_mig_mode(uuid, True)
        await node.owner.close()
        await node.start()
        assert node.modes() == [gpu.mig_enabled for gpu in node.inventory.published.gpus] == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize("on", [True, False])
@clocks.virtual
async def test_a_gpu_that_could_not_be_switched_is_not_planned_again_for_a_while(tmp_path: Path, on: bool) -> None:
    wanted = sites.partition("7g.80gb") if on else sites.whole()
    async with sites.site(tmp_path, mig=() if on else (0,), on_demand=True) as site:
        machine.change(site.node.state, 0, processes=1)
        with pytest.raises(claim_owner.EXPECTED_ERRORS, match="switch MIG mode"):
            await site.submit("refused", wanted)
        await site.publish()
        await site.delete("refused")
        await site.submit("next", wanted)
        await site.submit("last", wanted)
        assert list(site.running) == ["next"] and site.devices("next")[0].startswith("gpu-1")
        machine.change(site.node.state, 0, processes=0)
        await asyncio.sleep(900)
        await site.publish()
        await site.settle()
        assert "last" in site.running


def test_a_gpu_on_demand_keeps_the_fabric_that_it_leaves_in_mig_mode() -> None:
    tray = host.machine("gb200-nvl72", mig_gpus=(0,))
    first = replace(tray.gpus[0], mig_on_demand=True)
    before, cut = (replace(tray, gpus=(gpu, *tray.gpus[1:])) for gpu in (first, replace(first, fabric_id="")))
    known = naming.merged(before, known_devices.KnownNode())
    assert naming.merged(cut, known, [first.uuid]).machine == known.machine
