"""The checks whose failure means that CUDA cannot start in a container. `doctor` prints them, and the driver acts on them.

A check fails only if that is certain. One that cannot tell warns, and excludes no GPU.
"""

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from dra_driver import driver_roots
from dra_driver.containers import driver_libraries, host_files
from dra_driver.findings import Check, Finding, Verdict
from dra_driver.probe import roots, sysfs
from scheduler.core.model import devices

FABRIC_MANAGER = "nv-fabricmanage"
"""As the kernel cuts the name of the process."""
FIRST_PID_NAMESPACE = "pid:[4026531836]"
"""The kernel gives this fixed number to the namespace that has all processes."""


@dataclass(frozen=True, slots=True)
class Host:
    """The input of the checks: the host's files, its GPUs and the release of its GPU driver.

    Attributes
    ----------
    release : str
        Of the GPU driver; "" if it is not known.
    modprobe_failed : bool
        ``nvidia-modprobe`` has run, so device nodes that are still missing will not come with the first claim.
    """

    files: host_files.HostFiles
    gpus: tuple[devices.Gpu, ...]
    release: str
    modprobe_failed: bool = False


def run(host: Host) -> list[Check]:
    """Return the results of all checks that apply to a host."""
    results: list[Check] = []
    for what, check in CHECKS.items():
        try:
            results += check(host, what)
        except OSError as error:
            results.append(Check(Finding(what, Verdict.WARN, f"not checked: {error}", "run as root, and check --root")))
    return results


def _failed(what: str, found: str, remedy: str, gpus: Iterable[devices.Gpu]) -> Check:
    return Check(Finding(what, Verdict.FAIL, found, remedy), tuple(gpus))


def _raise_unreadable(read: Callable[[Path], object], paths: Iterable[Path]) -> None:
    """Raise the `OSError` of a path that may exist and cannot be read. The searches take such a path for missing."""
    for path in paths:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            read(path)


def _libraries(host: Host, what: str) -> Iterator[Check]:
    driver, release = host.files.driver, host.release
    libraries = list(driver_libraries.libraries(driver, release))
    if cuda := driver_libraries.cuda(libraries):
        yield Check(Finding(what, Verdict.OK, f"{len(libraries)} of release {release} in {cuda.file.parent}"))
    else:
        names = (*driver_roots.LIBRARY_FOLDERS, *driver.libraries)
        folders = [driver_roots.resolve(driver.folder, name) for name in names]
        _raise_unreadable(os.stat, folders)
        _raise_unreadable(os.listdir, folders)
        # Without a release it is not known which file to look for.
        yield _failed(what, *driver_libraries.lack(driver, release), host.gpus if release else ())


def _nodes(host: Host, what: str) -> Iterator[Check]:
    files = host.files.at_present()
    common, own = files.missing_nodes(), dict[devices.Gpu, int]()
    for gpu in host.gpus:
        with contextlib.suppress(host_files.HostFileError):  # a lost GPU, which has a fault of its own
            if files.missing_nodes([minor := files.minor(gpu.pci_bus_id)]) != common:
                own[gpu] = minor
    if not common and not own:
        yield Check(Finding(what, Verdict.OK, str(files.driver.devices)))
        return
    missing = files.missing_nodes(own.values())
    _raise_unreadable(os.stat, missing)
    names = ", ".join(map(str, missing))
    minors = "".join(f" -c {minor}" for minor in own.values())
    by_hand = f"run `nvidia-modprobe -c 255{minors}` and `nvidia-modprobe -u -c 0` on the node"
    gpus = host.gpus if common else own
    if not files.driver.program("nvidia-modprobe"):
        yield _failed(what, f"{names}: missing, nor is there an nvidia-modprobe", f"install it and {by_hand}", gpus)
    elif host.modprobe_failed:
        yield _failed(what, f"{names}: missing, and nvidia-modprobe fails to create them", by_hand, gpus)
    else:
        yield Check(Finding(what, Verdict.WARN, f"{names}: missing; created for the first claim", by_hand))


def _fabric_manager(host: Host, what: str) -> Iterator[Check]:
    """Look for the process that sets the switches up. GPUs in MIG mode use no NVLink, and may work without it."""
    root = roots.Root(host.files.root)
    if not sysfs.has_nvswitches(root) or "NvLinkDisable: 1" in roots.text(root.at("proc/driver/nvidia/params")):
        return
    names = [roots.text(root.at("proc", pid, "comm")) for pid in roots.names(root.at("proc")) if pid.isdecimal()]
    remedy = "install nvidia-fabricmanager of the GPU driver's release, and start it"
    if any(name.startswith(FABRIC_MANAGER) for name in names):
        yield Check(Finding(what, Verdict.OK, "it runs"))
    elif not any(names) or _hides_processes(root.at("proc")):
        state = "not checked: the node has NVSwitches, and the processes of its host are not visible"
        yield Check(Finding(what, Verdict.WARN, state, f"if CUDA reports error 802, {remedy}"))
    else:
        # From Hopper on, a GPU stays registered when the process ends: CUDA may start, but NCCL's multicast fails.
        state = "the node has NVSwitches and no nv-fabricmanager runs: CUDA doesn't start (error 802), or NCCL fails"
        remedy += "; if it has run since the boot, reset the GPUs first"
        yield _failed(what, state, remedy, (gpu for gpu in host.gpus if not gpu.stays_in_mig_mode))


def _hides_processes(proc: Path) -> bool:
    """Return whether a ``/proc`` shows only some of the machine's processes, as on a node of kind or with ``hidepid``."""
    if (proc / "self").exists() and not roots.text(proc / "1/comm"):
        return True
    for pid in ("1", "self"):
        with contextlib.suppress(OSError):  # only root may read that of another user's process
            return os.readlink(proc / pid / "ns/pid") != FIRST_PID_NAMESPACE
    return False


def _mig(host: Host, what: str) -> Iterator[Check]:
    if any(gpu.mig_enabled for gpu in host.gpus) and host.files.major("nvidia-caps") is None:
        state = f"{host.files.root / 'proc/devices'} has no nvidia-caps: MIG devices can't be allocated"
        remedy = "load the nvidia module of a driver with MIG support"
        yield _failed(what, state, remedy, (gpu for gpu in host.gpus if gpu.stays_in_mig_mode))


CHECKS: dict[str, Callable[[Host, str], Iterator[Check]]] = {
    "libraries": _libraries,
    "device nodes": _nodes,
    "fabric manager": _fabric_manager,
    "mig": _mig,
}
