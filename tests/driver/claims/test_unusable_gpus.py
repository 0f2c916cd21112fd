"""Pods on a GPU that is lost or hangs end, and what is left on it is undone once it answers."""

import os
import shutil
import signal
import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from dra_driver.claim_lifecycle import claim_owner
from dra_driver.device_sharing import mig_instances
from tests.driver import host, objects
from tests.driver.conftest import Node

type MakeNode = Callable[..., Node]
SHARING: dict[str, dict[str, Any]] = {
    "time slices": {"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Long"}},
    "MPS": {"strategy": "MPS"},
}


def lose(node: Node, gpu: int) -> None:
    uuid = node.machine.gpus[gpu].uuid
    node.hardware.lost.add(uuid)
    (node.root / "smi.lost").write_text(uuid)


def recover(node: Node) -> None:
    node.hardware.lost.clear()
    (node.root / "smi.lost").unlink()


def commands(node: Node, gpu: int) -> list[str]:
    """Return what `nvidia-smi` was told about a GPU."""
    uuid = node.machine.gpus[gpu].uuid
    return [line for line in (node.root / "smi.log").read_text().splitlines() if uuid in line]


def config(sharing: dict[str, Any]) -> dict[str, Any]:
    return objects.config({"apiVersion": "gpu.muster.dev/v1alpha1", "kind": "GpuConfig", "sharing": sharing})


@pytest.mark.parametrize("name", SHARING)
@pytest.mark.parametrize("by_sweep", [False, True])
async def test_a_shared_gpu_that_is_lost_is_given_back(make_node: MakeNode, name: str, by_sweep: bool) -> None:
    node = make_node()
    async with node.driver() as running, node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-3", "gpu-5", configs=[config(SHARING[name])]))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        lose(node, 3)
        assert await calls.unprepare(wanted) == {wanted.uid: ""}
        assert running.state.parts.store.read().claims == {}
        assert "DEFAULT" in commands(node, 5)[-1] or "timeslice=0" in commands(node, 5)[-1], (
            "the other GPU is as it was"
        )
        recover(node)
        before = len(commands(node, 3))
        if by_sweep:
            await running.recovery.sweep()
        else:
            later = node.claims.add(objects.claim(2, "gpu-3"))
            assert (await calls.prepare(later))[later.uid].error == ""
        undone = commands(node, 3)[before:]
        assert "-c DEFAULT" in undone[0]
        assert any("timeslice=0" in line for line in undone) == (name == "time slices")
        await running.recovery.sweep()
        assert commands(node, 3)[before:] == undone, "once is enough"


async def test_a_partition_of_a_lost_gpu_is_given_back(make_node: MakeNode) -> None:
    node = make_node(mig_gpus=(7,))
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-7-mig-1g10gb-19-4"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        lose(node, 7)
        assert await calls.unprepare(wanted) == {wanted.uid: ""}
        recover(node)
        assert len(node.hardware.instances(node.machine.gpus[7].uuid)) == 1
        larger = node.claims.add(objects.claim(2, "gpu-7-mig-2g20gb-14-4"))
        assert (await calls.prepare(larger))[larger.uid].error == "", "the old instance is not in the way"


async def test_a_partition_whose_gpu_hangs_is_given_back(make_node: MakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(claim_owner, "UNDO_TIMEOUT_S", 0.2)
    node, gate = make_node(mig_gpus=(7,)), threading.Event()
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-7-mig-1g10gb-19-6"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        monkeypatch.setattr(node.hardware, "instances", lambda uuid: gate.wait(60) and [])
        monkeypatch.setattr(node.hardware, "is_usable", lambda uuid: gate.wait(60))
        try:
            assert await calls.unprepare(wanted) == {wanted.uid: ""}
        finally:
            gate.set()


class NoGpuDriver:
    """Machine and hardware of a node on which no GPU driver is installed yet."""

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def fail(*args: object) -> Any:
            raise mig_instances.HardwareError("libnvidia-ml.so.1: no such file")

        return fail


CLAIMS = {
    "whole": ("gpu-0", []),
    "partition": ("gpu-7-mig-1g10gb-19-6", []),
    **{name: ("gpu-0", [config(sharing)]) for name, sharing in SHARING.items()},
}


@pytest.mark.parametrize("kind", CLAIMS)
async def test_pods_end_after_a_boot_before_the_gpu_driver_is_installed(make_node: MakeNode, kind: str) -> None:
    """The GPU Operator waits for their end before it installs one."""
    node, (device, configs) = make_node(mig_gpus=(7,)), CLAIMS[kind]
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, device, configs=configs))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
    node.hardware.reboot()
    shutil.rmtree(node.cdi)
    (node.root / "proc/sys/kernel/random/boot_id").write_text("22222222-0000-0000-0000-000000000000\n")
    programs = [node.root / "usr/bin" / name for name in ("nvidia-smi", "nvidia-cuda-mps-control")]
    kept = [program.rename(node.root / program.name) for program in programs]
    for process in (node.plugins / "mps").glob("*/pipe/control"):
        os.kill(int(process.read_text()), signal.SIGKILL)
    missing = NoGpuDriver()
    running = node.instance()
    parts = running.state.parts
    running.state.parts = replace(parts, hardware=missing, machine=missing)
    await running.start()
    try:
        async with node.kubelet() as calls:
            assert await calls.unprepare(wanted) == {wanted.uid: ""}
            for program, place in zip(kept, programs, strict=True):
                program.rename(place)
            running.state.parts = parts
            later = node.claims.add(objects.claim(2, device))
            assert (await calls.prepare(later))[later.uid].error == ""
            assert parts.gpus_needing_cleanup.gpus() == frozenset()
    finally:
        await running.stop()


async def test_a_step_that_fails_on_a_healthy_gpu_is_repeated(make_node: MakeNode) -> None:
    node = make_node(mig_gpus=(7,))
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-7-mig-1g10gb-19-6"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        node.hardware.failing.add("destroy_compute_instance")
        assert "Insufficient" in (await calls.unprepare(wanted))[wanted.uid]
        node.hardware.failing.clear()
        assert await calls.unprepare(wanted) == {wanted.uid: ""}
        assert node.hardware.instances(node.machine.gpus[7].uuid) == []


async def test_what_is_left_is_not_undone_while_claims_may_be_unknown(make_node: MakeNode) -> None:
    node = make_node(mig_gpus=(7,))
    async with node.driver() as running, node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-7-mig-1g10gb-19-6"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        uuid = node.machine.gpus[7].uuid
        running.state.parts.gpus_needing_cleanup.add(uuid)
        store = running.state.parts.store
        checkpoint = store.read()
        await store.change(lambda _: type(checkpoint)(checkpoint.boot_id, rebuilding=True))
        await running.state.clean_up_gpu(uuid)
        assert len(node.hardware.instances(uuid)) == 1


async def test_pods_get_the_gpus_that_replaced_theirs(make_node: MakeNode) -> None:
    """A virtual machine starts on another host: the same places, other GPUs."""
    node = make_node(mig_gpus=(7,))
    whole = node.claims.add(objects.claim(1, "gpu-0", "gpu-1"))
    cut = node.claims.add(objects.claim(2, "gpu-7-mig-1g10gb-19-6"))
    async with node.driver(), node.kubelet() as calls:
        assert [answer.error for answer in (await calls.prepare(whole, cut)).values()] == ["", ""]
    before = node.machine.gpus
    node.machine = replace(node.machine, gpus=tuple(replace(gpu, uuid=f"{gpu.uuid}-new") for gpu in before))
    node.hardware = host.Hardware(node.root, node.machine)
    node.hardware.reboot()
    node.hardware.lost = {gpu.uuid for gpu in before}
    (node.root / "proc/sys/kernel/random/boot_id").write_text("22222222-0000-0000-0000-000000000000\n")
    shutil.rmtree(node.cdi)
    async with node.driver(), node.kubelet() as calls:
        assert [answer.error for answer in (await calls.prepare(whole, cut)).values()] == ["", ""]
        files = [path.read_text() for path in node.cdi.iterdir()]
        assert len(files) == 2 and all("GPU-node-a-0-new" in text or "MIG-" in text for text in files)
        assert await calls.unprepare(whole, cut) == {whole.uid: "", cut.uid: ""}
    assert node.events == []
