"""Writes the output files named on a command line, without overwriting the command's inputs or replacing links."""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

from scheduler.common import bad_input, files


def replace_file_on_success(path: Path) -> contextlib.AbstractContextManager[Path]:
    """Yield a file to write, which replaces `path` unless the block raises.

    As with a shell's ``>``, a symbolic link is followed, and a device or a pipe is written to and not replaced.
    """
    if path.exists() and not path.is_file():
        return contextlib.nullcontext(path)
    return files.replacing(Path(os.path.realpath(path)) if path.is_symlink() else path, mode=0o666, durable=False)


def is_input_file(path: Path, inputs: Iterable[Path | str | None]) -> bool:
    """Return whether `path` is one of the files `inputs`, by any spelling or link. Values that name no file are ignored."""
    return any(_is_same_file(path, each) for each in inputs if each)


def raise_if_output_is_input(output: Path | None, inputs: Iterable[Path | str | None]) -> None:
    """Raise `BadInput` if writing `output` would replace one of the files `inputs`."""
    if output is not None and is_input_file(output, inputs):
        raise bad_input.BadInput("is also an input of this command", file=str(output), remedy="name another output")


def _is_same_file(path: Path, other: Path | str) -> bool:
    try:
        return path.is_file() and path.samefile(other)
    except OSError, ValueError:
        return False
