"""What the host has is looked for again only after a change, and each change counts for the next container."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from dra_driver import searches
from dra_driver.containers import contents, host_files
from tests.driver.containers import layouts

RELEASE = layouts.RELEASE
LIBRARIES = "usr/lib/x86_64-linux-gnu"


def add(name: str) -> Callable[[Path], None]:
    def change(root: Path) -> None:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()

    return change


def remove(name: str) -> Callable[[Path], None]:
    return lambda root: (root / name).unlink()


def move_the_folder(root: Path) -> None:
    (root / LIBRARIES).rename(root / "usr/lib64")


def list_a_folder(root: Path) -> None:
    (root / "etc/ld.so.conf").write_text("/opt/libraries\n")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A host that was at rest for long."""
    monkeypatch.setattr(searches, "SETTLED_NS", -(1 << 62))
    for name in (f"{LIBRARIES}/libcuda.so.{RELEASE}", f"opt/libraries/libnvcuvid.so.{RELEASE}", "usr/bin/nvidia-smi"):
        add(name)(tmp_path)
    for name in ("dev/nvidiactl", "etc/ld.so.conf", "usr/bin/nvidia-cdi-hook"):
        add(name)(tmp_path)
    return tmp_path


def wait_for_the_next_tick(folder: Path) -> None:
    """Files that change within one tick of the kernel's clock have the same time."""
    first, probe = folder.stat().st_ctime_ns, folder / "probe"
    while True:
        probe.touch()
        os.utime(probe)
        if probe.stat().st_ctime_ns > first:
            return


@pytest.mark.parametrize(
    "change",
    [
        add(f"{LIBRARIES}/libnvoptix.so.{RELEASE}"),
        add("usr/share/glvnd/egl_vendor.d/10_nvidia.json"),
        add("dev/nvidia-uvm"),
        add("dev/gdrdrv"),
        add("dev/nvidia-fs0"),
        remove("usr/bin/nvidia-cdi-hook"),
        remove("usr/bin/nvidia-smi"),
        move_the_folder,
        list_a_folder,
    ],
)
def test_each_change_of_the_host_is_seen(
    root: Path, change: Callable[[Path], None], tmp_path_factory: pytest.TempPathFactory
) -> None:
    files = host_files.HostFiles(root, str(root))
    before = contents.of_gpus(files, RELEASE)
    assert contents.of_gpus(files, RELEASE) is before
    wait_for_the_next_tick(tmp_path_factory.mktemp("clock"))
    change(root)
    after = contents.of_gpus(files, RELEASE)
    assert after != before
    assert contents.of_gpus(files, RELEASE) is after


def test_programs_that_come_later_are_found(root: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    (root / "usr/libexec").mkdir()
    files = host_files.HostFiles(root, str(root), "")
    assert files.driver.program("nvidia-cuda-mps-control") is None
    wait_for_the_next_tick(tmp_path_factory.mktemp("clock"))
    add("usr/libexec/nvidia/tesla/bin/nvidia-cuda-mps-control")(root)
    assert files.driver.program("nvidia-cuda-mps-control") is not None


def test_a_result_counts_only_where_all_was_at_rest(tmp_path: Path) -> None:
    def search(folder: Path) -> list[str]:
        searches.look_at(str(folder))
        return os.listdir(folder)

    current = searches.kept(search)
    assert current(tmp_path) == []
    (tmp_path / "new").touch()  # perhaps within the same tick
    assert current(tmp_path) == ["new"]
