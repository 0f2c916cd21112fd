"""A process of its own that looks into the future for the leader, so that the control loop never waits for it.

It gets a copy of the machine and returns when the gangs that wait are expected to start. The fleet is sent only when it has
changed, and without the machines that the process has already: at 5,000 nodes these are most of a copy.
"""

import asyncio
import contextlib
import copyreg
import functools
import io
import os
import pickle
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, BinaryIO

from scheduler.common import heap
from scheduler.forecast import past_gangs, start_times
from scheduler.gang import decision_machine
from scheduler.model import nodes
from scheduler.snapshot import topologies

NICENESS = 10
"""The control loop goes first."""

LONGEST_S = 30.0
"""No further future is begun after this time."""

START = "from scheduler.service.replica import forecast_workers; forecast_workers.main()"
"""Imported, not run as a script: messages name functions of this module."""

HEAD = 8
"""Bytes that say how long a message is."""

Expectations = Mapping[str, start_times.Expected]


@dataclass(slots=True, eq=False)
class Worker:
    """The process, as the leader sees it; it is started by the first question."""

    _process: asyncio.subprocess.Process | None = None
    _sent: topologies.Topology | None = None

    async def ask(self, machine: decision_machine.Machine, past: past_gangs.PastGangs) -> Expectations:
        """Return when the gangs that wait are expected to start.

        Parameters
        ----------
        machine : Machine
            A copy.

        Raises
        ------
        EOFError, OSError
            The process has ended; the next question starts another.
        """
        if self._process is None:
            command = (sys.executable, "-P", "-c", START)
            pipe = asyncio.subprocess.PIPE
            self._process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
        fleet = machine.scoring.topology
        assert self._process.stdin is not None and self._process.stdout is not None
        try:
            for message in (fleet if fleet is not self._sent else None, (machine, past)):
                content = await asyncio.to_thread(_written, message, self._sent)
                self._process.stdin.write(len(content).to_bytes(HEAD) + content)
                await self._process.stdin.drain()
            self._sent = fleet
            size = int.from_bytes(await self._process.stdout.readexactly(HEAD))
            answer: Expectations = pickle.loads(await self._process.stdout.readexactly(size))
        except BaseException:
            await self.close()
            raise
        return answer

    async def close(self) -> None:
        """End the process. It is forgotten only once it has ended: the next call goes on where this one is cancelled."""
        self._sent = None
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()
            self._process = None


@dataclass(slots=True)
class Fleet:
    """The fleet that this process was sent last."""

    topology: topologies.Topology | None = None


SENT = Fleet()


def sent() -> topologies.Topology | None:
    """Return the fleet that stands for all fleets in a message."""
    return SENT.topology


def sent_machine(row: int) -> nodes.NodeTopology:
    """Return a machine of the fleet that this process was sent last."""
    assert SENT.topology is not None
    return SENT.topology.nodes[row]


def _written(message: Any, before: topologies.Topology | None = None) -> bytes:
    """Write a message. In a fleet the machines of the one `before` are only named; in all others the whole fleet is."""
    written = io.BytesIO()
    pickler = pickle.Pickler(written, pickle.HIGHEST_PROTOCOL)
    if not isinstance(message, topologies.Topology):
        pickler.dispatch_table = copyreg.dispatch_table | {topologies.Topology: _named}
    elif before is not None:
        pickler.dispatch_table = copyreg.dispatch_table | {nodes.NodeTopology: functools.partial(_machine, before)}
    pickler.dump(message)
    return written.getvalue()


def _named(_: topologies.Topology) -> tuple[Callable[[], topologies.Topology | None], tuple[()]]:
    return sent, ()


def _machine(before: topologies.Topology, machine: nodes.NodeTopology) -> Any:
    row = before.row.get(machine.name)
    if row is not None and before.nodes[row] is machine:
        return sent_machine, (row,)
    return machine.__reduce_ex__(pickle.HIGHEST_PROTOCOL)


def _read(stream: BinaryIO) -> Any:
    """Return the next message; the process ends with the one that sends them."""
    head = stream.read(HEAD)
    if len(head) < HEAD:
        raise SystemExit
    return pickle.loads(stream.read(int.from_bytes(head)))


def main() -> None:
    """Answer questions until the other end closes."""
    os.nice(NICENESS)
    questions, answers = sys.stdin.buffer, sys.stdout.buffer
    while True:
        SENT.topology = _read(questions) or SENT.topology
        content = _written(looked(*_read(questions)))
        answers.write(len(content).to_bytes(HEAD) + content)
        answers.flush()
        heap.settle()  # nobody waits for this process now, and its futures are all garbage
        heap.trim()


def looked(machine: decision_machine.Machine, past: past_gangs.PastGangs) -> Expectations:
    """Look into as many futures as there is time for, and at least one."""
    end = time.monotonic() + LONGEST_S
    looks: list[Mapping[str, float]] = []
    while len(looks) < start_times.FUTURES and (not looks or time.monotonic() < end):
        looks.append(start_times.look_ahead(machine, past, len(looks)))
    return start_times.summary(looks, machine.now)
