"""Pods with a user namespace of their own find the nodes of their devices on the host, where the runtime binds them from."""

import os
import stat
from pathlib import Path
from typing import Any

import pytest

from dra_driver.claims import container_edits
from dra_driver.containers import host_files, namespace_nodes
from tests.driver import objects

pytestmark = pytest.mark.external


def numbers(path: Path) -> tuple[int, int]:
    status = path.stat()
    assert stat.S_ISCHR(status.st_mode) and stat.S_IMODE(status.st_mode) == 0o666
    return os.major(status.st_rdev), os.minor(status.st_rdev)


@pytest.fixture(autouse=True)
def _allowed(tmp_path: Path) -> None:
    try:
        os.mknod(tmp_path / "allowed", stat.S_IFCHR, os.makedev(1, 3))
    except OSError:
        pytest.skip("no rights to make device nodes")


async def test_capabilities_of_mig_are_there(make_node: Any) -> None:
    node = make_node(mig_gpus=(7,))
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-7-mig-2g20gb-14-4"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        assert numbers(node.root / "dev/nvidia-caps/nvidia-cap710") == (238, 710)


def test_nodes_of_a_driver_container_are_there_with_the_numbers_of_now(tmp_path: Path) -> None:
    inside, outside = tmp_path / "run/nvidia/driver/dev/nvidia-uvm", tmp_path / "dev/nvidia-uvm"
    given = container_edits.DeviceNode("/dev/nvidia-uvm", "/run/nvidia/driver/dev/nvidia-uvm")
    for major in (510, 511):  # the module was loaded anew
        inside.parent.mkdir(parents=True, exist_ok=True)
        inside.unlink(missing_ok=True)
        os.mknod(inside, stat.S_IFCHR, os.makedev(major, 0))
        namespace_nodes.provide(host_files.HostFiles(tmp_path), [given])
        assert numbers(outside) == (major, 0)


def test_a_node_of_the_host_is_left_as_it_is(tmp_path: Path) -> None:
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev/nvidia0").touch()
    namespace_nodes.provide(
        host_files.HostFiles(tmp_path), [container_edits.DeviceNode("/dev/nvidia0", "/dev/nvidia0")]
    )
    assert (tmp_path / "dev/nvidia0").is_file()
