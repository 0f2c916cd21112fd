"""Checks of the container runtime: it must inject the devices of claims (CDI), and give out no GPU without a claim."""

import contextlib
import posixpath
import re
from pathlib import Path

from dra_driver import config, driver_roots
from dra_driver.commands.diagnosis import runtime_configs
from dra_driver.findings import Finding, Verdict
from dra_driver.probe import roots

CDI_FROM, CDI_BY_DEFAULT_FROM, CDI_ALWAYS_FROM = (1, 7), (2, 0), (2, 4)
"""Versions of containerd."""
DEFAULT_CDI_FOLDERS = ("/etc/cdi", "/var/run/cdi")
"""Of containerd and of CRI-O."""

TOOLKIT_FILE = "etc/nvidia-container-runtime/config.toml"
NO_VARIABLES = re.compile(r"^\s*accept-nvidia-visible-devices-envvar-when-unprivileged\s*=\s*false", re.MULTILINE)

UNKNOWN = runtime_configs.Reported()


def cdi(config: config.Config, reported: runtime_configs.Reported = UNKNOWN) -> Finding:
    """Check that the runtime reads the driver's CDI files."""
    if reported.name == runtime_configs.DOCKER:  # Mirantis/cri-dockerd#558
        state = f"{reported.runtime} behind cri-dockerd: containers get no devices of claims"
        return Finding("runtime", Verdict.FAIL, state, "use containerd or CRI-O on this node")
    if not _is_readable(reported):
        state = f"{reported.runtime} is neither containerd nor CRI-O: its configuration is not checked"
        return Finding("runtime", Verdict.WARN, state, f"make sure that it reads CDI files from {config.cdi}")
    try:
        settings = runtime_configs.read(config.root, reported)
    except runtime_configs.ConfigError as error:
        return Finding(
            "runtime", Verdict.WARN, f"{error}; CDI support is not checked", "repair the file, or run as root"
        )
    subject = f"{reported.runtime or settings.name} ({', '.join(settings.files) or 'no configuration file found'})"
    problems = (_disabled(settings, reported.version, subject), _other_folders(config, settings, subject))
    fine = Finding("runtime", Verdict.OK, f"{subject}: reads CDI files from {config.cdi}")
    return min(filter(None, problems), key=lambda problem: problem.verdict is not Verdict.FAIL, default=fine)


def _is_readable(reported: runtime_configs.Reported) -> bool:
    return reported.name in ("", runtime_configs.CONTAINERD, runtime_configs.CRI_O)


def _disabled(settings: runtime_configs.Settings, version: tuple[int, int] | None, subject: str) -> Finding | None:
    """Return why containerd has CDI off, or may have; CRI-O has no such switch."""
    if settings.name != runtime_configs.CONTAINERD or (version is not None and version >= CDI_ALWAYS_FROM):
        return None
    if version is not None and version < CDI_FROM:
        state = f"{subject}: no CDI support before 1.7: containers get no devices"
        return Finding("runtime", Verdict.FAIL, state, "upgrade containerd to 2.0 or later")
    remedy = "set enable_cdi = true for the CRI plugin, in the last file that configures it, and restart containerd"
    if settings.enable_cdi is False:
        return Finding("runtime", Verdict.FAIL, f"{subject}: enable_cdi = false: containers get no devices", remedy)
    if settings.enable_cdi or (settings.file_version >= 3 if version is None else version >= CDI_BY_DEFAULT_FROM):
        return None
    if version is None:
        state = f"{subject}: the version is not known, and before 2.0 containers get no devices without enable_cdi"
        return Finding("runtime", Verdict.WARN, state, f"check the version; before 2.0, {remedy}")
    state = f"{subject}: enable_cdi is not set, and is false by default before 2.0: containers get no devices"
    return Finding("runtime", Verdict.FAIL, state, remedy)


def _other_folders(config: config.Config, settings: runtime_configs.Settings, subject: str) -> Finding | None:
    """Only a warning if no file names the folders: whoever moved ours may configure the runtime where we don't look."""
    folders = DEFAULT_CDI_FOLDERS if settings.cdi_folders is None else settings.cdi_folders
    if any(_is_ours(config, folder) for folder in folders):
        return None
    return Finding(
        "runtime",
        Verdict.WARN if settings.cdi_folders is None else Verdict.FAIL,
        f"{subject}: CDI files are read from {', '.join(folders) or 'no folder'}, not from {config.cdi}: no container"
        " with a claim starts",
        f"name one of those folders with --cdi (driver.cdiFolder in the chart), or add {config.cdi} to cdi_spec_dirs",
    )


def _is_ours(config: config.Config, folder: str) -> bool:
    """Return whether a folder of the host is the one that the driver writes to, by name or as a mount."""
    with contextlib.suppress(OSError):
        if driver_roots.resolve(config.root, folder).samefile(config.cdi):
            return True
    return _plain(folder) == _plain(config.cdi)


def _plain(folder: Path | str) -> str:
    """Return the name of a folder without the link that every host has."""
    return re.sub("^/var/run/", "/run/", posixpath.normpath(folder))


def default_handler(config: config.Config, reported: runtime_configs.Reported = UNKNOWN) -> Finding:
    """Check that images can't ask for GPUs without a claim, as they can where NVIDIA's runtime is the default one."""
    what = "other containers"
    try:
        settings = runtime_configs.read(config.root, reported) if _is_readable(reported) else None
    except runtime_configs.ConfigError:
        settings = None
    if settings is None:
        return Finding(what, Verdict.WARN, "the default runtime is not known", "make sure that it is not NVIDIA's")
    if "nvidia" not in (posixpath.basename(settings.default_binary) or settings.default_handler):
        return Finding(what, Verdict.OK, "containers without a claim get no GPU")
    name = _toolkit_file(config.root, settings.default_binary)
    file = driver_roots.find(config.root, name)
    if file is not None and NO_VARIABLES.search(roots.text(file)):
        return Finding(what, Verdict.OK, f"{name}: containers can't ask for GPUs by a variable")
    return Finding(
        what,
        Verdict.WARN,
        f"the default runtime is {settings.default_handler}: a container without a claim gets all GPUs if its image sets"
        " NVIDIA_VISIBLE_DEVICES",
        f"set accept-nvidia-visible-devices-envvar-when-unprivileged = false in {name}, or use another default runtime",
    )


def _toolkit_file(root: Path, binary: str) -> str:
    """Return the settings of NVIDIA's runtime: the GPU Operator and Talos keep them near the program."""
    folder = posixpath.dirname(binary)
    near = (f"{folder}/.config/{TOOLKIT_FILE.removeprefix('etc/')}", posixpath.normpath(f"{folder}/../{TOOLKIT_FILE}"))
    return next((name for name in near if folder and driver_roots.find(root, name)), f"/{TOOLKIT_FILE}")
