"""The effective configuration of a node's container runtime, read from the host's files as the runtime reads them.

References
----------
containerd: ``LoadConfig`` and ``mergeConfig`` at v1.7.27 and v2.3.4. CRI-O: crio.conf(5) and crio.conf.d(5).
"""

import posixpath
import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dra_driver import driver_roots
from scheduler.common import saved_files

type Table = Mapping[str, Any]

CONTAINERD, CRI_O, DOCKER = "containerd", "cri-o", "docker"

CONTAINERD_FILE = "/etc/containerd/config.toml"
TALOS_FILE = "/etc/cri/containerd.toml"
"""Talos has `CONTAINERD_FILE` too, for the containerd of its own services."""
BUNDLED_FILES = {
    "+rke2": "/var/lib/rancher/rke2/agent/etc/containerd/config.toml",
    "+k3s": "/var/lib/rancher/k3s/agent/etc/containerd/config.toml",
    "+k0s": "/etc/k0s/containerd.toml",
}
"""Of distributions that bring their own containerd, by the suffix of their kubelet's version."""
RANCHER_BUILD = "-k3s"
"""In the version of the containerd that k3s and RKE2 bring; they can use the host's instead."""
MICROK8S_FILE = "/var/snap/microk8s/current/args/containerd.toml"
CRI_O_FILE, CRI_O_DROP_INS = "/etc/crio/crio.conf", "/etc/crio/crio.conf.d/*"

OLD_PLUGINS = ("cri", "io.containerd.grpc.v1.cri")
PLUGIN = "io.containerd.cri.v1.runtime"
"""Has the settings from version 3 of containerd's file on; containerd 2 migrates those of older files to it."""


class ConfigError(ValueError):
    """A file of the runtime can't be read; the message names it."""


@dataclass(frozen=True, slots=True)
class Reported:
    """What a Node's ``status.nodeInfo`` says, such as ``containerd://2.1.4`` and ``v1.36.1``; "" if it is not known."""

    runtime: str = ""
    kubelet: str = ""

    @property
    def name(self) -> str:
        """The runtime without its version."""
        return self.runtime.partition("://")[0]

    @property
    def version(self) -> tuple[int, int] | None:
        """Major and minor version of the runtime."""
        match = re.search(r"://v?(\d{1,6})\.(\d{1,6})", self.runtime)
        return (int(match[1]), int(match[2])) if match else None


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings in a runtime's configuration files; None and "" mean the runtime's default.

    Attributes
    ----------
    name : str
        `CONTAINERD` or `CRI_O`.
    files : tuple of str
        The host's paths of the files that were read; later ones win.
    file_version : int
        The highest ``version`` of containerd's files.
    default_binary : str
        The program of the default runtime handler.
    """

    name: str
    files: tuple[str, ...] = ()
    file_version: int = 0
    enable_cdi: bool | None = None
    cdi_folders: tuple[str, ...] | None = None
    default_handler: str = ""
    default_binary: str = ""


def read(root: Path, reported: Reported) -> Settings:
    """Return the settings of containerd or CRI-O; if the Node does not say which one runs, of the one that has files.

    Raises
    ------
    ConfigError
    """
    if reported.name == CRI_O:
        return _cri_o(root)
    settings = _containerd(root, reported)
    if reported.name or settings.files:
        return settings
    other = _cri_o(root)
    return other if other.files else settings


def _cri_o(root: Path) -> Settings:
    files = [
        name for name in (CRI_O_FILE, *driver_roots.matching(root, CRI_O_DROP_INS)) if driver_roots.find(root, name)
    ]
    runtime: Table = {}
    for name in files:
        runtime = _merged(runtime, _table(_document(root, name), "crio", "runtime"))
    handler = _value(runtime, "default_runtime", str) or ""
    binary = _value(_table(runtime, "runtimes", handler), "runtime_path", str) or ""
    return Settings(CRI_O, tuple(files), cdi_folders=_folders(runtime), default_handler=handler, default_binary=binary)


def _containerd(root: Path, reported: Reported) -> Settings:
    main = next((name for name in _main_files(reported) if driver_roots.find(root, name)), None)
    if main is None:
        return Settings(CONTAINERD)
    documents = dict(_with_imports(root, main))
    is_old = reported.version is not None and reported.version < (2, 0)
    plugin: Table = {}
    for document in documents.values():
        names: tuple[str, ...]
        if is_old:
            names = OLD_PLUGINS
        elif _version(document) >= 3:
            names = (PLUGIN,)
        else:
            names = (*OLD_PLUGINS, PLUGIN)
        for name in (name for name in names if name in _table(document, "plugins")):
            # containerd 1 replaces a plugin's whole section with that of an import.
            plugin = _merged({} if is_old else plugin, _table(document, "plugins", name))
    handler = _value(_table(plugin, "containerd"), "default_runtime_name", str) or ""
    return Settings(
        CONTAINERD,
        tuple(documents),
        max(map(_version, documents.values())),
        _value(plugin, "enable_cdi", bool),
        _folders(plugin),
        handler,
        _value(_table(plugin, "containerd", "runtimes", handler, "options"), "BinaryName", str) or "",
    )


def _main_files(reported: Reported) -> tuple[str, ...]:
    """Return the files that may be the main one of the kubelet's containerd, the likeliest first."""
    own = tuple(name for suffix, name in BUNDLED_FILES.items() if suffix in reported.kubelet)
    usual = (TALOS_FILE, MICROK8S_FILE, CONTAINERD_FILE)
    if RANCHER_BUILD in reported.runtime:
        return own or tuple(BUNDLED_FILES.values())
    if not reported.runtime:
        return (*BUNDLED_FILES.values(), *usual)
    return (*own, *usual) if "+k0s" in reported.kubelet else (*usual, *own)


def _with_imports(root: Path, main: str) -> Iterator[tuple[str, Table]]:
    """Yield a file and its imports, breadth first and each once."""
    pending = [main]
    for name in pending:
        document = _document(root, name)
        yield name, document
        for pattern in _value(document, "imports", list) or ():
            path = posixpath.normpath(posixpath.join(posixpath.dirname(name), str(pattern)))
            imported = driver_roots.matching(root, path) if "*" in path else [path]
            pending += [each for each in imported if each not in pending]


def _document(root: Path, name: str) -> Table:
    try:
        return tomllib.loads(saved_files.decode(driver_roots.resolve(root, name).read_bytes(), name))
    except OSError as error:
        raise ConfigError(f"{name}: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{name}: not valid TOML: {error}") from error


def _merged(before: Table, after: Table) -> Table:
    """Merge tables by key; every other value of `after` wins, lists too."""
    both = {
        key: _merged(_table(before, key), value) if isinstance(value, Mapping) else value
        for key, value in after.items()
    }
    return {**before, **both}


def _table(table: Table, *keys: str) -> Table:
    for key in keys:
        table = _value(table, key, dict) or {}
    return table


def _value[T](table: Table, key: str, kind: type[T]) -> T | None:
    value = table.get(key)
    return value if isinstance(value, kind) else None


def _version(document: Table) -> int:
    return _value(document, "version", int) or 1


def _folders(table: Table) -> tuple[str, ...] | None:
    folders = _value(table, "cdi_spec_dirs", list)
    return None if folders is None else tuple(map(str, folders))
