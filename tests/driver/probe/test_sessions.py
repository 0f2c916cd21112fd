"""An administrator resets a GPU, or changes its MIG mode, while the driver runs; and the faults that this cures end."""

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from dra_driver.device_sharing import mig_instances
from dra_driver.health import kept, releases, source, taints, watcher
from dra_driver.probe import probes, sessions
from tests.driver.hardware import library, machine
from tests.patience import until
from tests.support.probe_rigs import (
    Rig,
    host_files,  # noqa: F401  a fixture
    rig,  # noqa: F401  a fixture
)


def watched(node: Rig, folder: Path) -> watcher.HealthWatcher:
    """Return the watcher of a driver that starts now."""
    node.probe.discover()
    faults, times = kept.Faults(folder / "faults.json", "boot"), taints.Times(folder / "taints.json")
    return watcher.HealthWatcher(
        node.probe, node.machine, source.Source("node-a"), watcher.HealthFiles(faults, times), poll_s=0.1
    )


def faults(watching: watcher.HealthWatcher) -> dict[str, list[str]]:
    return {uuid[-1]: sorted(health.faults) for uuid, health in watching.known.items() if health.faults}


async def until_idle(action: Callable[[], None]) -> None:
    """Repeat what an administrator does as long as the GPU is in use."""

    def done() -> bool:
        try:
            action()
        except machine.InUse:
            return False
        return True

    await until(done)


async def events_reach(watching: watcher.HealthWatcher, node: Rig, gpu: int, xid: int) -> None:
    """Wait until an XID of a GPU is known, sent again while the driver opens its next session."""

    def known() -> bool:
        machine.xid(node.path, gpu, xid)
        return watching.xids.get(node.machine.gpus[gpu].uuid) == xid

    await until(known)


@pytest.mark.parametrize("branch", library.BRANCHES)
async def test_a_reset_works_beside_the_driver_and_ends_the_faults(
    branch: int,
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    """Branches before 570 have no recovery actions; there the end of a row remapping shows the reset."""
    node = rig("dgx-a100", branch)
    watching = watched(node, tmp_path)
    await watching.start()
    work = asyncio.create_task(watching.run())
    await events_reach(watching, node, 2, 48)
    with pytest.raises(machine.InUse, match=str(os.getpid())):
        machine.reset(node.path, 5)  # nobody asked for that, and the driver follows its events
    machine.change(node.path, 2, recovery=1, remap_pending=1)
    await until_idle(lambda: machine.reset(node.path, 2))
    await until(lambda: not faults(watching))
    await events_reach(watching, node, 2, 31)
    await events_reach(watching, node, 7, 31)
    assert not work.done()
    work.cancel()


async def test_the_gpus_that_are_reset_with_another_are_let_go_too(rig: Callable[..., Rig], tmp_path: Path) -> None:  # noqa: F811
    """All V100 of a DGX-1V are reset by one command."""
    node = rig("dgx-1v", 580)
    watching = watched(node, tmp_path)
    await watching.start()
    work = asyncio.create_task(watching.run())
    machine.change(node.path, 2, recovery=1, remap_pending=1)
    await until_idle(lambda: machine.reset(node.path, 2))
    await until(lambda: not faults(watching))
    await events_reach(watching, node, 5, 31)
    work.cancel()


async def test_the_other_gpus_lose_no_event_while_one_waits(
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    """All GPUs are closed then, so the XIDs come from the kernel's log."""
    node, seen = rig("dgx-a100", 580), set()

    def wait(timeout_s: float) -> Sequence[probes.Event]:
        events = node.probe.__class__.wait(node.probe, timeout_s)
        seen.update(event.data for event in events)
        return events

    node.probe.wait = wait  # type: ignore[method-assign]
    watching = watched(node, tmp_path)
    await watching.start()
    work = asyncio.create_task(watching.run())
    machine.change(node.path, 2, recovery=1)
    await until(lambda: not machine.clients(node.path, 2))
    numbers = range(500, 700)
    for number in numbers:
        machine.xid(node.path, 5, number)
        await asyncio.sleep(0.005)  # over several readings
    await until(lambda: seen.issuperset(numbers))
    await events_reach(watching, node, 5, 79)
    assert faults(watching)["2"] == ["recovery-action"]
    work.cancel()


async def test_a_gpu_with_programs_is_followed_though_it_asks_for_a_reset(
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    node = rig("dgx-a100", 580)
    with machine.state.changed(node.path) as nvml:
        nvml.gpu[2].process[0].pid, nvml.gpu[2].processes = 7, 1
    watching = watched(node, tmp_path)
    machine.change(node.path, 2, recovery=1)
    await watching.start()
    work = asyncio.create_task(watching.run())
    await events_reach(watching, node, 2, 94)
    await events_reach(watching, node, 2, 95)
    work.cancel()


async def test_a_healthy_gpu_is_let_go_for_a_time(rig: Callable[..., Rig], tmp_path: Path) -> None:  # noqa: F811
    node = rig("dgx-a100", 580)
    watching = watched(node, tmp_path)
    await watching.start()
    work = asyncio.create_task(watching.run())
    await events_reach(watching, node, 3, 31)
    asked = releases.Releases(tmp_path / releases.FOLDER)
    (tmp_path / releases.FOLDER).mkdir()
    (tmp_path / releases.FOLDER / "x.json").write_text("{")
    asked.add(releases.Release(node.machine.gpus[3].uuid, time.time() + 3600))
    await until_idle(lambda: machine.reset(node.path, 3))
    assert asked.current() == {node.machine.gpus[3].uuid} and len(list(asked.path.iterdir())) == 1
    asked.add(releases.Release(node.machine.gpus[3].uuid, time.time() - 1))
    await events_reach(watching, node, 3, 43)
    assert not list(asked.path.iterdir()) and not work.done()
    work.cancel()


def test_a_gpu_that_an_administrator_gives_back_is_followed_again(rig: Callable[..., Rig]) -> None:  # noqa: F811
    """No reading comes between the end of the release and the next wait."""
    node = rig("dgx-a100", 580)
    node.probe.discover()
    for released in ((), {node.machine.gpus[3].uuid}, ()):
        node.probe.detach(released)
        assert not node.probe.wait(0.05)
    machine.xid(node.path, 3, 43)
    assert [event.data for event in node.probe.wait(0.5)] == [43]


@pytest.mark.parametrize("kind", ["dgx-a100", "hgx-h100"])
async def test_mig_mode_is_changed_beside_the_driver(kind: str, rig: Callable[..., Rig], tmp_path: Path) -> None:  # noqa: F811
    node = rig(kind, 580)
    watching = watched(node, tmp_path)
    await watching.start()
    work = asyncio.create_task(watching.run())
    for on in (True, False):
        await until_idle(lambda on=on: machine.set_mig_mode(node.path, 3, on))  # type: ignore[misc]
        assert node.probe.discover().topology.gpus[3].mig_enabled is on
        await asyncio.sleep(0)
        assert not faults(watching)
    await events_reach(watching, node, 3, 31)
    work.cancel()


@pytest.mark.parametrize("change", [{"recovery": 1}, {"remap_pending": 1}, {"lost": 1}])
async def test_a_reset_while_the_driver_is_away_ends_the_faults_too(
    change: dict[str, int],
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    node = rig("dgx-a100", 580)
    first = watched(node, tmp_path)
    uuid = node.machine.gpus[2].uuid
    node.probe.wait(0)
    machine.xid(node.path, 2, 48)
    assert first._take(node.probe.wait(1))
    machine.change(node.path, 2, **change)
    await first.start()
    assert len(first.known[uuid].faults) == 2
    again = watched(node, tmp_path)
    await again.start()
    assert again.known[uuid].faults.keys() == first.known[uuid].faults.keys(), "a restart alone ends no fault"
    node.probe.close()
    machine.reset(node.path, 2)
    node.probe.__init__(node.probe._root, "node-a")
    later = watched(node, tmp_path)
    await later.start()
    assert not faults(later)


def test_neither_calls_that_hang_nor_errors_keep_events(rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("dgx-a100", 580)
    node.probe.discover()
    node.probe.detach({node.machine.gpus[2].uuid})
    with sessions.used():  # as a reading that does not come back
        assert not node.probe.wait(0.1)
        machine.xid(node.path, 5, 79)
        assert [event.data for event in node.probe.wait(5)] == [79]
    node.probe.detach(())
    machine.rule(node.path, "nvmlEventSetCreate", code=999, times=1)
    with pytest.raises(mig_instances.HardwareError):
        node.probe.wait(1)
    assert not node.probe.wait(0.1)
    machine.xid(node.path, 2, 31)
    assert [event.data for event in node.probe.wait(5)] == [31]


async def test_during_a_release_nothing_opens_a_gpu(
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node, published = rig("dgx-a100", 580), []
    watching, asked = watched(node, tmp_path), releases.Releases(tmp_path / releases.FOLDER)
    watching.add_listener(lambda _, by_name: published.append(by_name))
    asked.add(releases.Release(node.machine.gpus[3].uuid, time.time() + 3600))
    await watching.start()
    node.probe.wait(0)
    assert published[-1]["gpu-3"] == [releases.RELEASED]
    with monkeypatch.context() as patch:
        patch.setattr(sessions, "begin", lambda: pytest.fail("NVML was opened"))
        for _ in range(2 * watcher.SELDOM):
            await watching.poll()
        machine.event(node.path, 5, machine.XID, 94, gpu_instance=9)
        assert node.probe.wait(0) == [probes.Event(node.machine.gpus[5].uuid, "xid", 94, 9)]
        machine.reset(node.path, 3)
    asked.add(releases.Release(node.machine.gpus[3].uuid, 0))
    await watching.start()
    node.probe.wait(0)
    assert not published[-1].get("gpu-3") and machine.clients(node.path, 3)


async def test_without_the_kernels_log_only_a_release_closes_the_gpus(rig: Callable[..., Rig], tmp_path: Path) -> None:  # noqa: F811
    node = rig("dgx-a100", 580)
    node.path.with_name(machine.KERNEL_LOG).unlink()
    machine.change(node.path, 2, recovery=1)
    watching = watched(node, tmp_path)
    await watching.start()
    node.probe.wait(0)
    assert machine.clients(node.path, 2)
    releases.Releases(tmp_path / releases.FOLDER).add(releases.Release(node.machine.gpus[2].uuid, time.time() + 3600))
    await watching.poll()
    node.probe.wait(0)
    machine.reset(node.path, 2)
