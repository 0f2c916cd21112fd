"""A GPU that does not answer any more stays published in its place, until it is back; names outlive the driver."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies

from dra_driver import faultpoint
from dra_driver.claims import checkpoints, prepared_claims
from dra_driver.devices import inventories, known_devices, naming
from dra_driver.health import kept, source, taints, watcher
from dra_driver.probe import host, probes, roots
from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver.hardware import library, machine, state, sysfs
from tests.driver.probe.machines import without
from tests.patience import patient

EIGHT = [f"gpu-{i}" for i in range(8)]


def names(node: nodes.NodeTopology) -> dict[str, str]:
    return {gpu.uuid: gpu.name for gpu in node.gpus}


@pytest.mark.parametrize("kind", ["dgx-1v", "hgx-h100"])
@pytest.mark.parametrize("lost", [(0,), (3, 7), (0, 1, 2)])
def test_what_is_lost_keeps_its_place_and_links(kind: str, lost: tuple[int, ...]) -> None:
    whole = catalog.build_node_of_model(kind, "node-a")
    before = naming.merged(whole, known_devices.KnownNode())
    assert before.machine == whole
    after = naming.merged(without(whole, *lost), before)
    assert after == before
    assert names(naming.present(after.machine, names(without(whole, *lost)))).items() <= names(whole).items()
    assert naming.merged(whole, after) == before


def test_what_else_changed_is_taken_over() -> None:
    whole = catalog.build_node_of_model("dgx-a100", "node-a")
    cut = replace(whole, gpus=tuple(replace(gpu, mig_enabled=gpu.index == 2) for gpu in whole.gpus))
    merged = naming.merged(without(cut, 5), naming.merged(whole, known_devices.KnownNode())).machine
    assert [gpu.mig_enabled for gpu in merged.gpus] == [False, False, True, *[False] * 5]


def test_a_lost_gpu_does_not_keep_the_model_of_an_older_driver() -> None:
    """Two models of one name would be no node."""
    whole = catalog.build_node_of_model("dgx-a100", "node-a")
    before = naming.merged(whole, known_devices.KnownNode())
    newer = replace(whole.gpus[0].model, memory_mib=80_000)
    now = replace(whole, gpus=tuple(replace(gpu, model=newer) for gpu in whole.gpus))
    after = naming.merged(without(now, 2), before).machine
    assert {gpu.model.memory_mib for gpu in after.gpus} == {80_000} and len(after.gpus) == 8


def test_another_card_in_the_slot_of_a_lost_one_has_its_name() -> None:
    whole = catalog.build_node_of_model("dgx-1v", "node-a")
    changed = replace(whole, gpus=(*whole.gpus[:2], replace(whole.gpus[2], uuid="GPU-new"), *whole.gpus[3:]))
    after = naming.merged(changed, naming.merged(whole, known_devices.KnownNode()))
    assert after.machine == changed and "GPU-node-a-2" not in after.names
    elsewhere = replace(changed.gpus[2], pci_bus_id="0000:ff:00.0")
    moved = replace(whole, gpus=(*whole.gpus[:2], elsewhere, *whole.gpus[3:]))
    both = naming.merged(moved, naming.merged(whole, known_devices.KnownNode()))
    assert names(both.machine) == names(whole) | {"GPU-new": "gpu-8"}


def test_nics_and_accelerators_keep_their_names() -> None:
    cards = tuple(devices.Accelerator(i, "npu", "Gaudi3", f"0000:e{i}:00.0", "", f"pci0000:e{i}", i) for i in range(3))
    whole = replace(catalog.build_node_of_model("hgx-h100", "node-a"), accelerators=cards)
    before = naming.merged(whole, known_devices.KnownNode())
    fewer = replace(
        whole,
        nics=tuple(replace(nic, index=i) for i, nic in enumerate(whole.nics[1:])),
        accelerators=tuple(replace(card, index=i) for i, card in enumerate(cards[1:])),
    )
    after = naming.merged(fewer, before)
    assert [nic.device_name for nic in after.machine.nics] == [nic.device_name for nic in whole.nics[1:]]
    assert [card.device_name for card in after.machine.accelerators] == ["accelerator-1", "accelerator-2"]
    assert naming.merged(replace(whole, nics=whole.nics), after).machine == whole
    decoded = node_slices.decode_node_from_slices(node_slices.encode_node_as_slices(after.machine))
    assert (decoded.nics, decoded.accelerators) == (after.machine.nics, after.machine.accelerators)


def test_more_gpus_than_a_node_may_have_forget_lost_ones() -> None:
    whole = catalog.build_node_of_model("dgx-2", "node-a")
    new = tuple(replace(gpu, uuid=f"GPU-x-{gpu.index}", pci_bus_id=f"0000:f{gpu.index:x}:00.0") for gpu in whole.gpus)
    after = naming.merged(replace(whole, gpus=new), naming.merged(whole, known_devices.KnownNode())).machine
    assert {gpu.uuid for gpu in after.gpus} == {gpu.uuid for gpu in new}


@settings(max_examples=50, deadline=None)
@given(strategies.lists(strategies.sets(strategies.integers(0, 7), max_size=7), max_size=8))
def test_a_name_means_one_gpu_for_ever(losses: list[set[int]]) -> None:
    whole, now, meant = catalog.build_node_of_model("dgx-1v", "node-a"), known_devices.KnownNode(), {}
    for lost in losses:
        now = naming.merged(without(whole, *lost), now)
        for gpu in now.machine.gpus:
            assert meant.setdefault(gpu.name, gpu.uuid) == gpu.uuid
        assert {gpu.uuid for gpu in whole.gpus if gpu.index not in lost} <= names(now.machine).keys()
    if losses:
        assert names(naming.merged(whole, now).machine).items() >= names(now.machine).items()


# With the file, the real binding and its stand-in


@pytest.fixture
def opened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[nodes.NodeTopology], probes.Probe]]:
    """Return a function that starts the vendor's driver anew on a machine, and opens a probe."""
    started: list[probes.Probe] = []

    def make(rendered: nodes.NodeTopology) -> probes.Probe:
        for probe in started:
            probe.close()
        monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(rendered, tmp_path)))
        if not started:
            sysfs.render(rendered, tmp_path / "root")
        started[:] = [host.probe(roots.Root(tmp_path / "root"), "node-a", library.folder() / library.NAME)]
        return started[0]

    yield make
    for probe in started:
        probe.close()


async def test_a_lost_gpu_is_published_and_not_prepared(opened: Callable, tmp_path: Path) -> None:
    want = catalog.build_node_of_model("dgx-1v", "node-a")
    held = await inventories.Inventory.take(opened(want), known_devices.File(tmp_path))
    notified: list[nodes.NodeTopology] = []
    held.add_listener(notified.append)
    machine.change(tmp_path / "nvml.state", 3, lost=1)
    await held.refresh()
    assert [gpu.name for gpu in held.published.gpus] == EIGHT
    assert [gpu.name for gpu in held.current().gpus] == [name for name in EIGHT if name != "gpu-3"]
    assert notified == [held.published] and held.published.nvlinks == want.nvlinks
    machine.change(tmp_path / "nvml.state", 3, lost=0)
    await held.refresh()
    assert held.current() == held.published == notified[-1] and len(held.published.gpus) == 8


async def test_names_outlive_a_driver_that_was_loaded_without_a_gpu(opened: Callable, tmp_path: Path) -> None:
    """The library counts seven GPUs then; claims by name must still mean the same hardware."""
    want = catalog.build_node_of_model("dgx-1v", "node-a")
    first = await inventories.Inventory.take(opened(want), known_devices.File(tmp_path))
    assert names(first.published) == names(want)
    after = await inventories.Inventory.take(opened(without(want, 2)), known_devices.File(tmp_path))
    assert names(after.published) == names(want) and after.published.nvlinks == want.nvlinks
    assert names(after.current()) == {uuid: name for uuid, name in names(want).items() if name != "gpu-2"}
    (problem,) = after.missing()
    assert problem.startswith("gpu-2 (GPU-node-a-2) was here before and does not answer")


async def test_a_gpu_that_is_lost_at_the_start_is_tainted(opened: Callable, tmp_path: Path) -> None:
    want = catalog.build_node_of_model("dgx-1v", "node-a")
    await inventories.Inventory.take(opened(want), known_devices.File(tmp_path))
    probe = opened(without(want, 2))
    after = await inventories.Inventory.take(probe, known_devices.File(tmp_path))
    times, faults = taints.Times(tmp_path / "taints.json"), kept.Faults(tmp_path / "faults.json", "boot")
    watching = watcher.HealthWatcher(
        probe, after.published, source.Source("node-a"), watcher.HealthFiles(faults, times)
    )
    notified: list[tuple[nodes.NodeTopology, watcher.Taints]] = []
    watching.add_listener(lambda machine, taints: notified.append((machine, taints)))
    await watching.start()
    ((published, by_name),) = notified
    assert published == after.published and list(by_name) == ["gpu-2"]
    assert [(taint["key"], taint["effect"]) for taint in by_name["gpu-2"]] == [("gpu.muster.dev/gpu-lost", "NoExecute")]


async def test_gpus_that_are_not_counted_yet_are_waited_for(opened: Callable, tmp_path: Path) -> None:
    """After a boot the library may begin well and count none for a moment: no GPU is lost, and no pod is to be evicted."""
    want = catalog.build_node_of_model("dgx-1v", "node-a")
    await inventories.Inventory.take(opened(want), known_devices.File(tmp_path))
    probe, path = opened(want), tmp_path / "nvml.state"
    count(path, 0)
    late = await inventories.Inventory.begin(probe, "node-a", known_devices.File(tmp_path), first_s=0.5)
    assert late.problem.startswith("NVML counts no GPU, and the node has one at 0000:0a:00.0 and 7 more")
    assert not late.published.gpus, "nothing is lost"
    starting = asyncio.create_task(inventories.Inventory.begin(probe, "node-a", known_devices.File(tmp_path)))
    await asyncio.sleep(0.1)
    count(path, 8)
    held = await starting
    assert held.problem == "" and names(held.current()) == names(want)
    await late.refresh()
    assert late.problem == "" and names(late.current()) == names(want)
    count(path, 0)
    await held.refresh()
    assert names(held.current()) == names(want)
    with pytest.raises(probes.UncountedError):
        probe.reading("GPU-node-a-7")


def count(path: Path, gpus: int) -> None:
    with state.changed(path) as stored:
        stored.gpus = gpus


async def test_two_instances_give_one_name_to_a_gpu_that_is_new(opened: Callable, tmp_path: Path) -> None:
    """While one instance gives way to the next, both discover; what the one called a GPU the other calls it too."""
    want = catalog.build_node_of_model("dgx-1v", "node-a")
    old = await inventories.Inventory.take(opened(without(want, 1, 5)), known_devices.File(tmp_path))
    probe = opened(want)
    new = await inventories.Inventory.take(probe, known_devices.File(tmp_path))
    old.probe = probe
    await old.refresh()
    assert names(old.published) == names(new.published)
    assert names(old.published) | {"GPU-node-a-1": "gpu-6", "GPU-node-a-5": "gpu-7"} == names(old.published)


async def test_links_that_cannot_be_read_for_a_while_stay_as_they_were(opened: Callable, tmp_path: Path) -> None:
    want = catalog.build_node_of_model("hgx-h100", "node-a")
    held = await inventories.Inventory.take(opened(want), known_devices.File(tmp_path))
    machine.rule(tmp_path / "nvml.state", "nvmlDeviceGetNvLinkRemotePciInfo_v2", code=999, gpu=3)
    await held.refresh()
    assert held.discovered.unlinked == ("GPU-node-a-3",)
    assert held.published.nvlinks == held.current().nvlinks == want.nvlinks and held.published.machine == "hgx-h100"


async def test_a_discovery_that_makes_no_node_leaves_the_last(
    opened: Callable, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    held = await inventories.Inventory.take(
        opened(catalog.build_node_of_model("dgx-1v", "node-a")), known_devices.File(tmp_path)
    )
    machine.change(tmp_path / "nvml.state", 3, lost=1)
    monkeypatch.setattr(nodes, "MAX_GPUS", 4)
    await held.refresh()
    assert [gpu.name for gpu in held.published.gpus] == EIGHT


def test_a_file_that_cannot_be_read_is_set_aside_and_names_of_claims_stay(tmp_path: Path) -> None:
    whole = catalog.build_node_of_model("dgx-1v", "node-a")
    (tmp_path / "devices.json").write_text('{"machine": {"name": ')
    held = {"GPU-node-a-3": "gpu-2", "GPU-node-a-2": "gpu-3"}
    merged = known_devices.File(tmp_path, lambda: held).change(lambda before: naming.merged(whole, before))
    assert (tmp_path / "devices.corrupt").exists()
    assert names(merged.machine) == names(whole) | held
    assert json.loads((tmp_path / "devices.json").read_text())["names"]["GPU-node-a-3"] == "gpu-2"


async def test_names_of_prepared_claims(tmp_path: Path) -> None:
    store = checkpoints.Store(tmp_path)
    whole = prepared_claims.Device(prepared_claims.Kind.GPU, "r", "node-a", "gpu-4", uuid="GPU-4", gpu_uuid="GPU-4")
    part = prepared_claims.Device(prepared_claims.Kind.MIG, "r", "node-a", "gpu-1-mig-1g10gb-19-6", gpu_uuid="GPU-1")
    nic = prepared_claims.Device(prepared_claims.Kind.NIC, "r", "node-a", "nic-3", pci_bus_id="0000:1b:00.0")
    claim = prepared_claims.Claim("ns", "c", "uid", 1, "", prepared_claims.Phase.COMPLETED, (whole, part, nic))
    await store.change(lambda before: before.having(claim))
    assert known_devices.prepared_device_names(store) == {"GPU-4": "gpu-4", "GPU-1": "gpu-1", "0000:1b:00.0": "nic-3"}
    store.path.write_text("{")
    assert known_devices.prepared_device_names(store) == {}


def test_a_disk_that_takes_nothing_costs_the_memory_alone(tmp_path: Path) -> None:
    whole = catalog.build_node_of_model("dgx-1v", "node-a")
    file = known_devices.File(tmp_path / "gone")  # no folder: no file can be made in it
    assert names(file.change(lambda before: naming.merged(whole, before)).machine) == names(whole)
    again = file.change(lambda before: naming.merged(without(whole, 2), before))
    assert names(again.machine) == names(whole)


def test_killed_before_the_file_is_in_place_the_old_names_hold(tmp_path: Path) -> None:
    """SIGKILL with the new file written beside the old one."""
    code = (
        "import sys; from pathlib import Path; from dra_driver.devices import known_devices, naming;"
        "from scheduler.core.model.machine_models import catalog;"
        "node = catalog.build_node_of_model(sys.argv[2], 'node-a');"
        "known_devices.File(Path(sys.argv[1])).change(lambda before: naming.merged(node, before))"
    )

    def change(kind: str, point: str = "") -> int:
        env = os.environ | {faultpoint.VARIABLE: point}
        return subprocess.run(
            [sys.executable, "-c", code, str(tmp_path), kind], env=env, timeout=patient(60)
        ).returncode

    assert change("dgx-1v") == 0
    before = (tmp_path / "devices.json").read_bytes()
    assert change("dgx-2", "devices-temporary-written") == -signal.SIGKILL
    assert (tmp_path / "devices.json").read_bytes() == before
    assert change("dgx-2") == 0 and (tmp_path / "devices.json").read_bytes() != before
