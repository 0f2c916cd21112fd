"""Processor time and memory of programs, each with all processes that it has started."""

import contextlib
from collections.abc import Iterator
from typing import Any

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


def memory_mib(part: process.Process) -> float:
    """Return the resident memory now."""
    return sum(memory.rss for memory in _memories(part)) / 2**20


def anonymous_mib(part: process.Process) -> float:
    """Return the resident memory without the pages of files, which the kernel may drop at any time."""
    return sum(memory.rss - memory.shared for memory in _memories(part)) / 2**20


def _memories(part: process.Process) -> Iterator[Any]:
    for member in _family(part):
        with contextlib.suppress(psutil.NoSuchProcess):
            yield member.memory_info()


def _family(part: process.Process) -> list[psutil.Process]:
    """Return the processes of a program; raises `process.Failed` if it has ended."""
    if not part.running:
        raise process.Failed(f"{part.name} ended with code {part.popen.returncode}:\n{part.tail()}")
    first = psutil.Process(part.pid)
    return [first, *first.children(recursive=True)]
