"""On every known layout of a host the GPU driver is found by itself, and containers of any distribution load CUDA."""

import os
import platform
import shutil
import subprocess
from pathlib import Path

import pytest

from dra_driver import driver_roots
from dra_driver.containers import cdi_hooks, host_files
from dra_driver.device_sharing import driver_programs
from dra_driver.probe import host, roots
from tests.driver.bad_input import small_disk
from tests.driver.containers import layouts
from tests.driver.hardware import library

SEARCHED = (f"/usr/lib/{platform.machine()}-linux-gnu", "/usr/lib64")
"""Folders that the loaders of Debian's and of Red Hat's images search without a cache."""
each_layout = pytest.mark.parametrize("name", layouts.LAYOUTS)


def target(mounts: dict[str, str], path: str) -> str:
    return mounts.get(path, "nothing")


def seen(common) -> dict[str, str]:
    """Return the host's file behind each path of a container, mounted or linked."""
    paths = {mount.container_path: mount.host_path for mount in common.mounts}
    assert len(paths) == len(common.mounts), "no path is mounted twice"
    links = [word.removeprefix("--link=").split("::") for hook in common.hooks for word in hook.args if "::" in word]
    assert paths.keys().isdisjoint(link for _, link in links), "no link replaces a mount"
    return paths | {link: paths[str(Path(link).parent / to)] for to, link in links}


@each_layout
def test_a_container_has_each_library_under_the_name_that_programs_ask_for(hosts: layouts.Build, name: str) -> None:
    layout, root = layouts.LAYOUTS[name], hosts(name)
    common = host_files.HostFiles(root, "/", "").common(layouts.RELEASE)
    mounts = seen(common)
    assert not layout.hook or len({mount.host_path for mount in common.mounts}) == len(common.mounts), "each once"
    for file, soname in layouts.SONAMES.items():
        # The loader's cache lists a library without another name. Without that cache, Triton looks in Google's folder.
        for folder in SEARCHED[: 1 + (file != soname)] if layout.hook else (*SEARCHED, "/usr/local/nvidia/lib64"):
            assert target(mounts, f"{folder}/{soname}") == f"/{layout.libraries}/{file}"
    assert target(mounts, f"{SEARCHED[0]}/libcuda.so") == f"/{layout.libraries}/libcuda.so.{layouts.RELEASE}"
    assert target(mounts, "/usr/bin/nvidia-smi") == f"/{layout.programs}/nvidia-smi"
    assert not any("32-bits" in path for path in mounts)


@each_layout
def test_the_paths_in_a_container_are_the_same_on_every_host(hosts: layouts.Build, name: str) -> None:
    def paths(layout: str) -> set[str]:
        return set(seen(host_files.HostFiles(hosts(layout), "/", "").common(layouts.RELEASE)))

    assert paths(name) == paths("ubuntu" if layouts.LAYOUTS[name].hook else "debian")


@pytest.mark.parametrize("named", ["", "/", "/usr/local", "/usr/local/glibc"])
@pytest.mark.parametrize("name", ["talos-1.9", "talos-1.12"])
def test_talos_has_libraries_and_programs_under_every_driver_root(hosts: layouts.Build, name: str, named: str) -> None:
    driver = driver_roots.locate(hosts(name), named)
    assert driver.library(driver_roots.NVML).parent == hosts(name) / layouts.LAYOUTS[name].libraries
    assert driver.program("nvidia-smi") == hosts(name) / "usr/local/bin/nvidia-smi"


def test_a_driver_container_does_not_borrow_programs_of_the_host(tmp_path: Path) -> None:
    for name in ("usr/bin/nvidia-smi", f"{layouts.OPERATOR}/usr/bin/sh"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    assert driver_roots.locate(tmp_path, f"/{layouts.OPERATOR}").program("nvidia-smi") is None


def test_a_file_of_the_loader_may_be_an_absolute_link(tmp_path: Path) -> None:
    """As those that Debian's alternatives manage."""
    for folder in ("etc/ld.so.conf.d", "etc/alternatives", "opt/vendor"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "etc/alternatives/gl_conf").write_text("/opt/vendor  # the GPU driver\n")
    (tmp_path / "etc/ld.so.conf.d/gl.conf").symlink_to("/etc/alternatives/gl_conf")
    (tmp_path / "opt/vendor" / driver_roots.NVML).touch()
    assert host.find_library(roots.Root(tmp_path)) == tmp_path / "opt/vendor" / driver_roots.NVML


def test_libraries_of_another_processor_are_not_mounted(hosts: layouts.Build, tmp_path: Path) -> None:
    shutil.copytree(hosts("arch"), tmp_path, symlinks=True, dirs_exist_ok=True)
    name = f"libcuda.so.{layouts.RELEASE}"
    foreign = bytearray((tmp_path / "usr/lib" / name).read_bytes())
    foreign[18] = 183 if platform.machine() == "x86_64" else 62
    (tmp_path / "usr/lib/aarch64-linux-gnu").mkdir()
    (tmp_path / "usr/lib/aarch64-linux-gnu/libnvidia-foreign.so.1").write_bytes(foreign.replace(b"cuda", b"nvxx"))
    mounts = host_files.HostFiles(tmp_path, "/", "").common(layouts.RELEASE).mounts
    assert {str(Path(mount.host_path).parent) for mount in mounts} == {"/usr/lib", "/usr/bin"}


LOADS = """
#include <dlfcn.h>
#include <stdio.h>
int main(int count, char **names) {
    for (int i = 1; i < count; i++) {
        void *library = dlopen(names[i], RTLD_NOW);
        const char *(*name)(void) = library ? dlsym(library, "muster_name") : NULL;
        puts(name ? name() : dlerror());
    }
    return 0;
}
"""


@pytest.mark.external
def test_a_program_in_a_container_loads_the_libraries_without_a_loader_cache(
    hosts: layouts.Build, tmp_path: Path
) -> None:
    """The image is of this machine's distribution, the host of another one, and no hook has run."""
    with small_disk.mounted(tmp_path / "allowed"):
        pass  # skips if this process has no rights of its own
    host_root, image = hosts("rpm-fusion"), tmp_path / "image"
    image.mkdir()
    (tmp_path / "loads.c").write_text(LOADS)
    subprocess.run([*library.compiler(), "-o", image / "loads", tmp_path / "loads.c", "-ldl"], check=True, timeout=120)
    needed = subprocess.run(["ldd", image / "loads"], check=True, capture_output=True, text=True).stdout
    for path in (word for word in needed.split() if word.startswith("/")):
        (image / path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(Path(path).resolve(), image / path.lstrip("/"))
    for mount in host_files.HostFiles(host_root, "/", "").common(layouts.RELEASE).mounts:
        (image / mount.container_path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(host_root / mount.host_path.lstrip("/"), image / mount.container_path.lstrip("/"))
    asked = ["libcuda.so", *layouts.SONAMES.values()]
    loaded = subprocess.run(["chroot", image, "/loads", *asked], check=True, capture_output=True, text=True).stdout
    assert loaded.splitlines() == [f"libcuda.so.{layouts.RELEASE}", *layouts.SONAMES]


@each_layout
def test_a_container_has_the_nodes_of_the_gpu_driver(hosts: layouts.Build, name: str) -> None:
    layout = layouts.LAYOUTS[name]
    files = host_files.HostFiles(hosts(name), "/", "")
    files.refuse_missing_nodes()
    nodes = (*files.gpu_nodes(0), *files.common(layouts.RELEASE).device_nodes)
    assert {node.path: node.host_path for node in nodes} == {
        f"/dev/{node}": f"/{layout.devices}/{node}" for node in layouts.NODES
    }


@each_layout
def test_the_loader_cache_is_written_if_a_toolkit_is_there(hosts: layouts.Build, name: str) -> None:
    hooks = host_files.HostFiles(hosts(name), "/", "").common(layouts.RELEASE).hooks
    assert len(hooks) == 2 * bool(layouts.LAYOUTS[name].hook)
    for hook, call in zip(hooks, ("create-symlinks", "update-ldcache"), strict=False):
        assert driver_roots.resolve(hosts(name), hook.path) == hosts(name) / layouts.LAYOUTS[name].hook
        assert hook.args[0] == Path(hook.path).name and call in hook.args
        assert ("hook" in hook.args) == hook.path.endswith("nvidia-ctk")
    assert not hooks or f"--folder={SEARCHED[0]}" in hooks[-1].args


@pytest.mark.parametrize("name", ["ubuntu", "red-hat", "gpu-operator-ubuntu"])
def test_an_image_with_a_newer_cuda_gets_its_own_libraries(name: str, tmp_path: Path) -> None:
    """The hook writes down where they are, so it must run before the loader's cache is made."""
    layouts.lay_out(tmp_path, layouts.LAYOUTS[name])
    program = tmp_path / layouts.LAYOUTS[name].hook
    if name.startswith("gpu-operator"):  # a script stands before the program
        program = program.with_name(f"{program.name}.real")
    files = host_files.HostFiles(tmp_path, "/", "")
    program.write_bytes(b"\x7fELF update-ldcache")
    assert len(files.common(layouts.RELEASE).hooks) == 2, (
        "an old toolkit ends a container with a hook that it doesn't know"
    )
    program.write_bytes(b"\x7fELF update-ldcache enable-cuda-compat")
    os.utime(program, ns=(1, 1))
    _, first, last = files.common(layouts.RELEASE).hooks
    assert first.args[-2:] == ("enable-cuda-compat", f"--host-driver-version={layouts.RELEASE}")
    assert "update-ldcache" in last.args and first.path == last.path
    program.write_bytes(b"\x7fELF update-ldcache enable-cuda-compat disable-device-node-modification")
    _, *others, nodes = files.common(layouts.RELEASE).hooks
    assert others == [first, last], "a container's root makes no nodes of GPUs that it may not use"
    assert nodes.args[-1] == "disable-device-node-modification"


@each_layout
def test_nvml_and_the_programs_are_found_where_containers_get_them_from(hosts: layouts.Build, name: str) -> None:
    layout, root = layouts.LAYOUTS[name], hosts(name)
    nvml = host.find_library(roots.Root(root))
    assert nvml == root / layout.libraries / f"libnvidia-ml.so.{layouts.RELEASE}"
    programs = driver_programs.HostPrograms(host=root).now()
    for program in (programs.smi, programs.mps_control, programs.modprobe):
        assert (programs.root / str(program).lstrip("/")).parent == root / layout.programs
    in_folder_alone = name.startswith("gke")
    assert programs.root == (root / layouts.OPERATOR if layout.devices != "dev" else root)
    assert programs.environment.get("LD_LIBRARY_PATH") == (f"/{layout.libraries}" if in_folder_alone else None)


def test_a_driver_that_is_installed_later_is_found_then(tmp_path: Path) -> None:
    files, programs = host_files.HostFiles(tmp_path, "/", ""), driver_programs.HostPrograms(host=tmp_path)
    (tmp_path / "dev").mkdir()
    assert files.common(layouts.RELEASE).mounts == () and programs.now().root == tmp_path
    layouts.lay_out(tmp_path, layouts.LAYOUTS["gpu-operator-red-hat"])
    assert files.common(layouts.RELEASE).mounts and programs.now().root == tmp_path / layouts.OPERATOR


def test_a_driver_that_was_left_over_is_passed_over(tmp_path: Path) -> None:
    """Only the release that the kernel runs answers; which one that is may change while we run."""
    old, new = tmp_path / "usr/lib64", tmp_path / layouts.OPERATOR / "usr/lib64"
    for folder, release in ((old, "535.247.01"), (new, layouts.RELEASE)):
        folder.mkdir(parents=True)
        (folder / f"libnvidia-ml.so.{release}").touch()
        (folder / "libnvidia-ml.so.1").symlink_to(f"libnvidia-ml.so.{release}")
    root, version = roots.Root(tmp_path), tmp_path / "proc/driver/nvidia/version"
    assert host.find_library(root) == old / "libnvidia-ml.so.535.247.01", "no module says which one is right"
    version.parent.mkdir(parents=True)
    for release, folder in ((layouts.RELEASE, new), ("535.247.01", old), ("550.54.15", old)):
        version.write_text(f"NVRM version: NVIDIA UNIX Open Kernel Module for x86_64  {release}  Release Build\n")
        assert host.find_library(root).parent == folder
        assert driver_programs.HostPrograms(host=tmp_path).now().smi.name == "nvidia-smi"


@pytest.mark.parametrize("missing", host_files.NEEDED_NODES)
def test_a_missing_control_node_is_named_with_its_remedy(tmp_path: Path, missing: str) -> None:
    layouts.lay_out(tmp_path, layouts.LAYOUTS["gpu-operator-red-hat"])
    node = tmp_path / layouts.OPERATOR / "dev" / missing
    node.unlink()
    files = host_files.HostFiles(tmp_path, "/", f"/{layouts.OPERATOR}")
    with pytest.raises(host_files.HostFileError, match=f"{node}: missing.*nvidia-modprobe"):
        files.refuse_missing_nodes()


def test_a_copy_under_the_name_that_programs_ask_for_is_a_library_too(tmp_path: Path) -> None:
    """An installer may unpack files without links, and leave links of an older release."""
    folder = tmp_path / layouts.GKE / "lib64"
    folder.mkdir(parents=True)
    for name in ("libnvidia-ml.so.1", "libcuda.so.1", f"libcuda.so.{layouts.RELEASE}", "libnvidia-old.so.470.1"):
        (folder / name).touch()
    (folder / "libnvidia-old.so.1").symlink_to("libnvidia-old.so.470.1")
    mounts = host_files.HostFiles(tmp_path, "/", "").common(layouts.RELEASE).mounts
    paths = {mount.container_path: Path(mount.host_path).name for mount in mounts}
    assert len(paths) == len(mounts)
    assert paths["/usr/lib64/libnvidia-ml.so.1"] == "libnvidia-ml.so.1"
    assert paths["/usr/lib64/libcuda.so.1"] == f"libcuda.so.{layouts.RELEASE}"
    assert not any("old" in path for path in paths)


def test_links_that_lead_to_each_other_are_no_library(tmp_path: Path) -> None:
    (tmp_path / "usr/lib64").mkdir(parents=True)
    (tmp_path / "usr/lib64/libnvidia-ml.so.1").symlink_to("libnvidia-ml.so.2")
    (tmp_path / "usr/lib64/libnvidia-ml.so.2").symlink_to("libnvidia-ml.so.1")
    assert host.find_library(roots.Root(tmp_path)) is None


def test_a_link_never_leaves_the_root(tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    (tmp_path / "root/out").symlink_to("../../../etc/passwd")
    assert driver_roots.resolve(tmp_path / "root", "out") == tmp_path / "root/etc/passwd"


def test_a_container_gets_the_links_and_hooks_of_nvidias_toolkit(tmp_path: Path) -> None:
    folder = tmp_path / "usr/lib64"
    folder.mkdir(parents=True)
    linked = {"libnvidia-ml.so", "libnvcuvid.so", "libnvidia-encode.so", "libnvidia-future.so"}
    for name in (*linked, "libcuda.so", "libnvidia-opticalflow.so", "libnvidia-cfg.so"):
        (folder / f"{name}.{layouts.RELEASE}").touch()
        (folder / f"{name}.1").symlink_to(f"{name}.{layouts.RELEASE}")
    for name in linked:
        (folder / name).symlink_to(f"{name}.1")
    glx = ["-shared", "-Wl,-soname,libGLX_nvidia.so.0", "-o", folder / f"libGLX_nvidia.so.{layouts.RELEASE}"]
    subprocess.run([*library.compiler(), *glx, "-x", "c", "/dev/null"], check=True)
    (tmp_path / "usr/bin").mkdir()
    (tmp_path / cdi_hooks.HOOK_PROGRAM).write_text("update-ldcache update-application-profile")
    common = host_files.HostFiles(tmp_path).common(layouts.RELEASE)
    names = {Path(path).name for path in seen(common)}
    assert {name for name in names if name.endswith(".so")} == linked | {"libcuda.so", "libnvidia-opticalflow.so"}
    assert "libGLX_indirect.so.0" in names and common.hooks[-1].args[1:] == ("update-application-profile",)
    (tmp_path / cdi_hooks.HOOK_PROGRAM).unlink()
    for each in (common, host_files.HostFiles(tmp_path).common(layouts.RELEASE)):
        assert not any("libGLX_indirect" in mount.container_path for mount in each.mounts), "Mesa has that name too"
