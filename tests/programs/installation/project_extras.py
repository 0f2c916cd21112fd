"""The project's extras, and uv to install them."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
NO_INDEX = (
    "error sending request",
    "Failed to fetch",
    "dns error",
    "Connection refused",
    "timed out",
    "Could not connect",
)


def uv(*words: str) -> str:
    """Run uv, and return what it says against its task; skip where no package index answers."""
    program = str(Path(sys.executable).with_name("uv"))
    done = subprocess.run([program, *words], capture_output=True, text=True, timeout=300, check=False)
    if done.returncode and any(sign in done.stderr for sign in NO_INDEX):
        pytest.skip(f"needs a package index, and none answers: {done.stderr.strip().splitlines()[-1]}")
    return done.stderr if done.returncode else ""
