"""Checks of what the driver assumes about real GPUs, and could test only against mocks. They change nothing."""

import contextlib
import os
import platform
import re
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from dra_driver import backends, config
from dra_driver.device_sharing import mig_hardware
from dra_driver.findings import Finding, Verdict
from dra_driver.probe import kernel_log, probes, roots
from scheduler.core.model import devices
from scheduler.core.model.machine_models import gpu_models

REPORT = "attach this report and the recording of `verify` to an issue"

_GPU_NODE = re.compile(r"nvidia\d+")


def check(config: config.Config) -> Iterator[Finding]:
    """Compare NVML's answers and its open files with what the driver expects."""
    versions = f"Muster {metadata.version('muster-scheduler')}, Linux {platform.release()} on {platform.machine()}"
    yield Finding("versions", Verdict.OK, versions)
    own = Path("/proc/self")
    try:
        with contextlib.closing(backends.of(config).probe()) as probe:
            opened, found = open_gpus(own), probe.discover()
            readings = [probe.reading(gpu.uuid) for gpu in found.topology.gpus]
            probe.wait(0)
    except (mig_hardware.HardwareError, OSError, ValueError) as error:
        yield Finding("assumptions", Verdict.FAIL, f"not checked: {error}", "mend that first")
        return
    if config.simulate or not readings:
        yield Finding("assumptions", Verdict.WARN, "not checked: no real NVIDIA GPU", "run this on a node that has one")
        return
    yield _sessions(opened, open_gpus(own), len(readings))
    yield _holders(config.root)
    yield _kernel_log(config.root)
    yield from map(_mig_table, dict.fromkeys(gpu.model for gpu in found.topology.gpus if gpu.model.mig))
    yield from map(_reading, found.topology.gpus, readings, strict=False)


def open_gpus(process: Path) -> set[str]:
    """Return the GPUs' device nodes that a process, given by its folder in /proc, has open."""
    names = set()
    with contextlib.suppress(OSError):
        for link in (process / "fd").iterdir():
            with contextlib.suppress(OSError):  # closed meanwhile
                names.add(os.readlink(link).rpartition("/")[2])
    return set(filter(_GPU_NODE.fullmatch, names))


def holders(root: Path) -> dict[str, str]:
    """Return the names of the host's processes that have a GPU open, by process ID."""
    processes = (root / "proc" / name for name in roots.names(root / "proc") if name.isdecimal())
    return {process.name: roots.text(process / "comm").strip() for process in processes if open_gpus(process)}


def _sessions(opened: set[str], left: set[str], gpus: int) -> Finding:
    state = f"NVML opened {len(opened)} of {gpus} GPUs when it started, and kept {len(left)} open after its shutdown"
    if left:
        effect = "so the driver cannot close them for a GPU reset, even with `health release`"
        return Finding("nvml session", Verdict.FAIL, f"{state}, {effect}", REPORT)
    if len(opened) != gpus:
        return Finding("nvml session", Verdict.WARN, f"{state}; Muster expects it to open all", REPORT)
    return Finding("nvml session", Verdict.OK, state)


def _holders(root: Path) -> Finding:
    names = ", ".join(f"{name} ({pid})" for pid, name in holders(root).items())
    return Finding("gpu clients", Verdict.OK, names or "none")


def _kernel_log(root: Path) -> Finding:
    if problem := kernel_log.problem(root / kernel_log.PATH):
        state = f"{problem}: every reset needs `health release`, during which XIDs go unnoticed"
        return Finding("kernel log", Verdict.WARN, state, "run the driver privileged, with the host's /dev")
    return Finding("kernel log", Verdict.OK, "XIDs can be read while the GPUs are closed")


def _mig_table(model: devices.GpuModel) -> Finding:
    found, known = (
        {f"{each.name} (ID {each.profile_id}) at {','.join(map(str, each.starts))}" for each in table}
        for table in (model.mig, gpu_models.catalog_model_or_placeholder(model.name).mig)
    )
    if found == known:
        return Finding("mig profiles", Verdict.OK, f"{model.name}: {len(found)}, as in Muster's catalog")
    state = f"{model.name} differs from the catalog, which simulations use: {'; '.join(sorted(found))}"
    return Finding("mig profiles", Verdict.WARN, state, REPORT)


def _reading(gpu: devices.Gpu, seen: probes.Reading) -> Finding:
    if seen.lost or seen.failing:
        calls = "; ".join(f"{call}: {reason}" for call, reason in seen.failing.items())
        return Finding("reading", Verdict.WARN, f"{gpu.name}: {calls or 'it is lost'}", REPORT)
    links = "unknown" if seen.links_active is None else len(seen.links_active)
    state = f"{gpu.name}: {gpu.model.name}, MIG mode {'on' if seen.mig_mode else 'off'}, active NVLinks: {links}"
    return Finding("reading", Verdict.OK, state)
