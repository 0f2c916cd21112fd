"""`doctor` names each requirement of GPU containers that a node lacks, and what to do about it."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver import config
from dra_driver.commands.diagnosis import nvidia
from dra_driver.containers import cdi_hooks
from dra_driver.findings import Finding, Verdict
from scheduler.core.model import nodes
from tests.driver import host
from tests.driver.containers import layouts

OK, WARN, FAIL = Verdict.OK, Verdict.WARN, Verdict.FAIL
MACHINES = {kind: host.machine(kind) for kind in ("hgx-h100", "gb200-nvl72")}


HOOK = "usr/bin/nvidia-cdi-hook"


@pytest.fixture
def root(hosts: layouts.Build, tmp_path: Path) -> Path:
    """An Ubuntu host that lacks nothing."""
    root = tmp_path / "root"
    shutil.copytree(hosts("ubuntu"), root, symlinks=True)
    (root / "proc/devices").write_text(
        "Character devices:\n195 nvidia\n238 nvidia-caps\n239 nvidia-caps-imex-channels\n"
    )
    (root / HOOK).write_text(f"#!/bin/sh\n# {' '.join(cdi_hooks.NEWER_HOOKS)}\n")
    host.with_files(root, {"proc/77/comm": "nvidia-imex\n"})
    for name in ("gdrdrv", "nvidia-fs0"):
        (root / "dev" / name).touch()
    return root


def findings(root: Path, kind: str = "hgx-h100", mig: bool = False) -> dict[str, Finding]:
    machine = MACHINES[kind]
    if mig:
        machine = replace(machine, gpus=tuple(replace(gpu, mig_enabled=True) for gpu in machine.gpus))
    settings = config.Config(node_name="node-a", root=root, plugins=root / "plugins")
    return {finding.what: finding for finding in nvidia.gpu_driver(settings, machine, layouts.RELEASE)}


def test_a_host_that_lacks_nothing_is_all_right(root: Path) -> None:
    assert {finding.verdict for finding in findings(root, "gb200-nvl72", mig=True).values()} == {OK}


def without(*paths: str) -> Callable[[Path], None]:
    def remove(root: Path) -> None:
        for path in paths:
            (root / path).unlink()

    return remove


def with_toolkit(hooks: str) -> Callable[[Path], None]:
    def write(root: Path) -> None:
        (root / HOOK).write_text(f"#!/bin/sh\n# {hooks}\n")

    return write


def without_majors(root: Path) -> None:
    (root / "proc/devices").write_text("Character devices:\n195 nvidia\n")


@pytest.mark.parametrize(
    ("change", "what", "verdict", "words"),
    [
        (
            without(f"usr/lib/x86_64-linux-gnu/libcuda.so.{layouts.RELEASE}"),
            "libraries",
            FAIL,
            ("libcuda.so.570.158.01", "--driver-root"),
        ),
        (without("dev/nvidia-uvm"), "device nodes", WARN, ("nvidia-uvm", "nvidia-modprobe -u -c 0")),
        (without("dev/nvidiactl", "usr/bin/nvidia-modprobe"), "device nodes", FAIL, ("nvidiactl", "install it")),
        (without("usr/bin/nvidia-smi"), "nvidia-smi", WARN, ("time slices", "utilities")),
        (without("usr/bin/nvidia-cuda-mps-control"), "nvidia-cuda-mps-control", WARN, ("MPS", "compute utilities")),
        (without("usr/bin/nvidia-cdi-hook"), "loader cache", WARN, ("ldconfig", "nvidia-container-toolkit-base")),
        (with_toolkit("update-ldcache"), "loader cache", WARN, ("enable-cuda-compat", "nvidia-container-toolkit-base")),
        (with_toolkit("enable-cuda-compat"), "loader cache", WARN, ("disable-device-node-modification", "1.20")),
        (without("dev/gdrdrv"), "gpudirect", WARN, ("gdrdrv", "load it")),
        (without("dev/nvidia-fs0"), "gpudirect", WARN, ("no kernel module nvidia-fs (GPUDirect Storage)", "load it")),
        (without_majors, "mig", FAIL, ("nvidia-caps", "load")),
        (without_majors, "imex", WARN, ("nvidia-caps-imex-channels", "install")),
    ],
)
def test_what_is_missing_is_named_with_its_remedy(
    root: Path, change: Callable[[Path], None], what: str, verdict: Verdict, words: tuple[str, str]
) -> None:
    change(root)
    finding = findings(root, "gb200-nvl72", mig=True)[what]
    assert finding.verdict is verdict
    assert words[0] in finding.found and words[1] in finding.remedy


@pytest.mark.parametrize("switches", host.SWITCHES)
@pytest.mark.parametrize(("process", "verdict"), [("nv-fabricmanage", OK), ("systemd", FAIL)])
def test_switches_need_their_manager(root: Path, process: str, verdict: Verdict, switches: dict[str, str]) -> None:
    host.with_files(root, {"proc/812/comm": f"{process}\n", **switches})
    finding = findings(root)["fabric manager"]
    assert finding.verdict is verdict and ("start it" in finding.remedy) == (verdict is FAIL)
    host.with_files(root, dict.fromkeys(switches, "0x030200\n"))
    assert "fabric manager" not in findings(root)


def test_nothing_is_said_of_what_the_machine_has_not(root: Path) -> None:
    without_majors(root)
    assert {"mig", "imex"}.isdisjoint(findings(root))


@pytest.mark.parametrize("loaded", ["", layouts.RELEASE, "580.65.06"])
def test_a_driver_that_does_not_answer_has_its_files_looked_at(root: Path, loaded: str) -> None:
    """Its libraries are all right if they are of the release of the kernel's module, or if none is loaded."""
    host.with_files(root, {"proc/driver/nvidia/version": f"NVRM version: {loaded}\n"})
    settings = config.Config(node_name="node-a", root=root)
    silent = nvidia.gpu_driver(settings, nodes.NodeTopology("node-a"), "")
    [finding] = [finding for finding in silent if finding.what == "libraries"]
    assert finding.verdict is (FAIL if loaded == "580.65.06" else OK)
    assert (loaded or layouts.RELEASE) in finding.found
