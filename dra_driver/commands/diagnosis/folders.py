"""Checks of the folders, sockets and state that the driver needs on the node."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

from dra_driver import config
from dra_driver.claims import checkpoints
from dra_driver.findings import Finding, Verdict
from scheduler.core.model import reasons

HOST_FILES = ("proc/sys/kernel/random/boot_id", "proc/devices", "dev", "sys/bus/pci/devices")


def check(config: config.Config) -> Iterator[Finding]:
    """Check the kubelet's folders and the checkpoint."""
    yield from _folders(config)
    yield _kubelet(config)
    yield _sockets(config)
    yield _checkpoint(config)


def root(config: config.Config) -> Finding:
    """Check that the host's root is mounted."""
    missing = [str(config.root / name) for name in HOST_FILES if not (config.root / name).exists()]
    if missing:
        state = f"{', '.join(missing)} does not exist"
        return Finding("root", Verdict.FAIL, state, "mount the host's root and name it with --root")
    return Finding("root", Verdict.OK, f"the host is at {config.root}")


def _folders(config: config.Config) -> Iterator[Finding]:
    for name, path in (("registry", config.registry), ("plugins", config.plugins), ("cdi", config.cdi)):
        problem = _unwritable(path)
        remedy = f"mount it with write access, or name another with --{name}"
        yield Finding(name, Verdict.FAIL, problem, remedy) if problem else Finding(name, Verdict.OK, str(path))


def _unwritable(path: Path) -> str:
    """Try to make a file in a folder, or in the nearest one that exists."""
    while not path.exists():
        path = path.parent
    try:
        tempfile.TemporaryFile(dir=path).close()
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
            "checkpoint", Verdict.OK, f"{reasons.format_count(len(store.read().claims), 'claim')} in {store.path}"
        )
    except (checkpoints.CheckpointError, OSError) as error:
        return Finding(
            "checkpoint", Verdict.FAIL, str(error), "start the driver: it sets the file aside and rebuilds it"
        )
