"""What would keep the driver from working on this node, one finding for each thing that was looked at. Writes nothing."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

import aiohttp

from dra_driver import config, driver_roots
from dra_driver.claims import checkpoints
from dra_driver.containers import driver_libraries, gpudirect_files, host_files
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import host, roots, sysfs
from scheduler.apiserver import access, client, errors, paths
from scheduler.model import nodes, reasons
from scheduler.model.resource_slices import extended_resources, nvidia_reader

ANSWER_S = 5.0
"""Patience with the API server."""

HOST_FILES = ("proc/sys/kernel/random/boot_id", "proc/devices", "dev", "sys/bus/pci/devices")

PROGRAMS = (
    ("nvidia-smi", "time slices and MPS can't be set up", "the GPU driver's utilities"),
    ("nvidia-cuda-mps-control", "claims with MPS are refused", "the GPU driver's compute utilities"),
)
"""Name, what is missing without it, and what brings it."""

FABRIC_MANAGER = "nv-fabricmanage"
"""As the kernel cuts the name of the process."""

CONTAINERD_FILES = (
    "etc/containerd/config.toml",
    "var/lib/rancher/k3s/agent/etc/containerd/config.toml",
    "var/lib/rancher/rke2/agent/etc/containerd/config.toml",
    "etc/cri/containerd.toml",  # Talos
)
NVIDIA_BY_DEFAULT = re.compile(r"""^\s*default_runtime_name\s*=\s*["']nvidia["']""", re.MULTILINE)
TOOLKIT_FILE = "etc/nvidia-container-runtime/config.toml"
NO_VARIABLES = re.compile(r"^\s*accept-nvidia-visible-devices-envvar-when-unprivileged\s*=\s*false", re.MULTILINE)
ENABLE_CDI = re.compile(r"^\s*enable_cdi\s*=\s*(true|false)", re.MULTILINE)
CDI_FOLDERS = re.compile(r"^\s*cdi_spec_dirs\s*=\s*\[([^]]*)\]", re.MULTILINE)
QUOTED = re.compile(r"""["']([^"']+)["']""")
DOCKER = "docker://"
"""Start of the name of a runtime behind cri-dockerd, which passes no devices of claims on (Mirantis/cri-dockerd#558)."""


class Verdict(Enum):
    """`WARN` for what may be meant so."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that was looked at; `remedy` is "" if all is well."""

    what: str
    verdict: Verdict
    found: str
    remedy: str = ""


def examine(config: config.Config) -> Iterator[Finding]:
    """Look at the host's files, the hardware, the folders of the kubelet, the state and the API server."""
    yield from _root(config)
    yield from _hardware(config)
    yield from _folders(config)
    yield _runtime(config)
    yield _default_runtime(config)
    yield _kubelet(config)
    yield _sockets(config)
    yield _checkpoint(config)
    yield asyncio.run(_server(config))


def _root(config: config.Config) -> Iterator[Finding]:
    missing = [str(config.root / name) for name in HOST_FILES if not (config.root / name).exists()]
    if missing:
        state = f"{', '.join(missing)} does not exist"
        yield Finding("root", Verdict.FAIL, state, "mount the host's root and name it with --root")
    else:
        yield Finding("root", Verdict.OK, f"the host is at {config.root}")


def _hardware(config: config.Config) -> Iterator[Finding]:
    root = roots.Root(config.root)
    try:
        probe = host.probe(root, config.node_name, config.library, config.accelerators, config.driver_root)
        try:
            discovered = probe.discover()
        finally:
            probe.close()
    except (mig_instances.HardwareError, OSError, ValueError) as error:
        state, named, _ = str(error).partition(f": {host.REPAIR}")
        yield Finding("hardware", Verdict.FAIL, state, host.REPAIR if named else "see `discover` on the same node")
        if sysfs.gpus(root):
            yield from gpu_driver(config, nodes.NodeTopology(config.node_name), "")
        return
    machine = discovered.topology
    versions = f", driver {discovered.driver_release}, CUDA {machine.cuda_version}" if machine.gpus else ""
    kinds = {"GPU": machine.gpus, "accelerator": machine.accelerators, "NIC": machine.nics}
    there = ", ".join(reasons.counted(len(some), kind) for kind, some in kinds.items()) + versions
    yield Finding("hardware", Verdict.OK, f"{machine.machine}: {there}")
    for problem in discovered.problems:
        remedy = discovered.remedies.get(problem, "reset the device, or drain the node and reboot it")
        yield Finding("hardware", Verdict.WARN, problem, remedy)
    if machine.gpus:
        yield from gpu_driver(config, machine, discovered.driver_release)


def gpu_driver(config: config.Config, machine: nodes.NodeTopology, release: str) -> Iterator[Finding]:
    """Look at what containers with GPUs need of the GPU driver; `release` is "" if the driver doesn't answer."""
    files = host_files.HostFiles(config.root, config.host_root, config.driver_root)
    driver = files.driver
    yield _libraries(driver, release or driver_roots.loaded_release(config.root) or _installed(driver))
    yield _nodes(files)
    yield from _programs(driver)
    yield from _toolkit(files)
    yield from _fabric_manager(roots.Root(config.root))
    if any(gpu.mig_enabled for gpu in machine.gpus) and files.major("nvidia-caps") is None:
        state = f"{config.root / 'proc/devices'} has no nvidia-caps: MIG devices can't be given out"
        yield Finding("mig", Verdict.FAIL, state, "load the nvidia module of a driver with MIG support")
    if any(gpu.fabric_id for gpu in machine.gpus):
        yield _imex(config, files)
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
        return Finding("device nodes", Verdict.WARN, f"{names}: missing; made for the first claim", by_hand)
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


def _imex(config: config.Config, files: host_files.HostFiles) -> Finding:
    if files.major("nvidia-caps-imex-channels") is None:
        state = f"{config.root / 'proc/devices'} has no nvidia-caps-imex-channels: pods share no memory between nodes"
        return Finding("imex", Verdict.WARN, state, "install a GPU driver with IMEX support")
    if config.gives_imex_channel():
        return Finding("imex", Verdict.OK, "containers get channel 0; nvidia-imex must run on each node of the domain")
    return Finding("imex", Verdict.OK, "channels come from NVIDIA's compute-domain driver, by claims of its own")


def _runtime(config: config.Config) -> Finding:
    """Look whether the container runtime reads our files: containerd before 2.0 does so only with a setting."""
    for name in CONTAINERD_FILES:
        path = config.root / name
        texts = [roots.text(file) for file in (path, *sorted(path.parent.glob("conf.d/*.toml"))) if file.exists()]
        values = [value for text in texts for value in ENABLE_CDI.findall(text)]
        if "false" in values:
            state = f"{path}: enable_cdi = false: containers get no devices"
            return Finding("runtime", Verdict.FAIL, state, "set enable_cdi = true and restart containerd")
        folders = [folder for text in texts for folder in CDI_FOLDERS.findall(text)]
        if folders and _plain(config.cdi) not in (read := [_plain(name) for name in QUOTED.findall(folders[-1])]):
            state = f"{path}: CDI files are read from {', '.join(read) or 'no folder'}, not from {config.cdi}"
            remedy = f"name one of those folders with --cdi (driver.cdiFolder in the chart), or add {config.cdi}"
            return Finding("runtime", Verdict.FAIL, f"{state}: no container with a claim starts", remedy)
        if texts and not values and "version = 3" not in texts[0]:
            state = f"{path} doesn't set enable_cdi: containerd before 2.0 gives containers no devices then"
            return Finding("runtime", Verdict.WARN, state, "set enable_cdi = true, or use containerd 2.0")
        if texts:
            return Finding("runtime", Verdict.OK, f"{path}: devices of claims are on")
    return Finding("runtime", Verdict.OK, "no configuration that would turn devices of claims off")


def _plain(folder: Path | str) -> str:
    """Return the name of a folder without the link that every host has."""
    return str(folder).rstrip("/").replace("/var/run/", "/run/", 1)


def _default_runtime(config: config.Config) -> Finding:
    """Look whether images can ask for all GPUs past every claim: NVIDIA's runtime as the default one lets them."""
    texts = [
        roots.text(file)
        for name in CONTAINERD_FILES
        for file in (config.root / name, *sorted((config.root / name).parent.glob("conf.d/*.toml")))
        if file.exists()
    ]
    if not any(NVIDIA_BY_DEFAULT.search(text) for text in texts):
        return Finding("other containers", Verdict.OK, "containers without a claim get no GPU")
    settings = config.root / TOOLKIT_FILE
    if settings.exists() and NO_VARIABLES.search(roots.text(settings)):
        return Finding("other containers", Verdict.OK, f"{settings}: containers can't ask for GPUs by a variable")
    return Finding(
        "other containers",
        Verdict.WARN,
        "the default runtime is nvidia: a container without a claim gets all GPUs if its image sets NVIDIA_VISIBLE_DEVICES",
        f"set accept-nvidia-visible-devices-envvar-when-unprivileged = false in {settings}, or use another default runtime",
    )


def _folders(config: config.Config) -> Iterator[Finding]:
    for name, path in (("registry", config.registry), ("plugins", config.plugins), ("cdi", config.cdi)):
        problem = _unwritable(path)
        remedy = f"mount it with write access, or name another with --{name}"
        yield Finding(name, Verdict.FAIL, problem, remedy) if problem else Finding(name, Verdict.OK, str(path))


def _unwritable(path: Path) -> str:
    """Try to make a file in a folder, or in the nearest one that exists."""
    while not path.exists():
        path = path.parent
    trial = path / ".muster-trial"
    try:
        trial.write_bytes(b"")
        trial.unlink()
    except OSError as error:
        return f"{path} cannot be written: {error.strerror}"
    return ""


def _kubelet(config: config.Config) -> Finding:
    if config.pod_resources.is_socket():
        return Finding("kubelet", Verdict.OK, str(config.pod_resources))
    state = f"{config.pod_resources} is no socket: metrics will lack pod, namespace and tenant"
    return Finding("kubelet", Verdict.WARN, state, "start the kubelet, or name its socket with --pod-resources")


def _sockets(config: config.Config) -> Finding:
    try:
        return Finding("sockets", Verdict.OK, str(config.sockets.plugin))
    except ValueError as error:
        return Finding("sockets", Verdict.FAIL, str(error), "shorten --plugins and --registry")


def _checkpoint(config: config.Config) -> Finding:
    store = checkpoints.Store(config.folder)
    if not store.path.exists():
        return Finding("checkpoint", Verdict.OK, "none yet: nothing was ever prepared")
    try:
        return Finding(
            "checkpoint", Verdict.OK, f"{reasons.counted(len(store.read().claims), 'claim')} in {store.path}"
        )
    except (checkpoints.CheckpointError, OSError) as error:
        return Finding(
            "checkpoint", Verdict.FAIL, str(error), "start the driver: it sets the file aside and rebuilds it"
        )


async def _server(config: config.Config) -> Finding:
    remedy = "name a kubeconfig with --kubeconfig, or run in a pod with a service account"
    try:
        async with asyncio.timeout(ANSWER_S), await client.Client.connect(config.kubeconfig) as api:
            version = (await api.get("/version"))["gitVersion"]
            mine = f"spec.nodeName%3D{config.node_name},spec.driver%3D{nvidia_reader.DRIVER}"
            theirs = await api.get(paths.of(paths.RESOURCE, "resourceslices") + f"?limit=1&fieldSelector={mine}")
            node = await api.get(paths.of("v1", "nodes", name=config.node_name))
    except (access.KubeconfigError, errors.ApiError, TimeoutError, OSError, aiohttp.ClientError) as error:
        if isinstance(error, errors.ApiError) and error.missing:
            remedy = "name the node with --node-name as the kubelet does"
        return Finding("server", Verdict.FAIL, str(error) or f"no answer within {ANSWER_S:g} s", remedy)
    status = node.get("status") or {}
    runtime = (status.get("nodeInfo") or {}).get("containerRuntimeVersion", "")
    if runtime.startswith(DOCKER):
        state = f"{runtime} behind cri-dockerd: containers get no devices of claims"
        return Finding("server", Verdict.FAIL, state, "use containerd or CRI-O on this node")
    plugins = [name for name, count in (status.get("allocatable") or {}).items() if _gives_gpus(name, count)]
    if plugins or theirs.get("items"):
        owner = f"device plugin ({', '.join(plugins)})" if plugins else f"DRA driver ({nvidia_reader.DRIVER})"
        state = f"NVIDIA's {owner} gives out the GPUs of this node too"
        return Finding("server", Verdict.WARN, state, "switch it off on this node, or take Muster's driver away")
    return Finding("server", Verdict.OK, f"{api.server}, {version}")


def _gives_gpus(resource: str, count: object) -> bool:
    """Return whether a device plugin gives out GPUs now; one that has left stays listed with none."""
    return extended_resources.of_gpus(resource) and str(count) != "0"
