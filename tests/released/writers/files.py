"""What the writers share: a fixed time, and the forms in which files are committed."""

import base64
import enum
import json
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

NOW = 1_800_000_000.0


def put_json(path: Path, value: dict[str, Any]) -> None:
    """Write JSON with one line for each entry of the first two levels."""
    path.parent.mkdir(parents=True, exist_ok=True)
    rows = ",\n".join(f"{json.dumps(name)}: {_lines(value[name])}" for name in sorted(value))
    path.write_text(f"{{\n{rows}\n}}\n")


def _lines(value: Any) -> str:
    if isinstance(value, dict) and value:
        return "{\n " + ",\n ".join(f"{json.dumps(k)}: {_flat(value[k])}" for k in sorted(value)) + "\n}"
    if isinstance(value, list) and value:
        return "[\n " + ",\n ".join(map(_flat, value)) + "\n]"
    return _flat(value)


def _flat(value: Any) -> str:
    return json.dumps(value, sort_keys=True, default=lambda odd: odd.value if isinstance(odd, enum.Enum) else str(odd))


def packed(paths: Iterable[Path]) -> dict[str, str]:
    """Return binary files as text, by their names."""
    return {path.name: base64.b64encode(path.read_bytes()).decode() for path in paths}


def unpack_fleets(folder: Path) -> None:
    """Decompress the fleets of decision logs, because the repository has no binary files."""
    for path in folder.glob("*.zlib"):
        path.with_suffix("").write_bytes(zlib.decompress(path.read_bytes()))
        path.unlink()
