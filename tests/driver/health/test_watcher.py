"""Faults over restarts and reboots, and the end of a fault that only an event shows."""

import asyncio
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

from dra_driver.device_sharing import mig_instances
from dra_driver.health import kept, places, source, taints, watcher
from dra_driver.kubelet import health_stream
from dra_driver.probe import probes
from dra_driver.publish import publisher
from scheduler.core.model import claims
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host
from tests.driver.bad_input import small_disk
from tests.driver.health.fake_probes import MACHINE, Probe
from tests.patience import patient, until

UUID = MACHINE.gpus[2].uuid


def opened(folder: Path, probe: Probe, boot: str = "one") -> watcher.HealthWatcher:
    faults, times = kept.Faults(folder / "faults.json", boot), taints.Times(folder / "taints.json")
    return watcher.HealthWatcher(
        probe, MACHINE, source.Source("node-a"), watcher.HealthFiles(faults, times), poll_s=0.02
    )


async def keys(watched: watcher.HealthWatcher) -> dict[str, list[str]]:
    """Return the keys of the taints that listeners get after a poll."""
    notified: list[watcher.Taints] = []
    watched.add_listener(lambda machine, taints: notified.append(taints))
    await watched.start()
    return {name: [taint["key"] for taint in by_name] for name, by_name in notified[-1].items()}


async def test_the_last_that_is_told_is_the_last_that_is_known(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An older snapshot whose file takes long does not follow a newer one."""
    watched, notified = opened(tmp_path, Probe()), []
    watched.add_listener(lambda machine, taints: notified.append(sorted(taints)))
    await watched.start()
    slow, write = threading.Event(), watched._files.write
    entered = threading.Event()

    def wait_first(known: watcher.Health) -> None:
        if not entered.is_set():
            entered.set()
            slow.wait(20)
        write(known)

    monkeypatch.setattr(watched._files, "write", wait_first)
    older = asyncio.create_task(watched._publish())
    await asyncio.to_thread(entered.wait, 20)
    hit(watched, [79])
    newer = asyncio.create_task(watched._publish())
    await asyncio.wait((newer,), timeout=0.2)  # it may not end before the older one
    slow.set()
    await asyncio.gather(older, newer)
    assert notified == [[], [], ["gpu-2"]]


async def test_a_gpu_that_hangs_holds_up_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Hangs(Probe):
        asked = 0

        def reading(self, gpu_uuid: str) -> probes.Reading:
            if gpu_uuid == UUID:
                self.asked += 1
                go_on.wait(60)
            return super().reading(gpu_uuid)

    go_on, probe, other = threading.Event(), Hangs(), MACHINE.gpus[5]
    watched, notified = opened(tmp_path, probe), []
    watched.add_listener(lambda machine, taints: notified.append(taints))
    watched._reader.limit_s = 0.05
    try:
        await watched.start()
        work = asyncio.create_task(watched.run())
        probe.lost = {other.uuid}
        await until(lambda: "gpu-5" in notified[-1])
        wanted = {"gpu-2": health_stream.Health.UNKNOWN, "gpu-7": health_stream.Health.HEALTHY}
        await until(lambda: wanted.items() <= {each.device: each.health for each in watched.source.current()}.items())
        monkeypatch.setattr(health_stream, "TIMEOUT_S", 0)
        await until(lambda: "gpu-2" in notified[-1])
        assert [taint["key"] for taint in notified[-1]["gpu-2"]] == ["gpu.muster.dev/unmonitored"]
        assert probe.asked == 1, "calls that hang pile up"
        monkeypatch.undo()
        go_on.set()
        await until(lambda: "gpu-2" not in notified[-1])
        work.cancel()
    finally:
        go_on.set()


@pytest.mark.parametrize("call", ["reading", "wait"])
async def test_a_session_that_ended_stops_the_driver_and_keeps_what_is_published(tmp_path: Path, call: str) -> None:
    probe = Probe()
    watched, notified, stopped = opened(tmp_path, probe), [], asyncio.Event()
    watched.add_listener(lambda machine, taints: notified.append(taints))
    watched.add_end_listener(stopped.set)
    await watched.start()
    work = asyncio.create_task(watched.run())

    def ended(_: object) -> None:
        raise probes.SessionEnded("NVML: Uninitialized")

    setattr(probe, call, ended)
    await asyncio.wait_for(stopped.wait(), patient(20))
    assert watched.ended.startswith("NVML: Uninitialized; the GPU driver was unloaded or replaced")
    assert notified == [{}] and not work.done()
    work.cancel()
    probe.reading = ended
    with pytest.raises(probes.SessionEnded):
        await opened(tmp_path, probe).start()


def hit(watched: watcher.HealthWatcher, news: Sequence[int]) -> None:
    assert watched._take([probes.Event(UUID, "xid", number) for number in news])


async def test_a_fault_of_an_event_outlives_the_driver_and_not_the_boot(tmp_path: Path) -> None:
    first = opened(tmp_path, Probe())
    hit(first, [79])
    assert await keys(first) == {"gpu-2": ["gpu.muster.dev/xid"]}
    assert await keys(opened(tmp_path, Probe())) == {"gpu-2": ["gpu.muster.dev/xid"]}
    assert await keys(opened(tmp_path, Probe(), "two")) == {}


async def test_a_lost_gpu_that_comes_back_was_reset(tmp_path: Path) -> None:
    probe = Probe()
    watched = opened(tmp_path, probe)
    hit(watched, [79])
    probe.lost = {UUID}
    assert await keys(watched) == {"gpu-2": ["gpu.muster.dev/gpu-lost", "gpu.muster.dev/xid"]}
    probe.lost = set()
    assert await keys(watched) == {}


@pytest.mark.parametrize(
    "restarts", [pytest.param(False, marks=pytest.mark.regression), True], ids=["running", "restarted"]
)
async def test_faults_return_when_their_file_can_be_read_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restarts: bool
) -> None:
    def fail(path: Path) -> bytes:
        raise OSError("Input/output error")

    first = opened(tmp_path, Probe())
    hit(first, [79])
    await first.start()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", fail)
        watched = opened(tmp_path, Probe())
        assert watched._take([probes.Event(MACHINE.gpus[5].uuid, "xid", 79)])
        assert list(await keys(watched)) == ["gpu-5"]
    if restarts:
        await opened(tmp_path, Probe()).start()
    else:
        work = asyncio.create_task(watched._poll_often())
        await until(lambda: not list(tmp_path.glob("*.unread")))
        work.cancel()
        assert not watched.known[UUID].healthy
    assert not list(tmp_path.glob("*.unread"))
    assert sorted(await keys(opened(tmp_path, Probe()))) == ["gpu-2", "gpu-5"]


async def test_a_damaged_file_is_set_aside(tmp_path: Path) -> None:
    (tmp_path / "faults.json").write_bytes(b"\xff{")
    assert await keys(opened(tmp_path, Probe())) == {}
    assert (tmp_path / "faults.corrupt").exists()


@pytest.mark.external
@pytest.mark.parametrize("how", ["full", "read-only"])
async def test_a_disk_that_takes_nothing_costs_no_taint_and_is_made_up_for(tmp_path: Path, how: str) -> None:
    """A fault that an event shows and one that a poll shows, at the start and while it runs; then the disk takes files again."""
    other, probe = MACHINE.gpus[5], Probe()
    with small_disk.mounted(tmp_path / "disk") as disk:
        disk.fill() if how == "full" else disk.read_only(True)
        probe.lost = {other.uuid}
        watched, notified = opened(disk.path, probe), []
        watched.add_listener(lambda machine, taints: notified.append(taints))
        await watched.start()
        assert notified[-1]["gpu-5"][0]["key"] == "gpu.muster.dev/gpu-lost"
        work = asyncio.create_task(watched.run())
        probe.news.put(probes.Event(UUID, "xid", 79))
        await until(lambda: "gpu-2" in notified[-1])
        assert not work.done() and not list(disk.path.glob("*.json*"))
        disk.free() if how == "full" else disk.read_only(False)
        await until(lambda: work.done() or len(list(disk.path.glob("*.json"))) == 2)
        assert not work.done()
        work.cancel()
        later = opened(disk.path, probe)
        seen = []
        later.add_listener(lambda machine, taints: seen.append(taints))
        await later.start()
        assert seen[-1] == notified[-1], "a restart forgets a fault, or gives its taint another time"


async def test_the_reading_before_is_the_last_that_told_of_nvlinks(tmp_path: Path) -> None:
    class Counts(Probe):
        kib: int | None = None

        def reading(self, gpu_uuid: str) -> probes.Reading:
            return probes.Reading(gpu_uuid, nvlink_kib=self.kib)

    probe = Counts()
    watched, seen = opened(tmp_path, probe), []
    for probe.kib in (None, 1, 2, None, 3):
        await watched.poll()
        before = watched.before.get(UUID)
        seen.append((before and before.nvlink_kib, watched.readings[UUID].nvlink_kib))
    assert seen == [(None, None), (None, 1), (1, 2), (2, None), (2, 3)]


async def test_an_xid_of_one_mig_instance_taints_what_shares_its_memory(tmp_path: Path) -> None:
    machine = host.machine("hgx-h100", mig_gpus=(1,))
    gpu = machine.gpus[1]
    made = mig_instances.Instance(gpu.uuid, 14, 2, 2, 5, 0, "MIG-1")

    class Cut(Probe):
        def instances(self, gpu_uuid: str) -> Sequence[mig_instances.Instance]:
            return [made]

    def begun() -> watcher.HealthWatcher:
        faults, times = kept.Faults(tmp_path / "faults.json", "one"), taints.Times(tmp_path / "taints.json")
        return watcher.HealthWatcher(Cut(), machine, source.Source("node-a"), watcher.HealthFiles(faults, times))

    touched = {
        p.device_name
        for p in claims.possible_mig_partitions(gpu)
        if p.start < 4 and p.start + p.profile.memory_slices > 2
    }
    watched = begun()
    await watched.start()
    assert watched._take([probes.Event(gpu.uuid, "xid", 94, gpu_instance=5)])
    assert await keys(watched) == {name: ["gpu.muster.dev/xid"] for name in touched}
    said = {each.device: each.health for each in watched.source.current()}
    sick = {name for name, state in said.items() if state is health_stream.Health.UNHEALTHY}
    assert sick == touched | {gpu.name} and len([n for n in said if n.startswith(gpu.name)]) > len(touched) + 1
    entries = [
        e
        for part in node_slices.encode_node_as_slices(machine, taints=_taints_by_name(watched))
        for e in part["spec"].get("devices", ())
    ]
    assert {e["name"] for e in entries if "taints" in e} == touched
    owned = publisher.with_ownership(publisher.NodeState(machine, _taints_by_name(watched)))
    assert {name for name, given in owned.items() if any(t["key"] == "gpu.muster.dev/xid" for t in given)} == touched
    assert await keys(begun()) == {name: ["gpu.muster.dev/xid"] for name in touched}, "a restart forgets the place"
    assert watched._take([probes.Event(gpu.uuid, "xid", 94, gpu_instance=9)]), "an instance that is not known"
    assert (await keys(watched))[gpu.name] == ["gpu.muster.dev/xid"]


def _taints_by_name(watched: watcher.HealthWatcher) -> watcher.Taints:
    return places.named(watched._machine, watched._files.keep(watched.known))
