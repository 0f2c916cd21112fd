"""What a release wrote, beside what the code of today reads in it."""

import base64
import enum
import json
import math
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

RELEASES = tuple(
    Path(__file__).parent / name
    for name in ("0.1.0", "f5088670", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0")
)
"""The folders of the releases, oldest first. The first two call themselves 0.1.0, so the second goes by its commit."""

LATEST = RELEASES[-1]
"""The only release whose commands, routes, metrics and chart values are promised."""


def load(name: str, release: Path) -> Any:
    """Read a JSON file of a release."""
    return json.loads((release / name).read_text())


def unpack(files: dict[str, str], folder: Path) -> Path:
    """Write binary files that are kept as text."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(base64.b64decode(text))
    return folder


def having(name: str) -> Any:
    """Run a test for the releases that have a file: the first one had no gateway, chart or planner."""
    folders = [folder for folder in RELEASES if (folder / name).exists()]
    assert folders, f"no release has {name}"
    return pytest.mark.parametrize("release", folders, ids=lambda folder: folder.name)


MIGRATED = {"device_constraints": "device_rules"}
"""Fields whose content is in another field now, in another form. Each has a test of its own."""


def differences(value: Any, was: Any, tolerance: float = 0.0, path: str = "") -> Iterator[str]:
    """Yield where a value lacks something that was written, or has something else there; it may have more fields."""
    if isinstance(was, dict):
        for name, part in was.items():
            missing = name not in value if isinstance(value, Mapping) else not hasattr(value, name)
            if name in MIGRATED and missing:
                yield from [f"{path}.{name} is not migrated"] * (bool(part) != bool(getattr(value, MIGRATED[name])))
            elif missing:
                yield f"{path}.{name} is gone"
            else:
                now = value[name] if isinstance(value, Mapping) else getattr(value, name)
                yield from differences(now, part, tolerance, f"{path}.{name}")
    elif isinstance(was, list):
        if len(value) != len(was):
            yield f"{path} has {len(value)} entries, it had {len(was)}"
        for i, (now, part) in enumerate(zip(value, was, strict=False)):
            yield from differences(now, part, tolerance, f"{path}[{i}]")
    elif not (isinstance(was, float) and isinstance(value, float) and math.isclose(value, was, rel_tol=tolerance)):
        now = value.value if isinstance(value, enum.Enum) else value
        if (str(now) if isinstance(now, frozenset) else now) != was:  # The writers turn a set into text.
            yield f"{path} is {now!r}, it was {was!r}"


def in_order_of_arrival(jobs, name_of=lambda job: job.gang.name):
    """Sort recorded jobs by the number in their names, as an export does. Up to 0.7.0, it listed them as they ended."""
    return sorted(jobs, key=lambda job: int(name_of(job).rpartition("#")[2]))
