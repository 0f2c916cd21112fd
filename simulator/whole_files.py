"""Writes the simulator's output files atomically, with the permissions that a user expects."""

from contextlib import AbstractContextManager
from pathlib import Path

from scheduler.common import outputs


def replacing(path: Path) -> AbstractContextManager[Path]:
    """Create the directory of `path`, and yield a temporary file that replaces `path` unless the block raises."""
    path.parent.mkdir(parents=True, exist_ok=True)
    return outputs.replace_file_on_success(path)


def write_text(path: Path, text: str) -> Path:
    """Write a UTF-8 file with unix line ends."""
    with replacing(path) as partial:
        partial.write_text(text, encoding="utf-8", newline="\n")
    return path
