"""Access to the Helm chart, manifests and examples that ship with the Python package."""

import shutil
from pathlib import Path

HERE = Path(__file__).parent
PARTS = ("chart", "driver", "gateway", "inference", "kueue", "multikueue", "scaler", "scheduler", "simulator", "trial")


class NotEmpty(Exception):
    """The folder has files that would be replaced."""


def source() -> Path:
    """Return the `deploy` directory, from the installed package or else the source checkout."""
    packed = HERE / "deploy"
    return packed if packed.is_dir() else HERE.parents[2] / "deploy"


def write(folder: Path) -> None:
    """Copy the chart, manifests and examples into a new or empty directory. Raises `NotEmpty` or `OSError`."""
    if folder.exists() and any(folder.iterdir()):
        raise NotEmpty(f"{folder} is not empty; name a new folder")
    for part in PARTS:
        shutil.copytree(source() / part, folder / part)
