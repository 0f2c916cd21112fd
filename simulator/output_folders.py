"""Writes a command's files into a folder that may also hold the user's files.

A hidden file lists the digest of everything that the last run wrote. Only a file that still has its listed digest is
replaced or deleted, so a file becomes the user's when the user edits it. Without the list, all files are the user's.
"""

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from scheduler.common import bad_input, files, outputs


@dataclass(frozen=True, slots=True)
class OutputFolder:
    """The folder that ``--out`` names. The constructor raises `BadInput` if it can't be used, before anything is computed.

    Attributes
    ----------
    names : collection of str
        The relative paths of all files that the command may write.
    inputs : collection of Path or str
        The files that the command reads. They are kept even if an earlier run wrote them.
    listing : str
        The name of the hidden list. Commands that share it replace each other's files.
    """

    path: Path
    names: Collection[str]
    inputs: Collection[Path | str]
    listing: str

    def __post_init__(self) -> None:
        if os.path.lexists(self.path) and not self.path.is_dir():
            raise bad_input.BadInput("is a file", file=str(self.path), remedy="name a folder for --out")
        self._raise_if_overwriting_user_files(self.names, self._unchanged_files_of_earlier_run())

    @contextlib.contextmanager
    def stage_and_publish_files(self) -> Iterator[Path]:
        """Yield an empty temporary folder to write into.

        Unless the block raises, its files then replace those of the last run.
        """
        # A file can only be renamed within its file system, and a failed run must not leave a new folder behind.
        nearest = next(each for each in (self.path, *self.path.absolute().parents) if each.is_dir())
        with tempfile.TemporaryDirectory(prefix=".muster-", suffix=".part", dir=nearest) as name:
            yield Path(name)
            self._move_new_files_into_place(Path(name))

    def _move_new_files_into_place(self, staging_folder: Path) -> None:
        """Move the files from `staging_folder` into the folder, delete the last run's other files, and list the digests."""
        new = {
            path.relative_to(staging_folder).as_posix(): _sha256_of_file(path)
            for path in staging_folder.rglob("*")
            if path.is_file()
        }
        old = self._unchanged_files_of_earlier_run()
        self._raise_if_overwriting_user_files(new, old)  # The user may have added files during a long run.
        self.path.mkdir(parents=True, exist_ok=True)
        self._write_digest_list({*old.items(), *new.items()})  # After a crash, each file has one of its two digests.
        for name in old.keys() - new.keys():
            if not outputs.is_input_file(self.path / name, self.inputs):
                (self.path / name).unlink()
        for name in sorted(new):
            (self.path / name).parent.mkdir(exist_ok=True)
            (staging_folder / name).replace(self.path / name)
        self._write_digest_list(new.items())

    def _raise_if_overwriting_user_files(self, names: Iterable[str], files_of_earlier_run: Collection[str]) -> None:
        """Raise `BadInput` if writing one of `names` would replace an input, or a file that is not in `files_of_earlier_run`."""
        for name in sorted(names):
            outputs.raise_if_output_is_input(self.path / name, self.inputs)
            path = self.path / name
            is_taken = os.path.lexists(path) or (os.path.lexists(path.parent) and not path.parent.is_dir())
            if name not in files_of_earlier_run and (is_taken or not self._is_path_inside_folder(name)):
                why = "Muster did not write it, or it was edited"
                if not (self.path / self.listing).exists():
                    why = f"the folder has no list {self.listing} that shows that Muster wrote it"
                raise bad_input.BadInput(
                    f"holds other files: {name} would be replaced, but {why}",
                    file=str(self.path),
                    remedy="move that file away, or name another folder for --out",
                )

    def _unchanged_files_of_earlier_run(self) -> dict[str, str]:
        """Return the digest of each file that an earlier run wrote and that nobody has changed since."""
        listing = self.path / self.listing
        if not listing.exists():
            return {}
        listed = {line.partition("  ")[::2] for line in listing.read_text("utf-8").splitlines()}
        present = self._digests_of_existing_files({name for _, name in listed})
        return {name: digest for name, digest in present.items() if (digest, name) in listed}

    def _digests_of_existing_files(self, names: Iterable[str]) -> dict[str, str]:
        return {
            name: _sha256_of_file(self.path / name)
            for name in names
            if self._is_path_inside_folder(name) and (self.path / name).is_file()
        }

    def _is_path_inside_folder(self, name: str) -> bool:
        """Return whether a name stays in the folder, and passes through no symbolic link. Muster writes no links."""
        root = self.path.resolve()
        return (root / name).is_relative_to(root) and Path(os.path.realpath(root / name)) == root / name

    def _write_digest_list(self, digests: Iterable[tuple[str, str]]) -> None:
        lines = (f"{digest}  {name}\n" for name, digest in sorted(digests))  # the format of sha256sum
        files.replace(self.path / self.listing, "".join(lines).encode(), mode=0o666, durable=False)


def _sha256_of_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
