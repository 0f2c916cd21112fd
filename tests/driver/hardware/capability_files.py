"""The capability files of MIG instances."""

from pathlib import Path


def made(root: Path, index: int, number: int) -> Path:
    """Make the folder of a GPU instance's capabilities."""
    folder = root / f"proc/driver/nvidia/capabilities/gpu{index}/mig/gi{number}"
    (folder / "ci0").mkdir(parents=True, exist_ok=True)
    return folder
