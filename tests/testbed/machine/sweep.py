"""Removes what a killed testbed could not: a small process that waits for the end of its parent.

Processes and mounts end by themselves (see `process` and `node`); cgroups and the folder are left to this one. It is in
a process group of its own, so that Ctrl-C and the kill of the parent's group do not reach it.
"""

import json
import os
import shutil
import signal
import sys
import time
from pathlib import Path

from tests.testbed.machine import cgroups


def watch(folder: Path, groups: list[str], remove_folder: bool) -> None:
    """Start the sweeper for this process; it goes when we go, and does nothing where we cleaned up ourselves."""
    given = json.dumps({"pid": os.getpid(), "folder": str(folder), "cgroups": groups, "remove": remove_folder})
    argv = [sys.executable, "-m", "tests.testbed.machine.sweep", given]
    quiet = [(os.POSIX_SPAWN_OPEN, number, os.devnull, os.O_RDWR, 0) for number in (0, 1, 2)]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
    os.posix_spawn(sys.executable, argv, environment, file_actions=quiet, setpgroup=0)


def main() -> None:
    given = json.loads(sys.argv[1])
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    wait_for_the_end(given["pid"])
    for name in given["cgroups"]:
        cgroups.remove(name)
    if given["remove"]:
        shutil.rmtree(given["folder"], ignore_errors=True)


def wait_for_the_end(pid: int) -> None:
    """Wait until the parent is gone; not every build of Python has `os.pidfd_open`."""
    while os.getppid() == pid:
        time.sleep(0.1)


if __name__ == "__main__":
    main()
