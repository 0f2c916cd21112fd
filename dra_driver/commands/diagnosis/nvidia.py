"""Checks of what containers with GPUs need of NVIDIA's driver and container toolkit."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator

from dra_driver import config, driver_roots
from dra_driver.commands.diagnosis.findings import Finding, Verdict
from dra_driver.containers import driver_libraries, gpudirect_files, host_files
from dra_driver.device_sharing import driver_programs, imex_daemons
from dra_driver.probe import roots, sysfs
from scheduler.model import nodes

PROGRAMS = (
    ("nvidia-smi", "time slices and MPS can't be set up", "the GPU driver's utilities"),
    ("nvidia-cuda-mps-control", "claims with MPS are refused", "the GPU driver's compute utilities"),
)
"""Name, what is missing without it, and what brings it."""

FABRIC_MANAGER = "nv-fabricmanage"
"""As the kernel cuts the name of the process."""


def gpu_driver(
    config: config.Config, machine: nodes.NodeTopology, release: str, publishers: Collection[str] = ()
) -> Iterator[Finding]:
    """Look at what containers with GPUs need of the GPU driver; `release` is "" if the driver doesn't answer."""
    files = host_files.HostFiles(config.root, config.host_root, config.driver_root)
    driver = files.driver
    yield _libraries(driver, release or driver_roots.loaded_release(config.root) or _installed(driver))
    yield _nodes(files)
    yield from _programs(driver)
    yield from _toolkit(files)
    yield from _fabric_manager(roots.Root(config.root))
    if any(gpu.mig_enabled for gpu in machine.gpus) and files.major("nvidia-caps") is None:
        state = f"{config.root / 'proc/devices'} has no nvidia-caps: MIG devices can't be allocated"
        yield Finding("mig", Verdict.FAIL, state, "load the nvidia module of a driver with MIG support")
    if any(gpu.fabric_id for gpu in machine.gpus):
        yield _imex(config, files, publishers)
    if any(nic.rdma for nic in machine.nics):
        yield _gpudirect(files)


def _installed(driver: driver_roots.DriverRoot) -> str:
    """Return the release of the CUDA library that programs get; "" without one."""
    library = driver.library("libcuda.so.1")
    return library.name.partition(".so.")[2] if library else ""


def _libraries(driver: driver_roots.DriverRoot, release: str) -> Finding:
    libraries = list(driver_libraries.libraries(driver, release))
    cuda = next((library.file for library in libraries if library.file.name.startswith("libcuda.so")), None)
    if cuda is not None:
        return Finding("libraries", Verdict.OK, f"{len(libraries)} of release {release} in {cuda.parent}")
    return Finding(
        "libraries",
        Verdict.FAIL,
        f"no libcuda.so.{release or '<release>'} below {driver.folder}: containers can't load CUDA",
        "install the GPU driver's CUDA libraries, or name their folder on the host with --driver-root",
    )


def _nodes(files: host_files.HostFiles) -> Finding:
    missing = files.missing_nodes()
    if not missing:
        return Finding("device nodes", Verdict.OK, str(files.driver.devices))
    names = ", ".join(str(node) for node in missing)
    by_hand = "run `nvidia-modprobe -c 255` and `nvidia-modprobe -u -c 0` on the node"
    if files.driver.program("nvidia-modprobe"):
        return Finding("device nodes", Verdict.WARN, f"{names}: missing; created for the first claim", by_hand)
    return Finding(
        "device nodes", Verdict.FAIL, f"{names}: missing, nor is there an nvidia-modprobe", f"install it and {by_hand}"
    )


def _programs(driver: driver_roots.DriverRoot) -> Iterator[Finding]:
    for name, purpose, package in PROGRAMS:
        path = driver.program(name)
        if path is None:
            state = f"no {name} below {driver.folder}: {purpose}"
            yield Finding(name, Verdict.WARN, state, f"install {package} if claims ask for that")
        else:
            yield Finding(name, Verdict.OK, str(path))


def _toolkit(files: host_files.HostFiles) -> Iterator[Finding]:
    """Look for the programs of NVIDIA's container toolkit, of which older releases can do less."""
    hook, known = files.on_host(files.hook_program()), files.known_hooks()
    if not files.hook_program():
        yield Finding(
            "loader cache",
            Verdict.WARN,
            "no nvidia-cdi-hook on the node: CUDA works, but not in images with a newer one than the GPU driver's, and"
            " `ldconfig -p` in containers doesn't list it",
            "install nvidia-container-toolkit-base for such images, and for programs that read that list, such as Triton",
        )
        return
    yield Finding("loader cache", Verdict.OK, hook)
    newer = (
        (
            host_files.COMPATIBILITY_HOOK,
            "newer CUDA",
            "1.17.5: images with a newer CUDA than the GPU driver's don't work",
        ),
        (
            host_files.NODES_HOOK,
            "nodes of other GPUs",
            "1.18: in containers that run as root, nvidia-smi makes nodes of GPUs that they may not use",
        ),
    )
    for name, what, lack in newer:
        if name not in known:
            yield Finding(what, Verdict.WARN, f"{hook} is older than {lack}", "update nvidia-container-toolkit-base")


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


def _fabric_manager(root: roots.Root) -> Iterator[Finding]:
    """Look for the process that sets the switches up; without it CUDA says "system not yet initialized" (802)."""
    processes = [name for name in roots.names(root.at("proc")) if name.isdecimal()]
    if not processes or not sysfs.has_nvswitches(root):
        return
    if any(roots.text(root.at("proc", name, "comm")).startswith(FABRIC_MANAGER) for name in processes):
        yield Finding("fabric manager", Verdict.OK, "it runs")
        return
    state = "the node has NVSwitches and no nv-fabricmanager runs: CUDA doesn't start (error 802)"
    yield Finding(
        "fabric manager", Verdict.FAIL, state, "install nvidia-fabricmanager of the GPU driver's release, and start it"
    )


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
    return Finding("imex", Verdict.OK, "nvidia-imex runs, and containers get channel 0")
