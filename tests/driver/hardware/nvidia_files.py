"""NVIDIA's own NVML and MPS daemon, from Debian's non-free packages. `python -m tests.driver.hardware.nvidia_files` gets them.

They are unpacked into the user's cache, never installed. apt keeps its lists in a temporary folder.
"""

import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

SUITES = {535: "bookworm", 550: "trixie"}
PACKAGES = ("libnvidia-ml1", "nvidia-cuda-mps")
FOLDER = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "muster/nvidia"


def find(branch: int, name: str) -> Path:
    """Return a file of a branch, or skip the test."""
    found = next((FOLDER / str(branch)).rglob(name), None)
    if found is None:
        pytest.skip(f"NVIDIA's {name} of branch {branch} is absent; run python -m tests.driver.hardware.nvidia_files")
    return found


def download(suite: str, packages: Sequence[str], folder: Path) -> list[Path]:
    """Fetch packages of a Debian release into a folder, and return their files."""
    ask = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian"]
    mirrors = subprocess.check_output(ask, text=True).split()
    if not mirrors:
        raise SystemExit("apt knows no mirror of Debian; run this on Debian, after apt-get update")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        (work / "lists/partial").mkdir(parents=True)
        key = "/usr/share/keyrings/debian-archive-keyring.gpg"
        (work / "sources.list").write_text(f"deb [signed-by={key}] {mirrors[0]} {suite} main non-free\n")
        folders = {
            "Etc::SourceList": work / "sources.list",
            "Etc::SourceParts": "-",
            "State::Lists": work / "lists",
            "Cache": work,
        }
        apt = ["apt-get", "-qq", *(f"-oDir::{option}={path}" for option, path in folders.items())]
        for command in (["update"], ["download", *packages]):
            subprocess.run([*apt, *command], cwd=folder, check=True)
    return sorted(folder.glob("*.deb"))


def main() -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    for branch, suite in SUITES.items():
        with tempfile.TemporaryDirectory() as name:
            for package in download(suite, PACKAGES, Path(name)):
                subprocess.run(["dpkg-deb", "-x", package, FOLDER / str(branch)], check=True)


if __name__ == "__main__":
    main()
