"""Programs that draw, or compute with OpenCL, find the GPU driver in their container."""

import json
from typing import Any

import pytest

from dra_driver.containers import graphics_files, host_files
from tests.driver import objects
from tests.driver.containers import layouts

ICD = "etc/vulkan/icd.d/nvidia_icd.json"


async def test_a_whole_gpu_comes_with_its_graphics_nodes_and_the_files_that_name_its_libraries(make_node: Any) -> None:
    node = make_node()
    own, other = (node.machine.gpus[i].pci_bus_id for i in (3, 4))
    for address, number in ((own, 1), (other, 2)):
        for name in (f"card{number}", f"renderD{127 + number}"):
            (node.root / "sys/bus/pci/devices" / address / "drm" / name).mkdir(parents=True)
            (node.root / "dev/dri").mkdir(exist_ok=True)
            (node.root / "dev/dri" / name).touch()
    files = (ICD, "etc/OpenCL/vendors/nvidia.icd", "usr/share/glvnd/egl_vendor.d/10_nvidia.json")
    for name in files:
        (node.root / name).parent.mkdir(parents=True, exist_ok=True)
        (node.root / name).touch()
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-3"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        (path,) = node.cdi.glob("*")
    spec = json.loads(path.read_text())
    (nodes,) = [device["containerEdits"]["deviceNodes"] for device in spec["devices"] if "gpu-3" in device["name"]]
    assert [item["path"] for item in nodes] == ["/dev/nvidia3", "/dev/dri/card1", "/dev/dri/renderD128"]
    mounts = {mount["containerPath"]: mount["hostPath"] for mount in spec["containerEdits"]["mounts"]}
    assert {f"/{name}": str(node.root / name) for name in files}.items() <= mounts.items()


@pytest.mark.parametrize(
    ("folder", "name"), [("usr", ICD), ("home/kubernetes/bin/nvidia", "vulkan/icd.d/nvidia_icd.json")]
)
def test_google_keeps_such_files_in_the_gpu_drivers_folder(tmp_path: Any, folder: str, name: str) -> None:
    root = tmp_path if folder == "usr" else tmp_path / folder
    (root / name).parent.mkdir(parents=True)
    (root / name).touch()
    files = host_files.HostFiles(tmp_path, "/", "/" if folder == "usr" else f"/{folder}")
    (mount,) = graphics_files.mounts(files, files.driver)
    assert (mount.container_path, mount.host_path) == (f"/{ICD}", f"/{(root / name).relative_to(tmp_path)}")


def test_names_differ_with_package_and_branch(tmp_path: Any) -> None:
    """As those of RPM packages and of branches from 560 on; files of other vendors and of 32 bits stay where they are."""
    wanted = {
        "usr/share/vulkan/icd.d/nvidia_icd.x86_64.json",
        "usr/share/vulkan/implicit_layer.d/nvidia_layers.json",
        "usr/share/egl/egl_external_platform.d/09_nvidia_wayland2.json",
    }
    for name in (*wanted, "usr/share/vulkan/icd.d/nvidia_icd.i686.json", "usr/share/vulkan/icd.d/radeon_icd.json"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    files = host_files.HostFiles(tmp_path, "/", "/")
    assert {mount.container_path for mount in graphics_files.mounts(files, files.driver)} == {f"/{n}" for n in wanted}


def test_programs_that_draw_on_wayland_or_without_a_screen_find_their_libraries(tmp_path: Any) -> None:
    folder = tmp_path / "usr/lib64"
    folder.mkdir(parents=True)
    allocator, platform = f"libnvidia-allocator.so.{layouts.RELEASE}", "libnvidia-egl-gbm.so.1.1.2"
    layouts.linked(folder / allocator, "libnvidia-allocator.so.1")
    layouts.linked(folder / platform, "libnvidia-egl-gbm.so.1")
    (folder / "libnvidia-egl-gbm.so.1").symlink_to(platform)
    common = host_files.HostFiles(tmp_path, "/", "/").common(layouts.RELEASE)
    mounts = {mount.container_path: mount.host_path for mount in common.mounts}
    assert mounts["/usr/lib64/libnvidia-egl-gbm.so.1"] == f"/usr/lib64/{platform}"
    assert mounts["/usr/lib64/gbm/nvidia-drm_gbm.so"] == f"/usr/lib64/{allocator}"
