"""Writes what release 0.3.0 offers; see README.md."""

import json
from pathlib import Path

import writers

from tests.released import stored

previous = writers.previous("write")
earlier = previous.earlier


def write_reasons(out: Path) -> None:
    """Write the reason codes. The manual no longer lists the gateway's, and the release tests that it has those of 0.2.0."""
    previous.write_reasons(out)
    codes = json.loads((out / "reasons.json").read_text())
    codes["muster_gateway"] = stored.load("reasons.json", stored.RELEASES[-1])["muster_gateway"]
    earlier.put_json(out / "reasons.json", codes)


if __name__ == "__main__":
    parts = (previous.write_python, earlier.write_commands, previous.write_names, write_reasons)
    parts += (previous.write_routes, earlier.write_chart)
    writers.main({part.__name__.removeprefix("write_"): (part, "") for part in parts})
