"""Compiles the stand-in library into the user's cache, once for each source and branch of the GPU driver."""

import ctypes
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pynvml  # type: ignore[import-untyped]
import pytest

from tests.driver.hardware import state

SOURCES = Path(__file__).parent / "nvml"
NAME = "libnvidia-ml.so.1"


def compiler() -> list[str]:
    """Return the C compiler: the machine's, else the one that comes as a Python package."""
    program = next((name for name in ("gcc", "cc", "clang") if shutil.which(name)), None)
    return [program] if program else [sys.executable, "-m", "ziglang", "cc"]


RELEASES = {535: ("535.247.01", 12_020), 550: ("550.163.01", 12_040), 570: ("570.158.01", 12_080),
            580: ("580.65.06", 13_000)}  # fmt: skip
"""A release of each branch of the GPU driver that has a library of its own here, and its version of CUDA."""
BRANCHES = tuple(RELEASES)
BRANCH = int(os.environ.get("MUSTER_NVML_BRANCH", BRANCHES[-1]))
"""For tests that name none: the variable lets any of them, those on real kubelets too, run beside another branch."""


def folder(branch: int = BRANCH) -> Path:
    """Return the folder that has the library of a branch; compile it where it is missing."""
    header = state.header()
    text = header.encode() + b"".join(path.read_bytes() for path in sorted(SOURCES.iterdir()))
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    cached = cache / "muster-tests" / f"nvml-{branch}-{hashlib.sha256(text).hexdigest()[:16]}"
    if (cached / NAME).exists():
        return cached
    cached.mkdir(parents=True, exist_ok=True)
    trial = cached / f".{os.getpid()}"
    trial.mkdir(exist_ok=True)
    (trial / "state.h").write_text(header)
    command = [*compiler(), "-std=gnu23", "-O1", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC"]
    release, cuda = RELEASES[branch]
    command += [f"-DBRANCH={branch}", f'-DRELEASE="{release}"', f"-DCUDA={cuda}", f"-I{trial}"]
    made = trial / NAME
    subprocess.run(
        [*command, f"-Wl,-soname,{NAME},-Bsymbolic", "-o", made, SOURCES / "nvml.c"], check=True, timeout=120
    )
    made.replace(cached / NAME)
    return cached


def load(branch: int, patch: pytest.MonkeyPatch) -> Path:
    """Let the binding of this process call the library of a branch until the test ends; return its path.

    The binding loads one library by its name and keeps it, and the addresses of its functions, as long as the process lives.
    """
    path = folder(branch) / NAME
    if pynvml.nvmlLib is None:  # else later tests would get the one that was loaded first under the name
        pynvml.nvmlLib = ctypes.CDLL(str(folder() / NAME))
    patch.setattr(pynvml, "nvmlLib", ctypes.CDLL(str(path)))
    patch.setattr(pynvml, "_nvmlGetFunctionPointer_cache", {})
    return path
