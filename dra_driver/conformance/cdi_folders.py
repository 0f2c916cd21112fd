"""The CDI devices that container runtimes find on the node."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml


@dataclass(frozen=True, slots=True)
class CdiFolders:
    """The folders in which container runtimes search for CDI files."""

    paths: Sequence[Path]

    def files(self) -> Iterator[tuple[Path, set[str]]]:
        """Yield each readable file with the qualified names of its devices."""
        for folder in self.paths:
            for path in sorted(folder.glob("*")) if folder.is_dir() else ():
                if path.suffix in (".json", ".yaml") and (names := set(_devices(path))):
                    yield path, names

    def names(self) -> set[str]:
        """Return all devices."""
        return {name for _, names in self.files() for name in names}


def _devices(path: Path) -> Iterator[str]:
    try:
        text = path.read_text()
        content: Any = json.loads(text) if path.suffix == ".json" else yaml.safe_load(text)
        kind, devices = content["kind"], content["devices"]
        yield from (f"{kind}={device['name']}" for device in devices)
    except OSError, ValueError, KeyError, TypeError, yaml.YAMLError:
        return  # runtimes pass over what they can't read
