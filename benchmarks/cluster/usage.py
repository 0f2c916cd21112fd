"""Processor time and memory of programs, each with all processes that it has started."""

import contextlib

import psutil

from tests.testbed.machine import process


def cpu_s(part: process.Process) -> float:
    """Return the processor seconds so far, with those of children that have ended."""
    total = 0.0
    for member in _family(part):
        with contextlib.suppress(psutil.NoSuchProcess):
            used = member.cpu_times()
            total += used.user + used.system + used.children_user + used.children_system
    return total


def memory_mib(part: process.Process, *, anonymous: bool = False) -> float:
    """Return the resident memory now. `anonymous` leaves out the pages of files, which the kernel may drop at any time."""
    total = 0
    for member in _family(part):
        with contextlib.suppress(psutil.NoSuchProcess):
            memory = member.memory_info()
            total += memory.rss - (memory.shared if anonymous else 0)
    return total / 2**20


def _family(part: process.Process) -> list[psutil.Process]:
    """Return the processes of a program; raises `process.Failed` if it has ended."""
    if not part.running:
        raise process.Failed(f"{part.name} ended with code {part.popen.returncode}:\n{part.tail()}")
    first = psutil.Process(part.pid)
    return [first, *first.children(recursive=True)]
