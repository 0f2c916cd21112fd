"""Runs uv on the project."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
UV = str(Path(sys.executable).with_name("uv"))


def uv(*words: str | Path) -> None:
    done = subprocess.run([UV, *map(str, words)], cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
