"""Checks of what containers with GPUs need of NVIDIA's driver and container toolkit."""

import asyncio
from collections.abc import Collection, Iterator

from dra_driver import backends, config, driver_roots
from dra_driver.containers import cdi_hooks, gpudirect_files, host_files
from dra_driver.device_sharing import driver_programs, imex_daemons
from dra_driver.findings import Finding, Verdict
from scheduler.core.model import nodes

PROGRAMS = (
    ("nvidia-smi", "time slices and MPS can't be set up", "the GPU driver's utilities"),
    ("nvidia-cuda-mps-control", "claims with MPS are refused", "the GPU driver's compute utilities"),
)
"""Name, what is missing without it, and what brings it."""


def gpu_driver(
    config: config.Config, machine: nodes.NodeTopology, release: str, publishers: Collection[str] = ()
) -> Iterator[Finding]:
    """Look at what containers with GPUs need of the GPU driver; `release` is "" if the driver doesn't answer."""
    backend = backends.of(config)
    files = backend.files()
    release = release or driver_roots.loaded_release(config.root) or _installed(files.driver)
    yield from (check.finding for check in backend.checks(machine.gpus, release))
    yield from _programs(files.driver)
    yield _hook(files)
    if any(gpu.fabric_id for gpu in machine.gpus):
        yield _imex(config, files, publishers)
    if any(nic.rdma for nic in machine.nics):
        yield _gpudirect(files)


def _installed(driver: driver_roots.DriverRoot) -> str:
    """Return the release of the CUDA library that programs get; "" without one."""
    library = driver.library("libcuda.so.1")
    return library.name.partition(".so.")[2] if library else ""


def _programs(driver: driver_roots.DriverRoot) -> Iterator[Finding]:
    for name, purpose, package in PROGRAMS:
        path = driver.program(name)
        if path is None:
            state = f"no {name} below {driver.folder}: {purpose}"
            yield Finding(name, Verdict.WARN, state, f"install {package} if claims ask for that")
        else:
            yield Finding(name, Verdict.OK, str(path))


def _hook(files: host_files.HostFiles) -> Finding:
    """Look for the program that sets a container's libraries up. The driver's image brings one that lacks nothing."""
    hook, remedy = files.hook(), "use the driver's image, or install nvidia-container-toolkit-base 1.20 or later"
    if files.bundled is not None:
        remedy = "start the driver, which installs its own; if it runs, see the Node's Event HookNotInstalled"
    if hook is None:
        state = "no nvidia-cdi-hook: `ldconfig -p` in containers doesn't list CUDA, and images with a newer one fail"
        return Finding("loader cache", Verdict.WARN, state, remedy)
    if lacking := sorted(cdi_hooks.NEWER_HOOKS - hook.known):
        return Finding("loader cache", Verdict.WARN, f"{hook.path} is too old for {', '.join(lacking)}", remedy)
    return Finding("loader cache", Verdict.OK, hook.path)


def _gpudirect(files: host_files.HostFiles) -> Finding:
    """Look for the kernel modules by which data reaches GPUs without the host's memory."""
    names = [node.path for node in gpudirect_files.edits(files).device_nodes]
    modules = {gpudirect_files.COPY: "GDRCopy", gpudirect_files.STORAGE: "GPUDirect Storage"}
    lacking = [
        f"{module} ({use})" for module, use in modules.items() if not any(f"/{module}" in name for name in names)
    ]
    if not lacking:
        return Finding("gpudirect", Verdict.OK, ", ".join(names))
    state = f"no kernel module {' and no '.join(lacking)}: programs that use it copy through the host's memory"
    return Finding("gpudirect", Verdict.WARN, state, "load it if programs of the node use it")


def _imex(config: config.Config, files: host_files.HostFiles, publishers: Collection[str]) -> Finding:
    if files.major("nvidia-caps-imex-channels") is None:
        state = f"{config.root / 'proc/devices'} has no nvidia-caps-imex-channels: pods share no memory between nodes"
        return Finding("imex", Verdict.WARN, state, "install a GPU driver with IMEX support")
    if config.imex_channel == "never":
        return Finding("imex", Verdict.OK, "containers get no channel, because of --imex-channel=never")
    if not config.gives_imex_channel(publishers):
        return Finding("imex", Verdict.OK, "channels come from NVIDIA's compute-domain driver, by claims of its own")
    programs = driver_programs.of_host(config.root, config.host_root, config.driver_root)
    if problem := asyncio.run(imex_daemons.problem(config.root, programs)):
        return Finding("imex", Verdict.FAIL, f"{problem}: the node takes no gang that spans nodes", imex_daemons.REMEDY)
    given = "each namespace gets its own channel" if config.imex_isolation == "namespace" else "all pods get channel 0"
    return Finding("imex", Verdict.OK, f"nvidia-imex runs, and {given}")
