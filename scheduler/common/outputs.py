"""Keeps a command from writing over a file that it reads."""

from collections.abc import Iterable
from pathlib import Path

from scheduler.common import bad_input


def is_input(path: Path, inputs: Iterable[Path | str | None]) -> bool:
    """Return whether `path` is one of the files `inputs`, by any spelling or link. Values that name no file are ignored."""
    return any(_is_same_file(path, each) for each in inputs if each)


def check_not_input(output: Path | None, inputs: Iterable[Path | str | None]) -> None:
    """Raise `BadInput` if writing `output` would replace one of the files `inputs`."""
    if output is not None and is_input(output, inputs):
        raise bad_input.BadInput("is also an input of this command", file=str(output), remedy="name another output")


def _is_same_file(path: Path, other: Path | str) -> bool:
    try:
        return path.is_file() and path.samefile(other)
    except (OSError, ValueError):
        return False
