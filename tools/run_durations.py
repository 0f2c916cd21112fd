"""Keeps how long each run of the tests took, by stage and by file, in a folder that outlives the checkout."""

import json
import os
import subprocess
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from xml.etree import ElementTree

SHOWN = 10


@dataclass
class FileTime:
    """The tests of one file. `cpu_s` leaves out the fixtures that tests share, such as clusters."""

    tests: int = 0
    wall_s: float = 0.0
    cpu_s: float = 0.0


@dataclass(frozen=True)
class StageTime:
    """One stage. `start_s` counts from the start of the run, and `cpu_s` includes the programs that it waited for."""

    passed: bool
    start_s: float
    wall_s: float
    cpu_s: float
    files: dict[str, FileTime]


def by_file(report: Path) -> dict[str, FileTime]:
    """Add up a JUnit report. A stage that runs no tests or was killed has none."""
    try:
        cases = ElementTree.parse(report).iter("testcase")
    except OSError, ElementTree.ParseError:
        return {}
    files: dict[str, FileTime] = defaultdict(FileTime)
    for case in cases:
        values = {each.get("name"): each.get("value", "") for each in case.iter("property")}
        if "cpu_s" in values:
            file = files[values["function"].partition("::")[0]]
            file.tests += 1
            file.wall_s = round(file.wall_s + float(case.get("time", 0)), 3)
            file.cpu_s = round(file.cpu_s + float(values["cpu_s"]), 3)
    return dict(files)


def slowest(stages: Mapping[str, StageTime]) -> list[str]:
    """Return a line for each of the files that took longest. On a machine that is discarded, only the output remains."""
    rows = sorted((-file.wall_s, name, path) for name, stage in stages.items() for path, file in stage.files.items())
    return [f"{-wall_s:6.0f} s  {name:<13}{path}" for wall_s, name, path in rows[:SHOWN]]


def keep(stages: Mapping[str, StageTime], arguments: Sequence[str]) -> Path:
    """Write the durations of a run to a new file, and return its path."""
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "muster/durations"
    folder.mkdir(parents=True, exist_ok=True)
    run = {
        "commit": subprocess.getoutput("git describe --always --dirty 2> /dev/null"),
        "arguments": arguments,
        "cores": os.cpu_count(),
        "stages": {name: asdict(stage) for name, stage in stages.items()},
    }
    path = folder / f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{os.getpid()}.json"
    path.write_text(json.dumps(run, indent=1) + "\n")
    return path
