"""DRA driver classes with the constructor signatures of release 0.1.0, and released names that the driver no longer uses."""

import errno
import os
import re
from pathlib import Path
from typing import Any

from dra_driver import driver_roots
from dra_driver.containers import cdi_hooks, host_files
from dra_driver.health import watcher
from dra_driver.kubelet import instances
from dra_driver.metrics import scrape
from dra_driver.probe import roots

MEMORY_MIB = 64
"""Size of /dev/shm in containers that share a GPU through MPS, for all GPUs."""
SOCKETS = ("run/nvidia-persistenced/socket", "run/nvidia-fabricmanager/socket")
"""Sockets of the NVIDIA daemons that earlier releases mounted into containers."""
NVIDIA, DISPLAY = 0x10DE, 0x03
"""Vendor and class of GPUs on the PCI bus, as `dra_driver.probe.host` had them."""

# `dra_driver.doctor_checks` used these paths and patterns to read the container runtime's configuration.
CONTAINERD_FILES = (
    "etc/containerd/config.toml",
    "var/lib/rancher/k3s/agent/etc/containerd/config.toml",
    "var/lib/rancher/rke2/agent/etc/containerd/config.toml",
    "etc/cri/containerd.toml",  # Talos
)
NVIDIA_BY_DEFAULT = re.compile(r"""^\s*default_runtime_name\s*=\s*["']nvidia["']""", re.MULTILINE)
ENABLE_CDI = re.compile(r"^\s*enable_cdi\s*=\s*(true|false)", re.MULTILINE)
CDI_FOLDERS = re.compile(r"^\s*cdi_spec_dirs\s*=\s*\[([^]]*)\]", re.MULTILINE)
QUOTED = re.compile(r"""["']([^"']+)["']""")
DOCKER = "docker://"


def _named(names: str, given: tuple[Any, ...], named: dict[str, Any]) -> dict[str, Any]:
    """Merge positional and keyword arguments into one dict. `names` lists the parameters, separated by spaces."""
    return dict(zip(names.split(), given, strict=False)) | named


class Watcher(watcher.HealthWatcher):
    """The DRA driver's GPU health monitor, with the constructor signature of release 0.1.0."""

    def __init__(self, *given: Any, **named: Any) -> None:
        call = _named("probe machine listed times faults poll_s threads requests", given, named)
        files = watcher.HealthFiles(call.pop("faults"), call.pop("times"), call.pop("requests", None))
        super().__init__(files=files, **call)


class Instance(instances.DriverInstance):
    """One running instance of the DRA driver, with the constructor signature of release 0.1.0."""

    def __init__(self, *given: Any, **named: Any) -> None:
        call = _named("parts own boot_id health hooks sweep_s mend_s versions", given, named)
        settings = {name: call.pop(name) for name in ("sweep_s", "mend_s", "versions") if name in call}
        super().__init__(settings=instances.Settings(**settings), **call)


class Scrape(scrape.Scraper):
    """Gathers and encodes the DRA driver's Prometheus metrics, with the constructor signature of release 0.1.0."""

    def __init__(self, *given: Any, **named: Any) -> None:
        call = _named("devices found watching store kubelet tenants_of state registry_", given, named)
        sources = scrape.UserSources(call.pop("store"), call.pop("kubelet"), call.pop("tenants_of"))
        super().__init__(discovered=call.pop("found"), sources=sources, **call)


def makes_compatible(files: host_files.HostFiles) -> bool:
    """Return whether the host's NVIDIA Container Toolkit has the CUDA forward compatibility hook."""
    return cdi_hooks.COMPATIBILITY_HOOK in known_hooks(files)


def hook_program(self: host_files.HostFiles) -> str:
    """Return the hook program of the host's NVIDIA Container Toolkit, relative to the host's root, or ""."""
    hook = cdi_hooks.of_host(self.root, "/")
    return hook.path.lstrip("/") if hook else ""


def known_hooks(self: host_files.HostFiles) -> frozenset[str]:
    """Return the hooks of the host's NVIDIA Container Toolkit that older releases lack."""
    hook = cdi_hooks.of_host(self.root, "/")
    return hook.known if hook else frozenset()


def inside(self: roots.Root, path: Path) -> Path:
    """Follow a symbolic link as the host would, resolving absolute targets against this root.

    Raises `OSError` if the links form a loop.
    """
    for _ in range(driver_roots.MAX_LINKS):
        if not path.is_symlink():
            return path
        target = os.readlink(path)
        path = self.at(target) if target.startswith("/") else path.parent / target
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
