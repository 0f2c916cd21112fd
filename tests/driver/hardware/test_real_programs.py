"""The mocks agree with NVIDIA's own NVML and MPS daemon on what those can answer without a GPU."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from dra_driver.claims import prepared_claims
from dra_driver.device_sharing import driver_programs, mps_daemons
from tests.driver import host
from tests.driver.hardware import library, machine, nvidia_files
from tests.patience import until

pytestmark = [pytest.mark.external, pytest.mark.parametrize("branch", nvidia_files.SUITES)]


@pytest.fixture
def kernel(tmp_path: Path) -> dict[str, str]:
    """The variables that put a program above the mock of the kernel module."""
    made, source = tmp_path / "kernel.so", Path(__file__).with_name("kernel_mock.c")
    subprocess.run([*library.compiler(), "-shared", "-fPIC", "-o", made, source, "-ldl"], check=True)
    return {"LD_PRELOAD": str(made), "KERNEL_MOCK": str(tmp_path)}


def test_the_mock_opens_gpus_as_nvml_does_and_a_release_frees_all(
    branch: int, kernel: dict[str, str], tmp_path: Path
) -> None:
    def transcript(path: Path, variables: dict[str, str]) -> dict[str, list[object]]:
        command = [sys.executable, "-m", "tests.driver.hardware.nvml_transcript", path, tmp_path]
        return json.loads(subprocess.check_output(command, env=os.environ | variables).splitlines()[-1])

    real = transcript(nvidia_files.find(branch, library.NAME), kernel)
    state = machine.render(host.machine("gb200-nvl72"), tmp_path)
    assert transcript(library.folder(branch) / library.NAME, {"MUSTER_NVML_STATE": str(state)}) == real
    assert [real[what][1] for what in ("init 1", "watching", "released", "taken back", "closed")] == [4, 4, 0, 4, 0]


@pytest.mark.parametrize("program", ["real", "mock"])
async def test_the_daemon_takes_its_settings_logs_and_outlives_the_driver(
    branch: int, program: str, kernel: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    control = nvidia_files.find(branch, "nvidia-cuda-mps-control")
    host.lay_out(tmp_path / "root", host.machine())
    (tmp_path / "root/mps.old").touch()
    mocks = tmp_path / "root/usr/bin"
    programs = driver_programs.Programs(mocks / "nvidia-smi", control if program == "real" else mocks / control.name)
    for name, value in kernel.items():
        monkeypatch.setenv(name, value)
    settings = prepared_claims.Mps("one", 50, 2048)
    with tempfile.TemporaryDirectory(prefix="muster-") as folder:
        first, second = (mps_daemons.Daemon("one", Path(folder, "one"), programs, memory_mib=0) for _ in range(2))
        try:
            await first.ensure(settings, ["GPU-0"])
            assert mps_daemons.MANY_USERS not in first._child.args, "these branches lack the option"
            await until(lambda: "Start" in (first.logs / mps_daemons.LOG).read_text())
            await first.leave()
            await second.ensure(settings, ["GPU-0"])
            assert second._child is None
            if program == "real":
                assert await second._command("get_default_active_thread_percentage") == "50.0"
                assert await second._command("get_default_device_pinned_mem_limit 0") == "2G"
        finally:
            await first.leave()
            await second.stop()
        await until(lambda: first._child.poll() is not None)
        with pytest.raises(driver_programs.SharingError, match="Cannot find MPS control daemon process"):
            await second._command("get_server_list")
