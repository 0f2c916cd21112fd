"""Device nodes of the GPU driver that a claim needs: made after a boot that left them out, and IMEX channels."""

import json
import os
import stat
from pathlib import Path
from typing import Any

import pytest

from dra_driver import backends, cli, config
from tests.driver import host, objects
from tests.driver.hardware import sysfs

MODPROBE = """#!/bin/sh
echo "$@" >> "{root}/modprobe.log"
case "$1" in
  -u) touch "{root}/dev/nvidia-uvm" ;;
  *) touch "{root}/dev/nvidiactl"; [ -z "$4" ] || touch "{root}/dev/nvidia$4" ;;
esac
"""
IMEX = "/dev/nvidia-caps-imex-channels/channel0"


def fresh_boot(root: Path) -> None:
    for name in ("nvidiactl", "nvidia-uvm", "nvidia3"):
        (root / "dev" / name).unlink()


def nodes_of(node: Any) -> dict[str, Any]:
    (path,) = node.cdi.glob("*")
    return {device["path"]: device for device in json.loads(path.read_text())["containerEdits"]["deviceNodes"]}


async def test_nodes_that_a_boot_left_out_are_made_before_the_first_prepare(make_node: Any) -> None:
    node = make_node()
    fresh_boot(node.root)
    program = node.root / "usr/bin/nvidia-modprobe"
    program.write_text(MODPROBE.format(root=node.root))
    program.chmod(0o755)
    async with node.driver(), node.kubelet() as calls:
        for number in (1, 2):
            wanted = node.claims.add(objects.claim(number, f"gpu-{number + 2}"))
            assert (await calls.prepare(wanted))[wanted.uid].error == ""
        assert (node.root / "modprobe.log").read_text().splitlines() == ["-c 255 -c 3", "-u -c 0"], "once"


@pytest.mark.external
async def test_nodes_with_the_number_of_an_earlier_module_are_made_anew(make_node: Any) -> None:
    """An upgrade without a reboot gives `nvidia-uvm` another major number; CUDA fails with the old one (error 999)."""
    node = make_node()
    place, devices = node.root / "dev/nvidia-uvm", node.root / "proc/devices"
    place.unlink()
    try:
        os.mknod(place, stat.S_IFCHR | 0o666, os.makedev(510, 0))
    except OSError:
        pytest.skip("no rights to make device nodes")
    devices.write_text(devices.read_text() + "509 nvidia-uvm\n")
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-3"))
        error = (await calls.prepare(wanted))[wanted.uid].error
        assert f"{place}: missing or of a module that is gone" in error, "there is no program that makes it"
        program = node.root / "usr/bin/nvidia-modprobe"
        program.write_text(f'#!/bin/sh\n[ "$1" != -u ] || {{ rm "{place}"; mknod "{place}" c 509 0; }}\n')
        program.chmod(0o755)
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        assert os.major(place.stat().st_rdev) == 509


def test_modules_that_a_boot_left_out_are_loaded_before_the_hardware_is_asked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """NVML answers only once the kernel's module is there."""
    node = host.machine("hgx-h100")
    sysfs.render(node, tmp_path)
    fresh = [tmp_path / "dev" / name for name in ("nvidiactl", "nvidia-uvm")]
    for path in fresh:
        path.unlink()
    program = tmp_path / "usr/bin/nvidia-modprobe"
    program.write_text(MODPROBE.format(root=tmp_path))
    program.chmod(0o755)
    asked = []
    monkeypatch.setattr(backends.host, "probe", lambda *_: asked.append([path.exists() for path in fresh]))
    settings = config.Config(node_name="node-a", root=tmp_path, host_root=str(tmp_path))
    cli.open_probe(settings)
    cli.open_probe(settings)
    assert asked == [[True, True]] * 2
    assert (tmp_path / "modprobe.log").read_text().splitlines() == ["-c 255", "-u -c 0"], "once"


async def test_a_claim_is_refused_in_a_sentence_while_cuda_could_not_start(make_node: Any) -> None:
    node = make_node()
    (node.root / "dev/nvidia-uvm").unlink()
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-3"))
        error = (await calls.prepare(wanted))[wanted.uid].error
        assert f"{node.root}/dev/nvidia-uvm: missing" in error and "nvidia-modprobe -u -c 0" in error
        assert not list(node.cdi.glob("*"))
        (node.root / "dev/nvidia-uvm").touch()
        assert (await calls.prepare(wanted))[wanted.uid].error == ""


@pytest.mark.parametrize(
    ("kind", "device", "given"),
    [
        ("gb200-nvl72", "gpu-1", True),
        ("gb200-nvl72", objects.share("gpu-1", "a", 500), False),
        ("hgx-h100", "gpu-1", False),
    ],
)
async def test_whole_gpus_of_a_domain_of_several_nodes_bring_an_imex_channel(
    make_node: Any, kind: str, device: Any, given: bool
) -> None:
    node = make_node(kind)
    devices = node.root / "proc/devices"
    devices.write_text(devices.read_text() + "511 nvidia-caps-imex-channels\n\nBlock devices:\n  8 sd\n")
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, device))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        nodes = nodes_of(node)
        assert (IMEX in nodes) == given
        if given:
            assert (nodes[IMEX]["major"], nodes[IMEX]["minor"]) == (511, 0)


def test_channels_are_left_to_the_compute_domain_driver_if_it_is_there(tmp_path: Path) -> None:
    def gives(**more: Any) -> bool:
        return config.Config(node_name="node-a", plugins=tmp_path, **more).gives_imex_channel()

    assert gives() and not gives(imex_channel="never")
    (tmp_path / "compute-domain.nvidia.com").mkdir()
    assert gives(), "the folder outlasts its driver"
    for choice, given in (("auto", False), ("always", True)):
        settings = config.Config(node_name="node-a", plugins=tmp_path, imex_channel=choice)
        assert settings.gives_imex_channel({"compute-domain.nvidia.com"}) is given


@pytest.mark.external
async def test_nodes_keep_their_group_for_programs_that_do_not_run_as_root(make_node: Any) -> None:
    """Ubuntu has render nodes and /dev/kfd for a group alone; without it the container's node would be root's."""
    node = make_node()
    place = node.root / "dev/nvidiactl"
    place.unlink()
    try:
        os.mknod(place, stat.S_IFCHR | 0o660, os.makedev(195, 255))
        os.chown(place, 0, 44)
    except OSError:
        pytest.skip("no rights to make device nodes")
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-0"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        nodes = nodes_of(node)
        assert nodes["/dev/nvidiactl"]["gid"] == 44 and "gid" not in nodes["/dev/nvidia-uvm"]
