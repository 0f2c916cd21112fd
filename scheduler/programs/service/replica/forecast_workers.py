"""A subprocess that forecasts start times for the leader, so that forecasts never block the control loop.

It receives a copy of the decision machine and returns the expected start times of the waiting gangs. The topology is
sent only when it has changed, and without the nodes that the subprocess already has. At 5,000 nodes, these are most of
a copy.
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
from scheduler.core.forecast import guessed_starts, past_gangs, start_times
from scheduler.core.gang import decision_machine
from scheduler.core.model import nodes
from scheduler.core.snapshot import topologies

NICENESS = 10
"""The subprocess's nice value, which gives the control loop priority."""

LONGEST_S = 12.0
"""The processor time for a forecast. No further simulation starts after it, once there are `MIN_FUTURES`.

By the wall clock, a busy machine would make fewer and rougher simulations, and estimates would jump with its load.
"""

TIMEOUT_S = 60.0
"""The time after which a forecast is cut short, however little of the processor it has had."""

MIN_FUTURES = 4

EXACT_S = 1.0
"""The processor time after which a simulation is extrapolated, so that a long queue gets enough for an interval."""

START = "from scheduler.programs.service.replica import forecast_workers; forecast_workers.main()"
"""The subprocess's command. It imports this module instead of running it, because pickles refer to its functions."""

HEAD = 8
"""The size in bytes of a message's length prefix."""

type Expectations = Mapping[str, start_times.StartForecast]


@dataclass(slots=True, eq=False)
class Worker:
    """The leader's handle on the forecast subprocess, which starts with the first request."""

    _process: asyncio.subprocess.Process | None = None
    _sent: topologies.Topology | None = None

    async def ask(self, machine: decision_machine.MachineView, past: past_gangs.GangHistory) -> Expectations:
        """Have the subprocess forecast the start times of the waiting gangs. `machine` must be a copy.

        Raises
        ------
        EOFError, OSError
            The subprocess has exited. The next call starts a new one.
        """
        if self._process is None:
            command = (sys.executable, "-P", "-c", START)
            pipe = asyncio.subprocess.PIPE
            self._process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
        fleet = machine.scoring.topology
        assert self._process.stdin is not None and self._process.stdout is not None
        try:
            for message in (fleet if fleet is not self._sent else None, (machine, past)):
                content = await _serialized(message, self._sent)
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
        """Kill the subprocess and wait for it. If this call is cancelled, the next call resumes the wait."""
        self._sent = None
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()
            self._process = None


@dataclass(slots=True)
class Fleet:
    """Holds the cluster topology that the forecast subprocess received last, so that it need not be sent again."""

    topology: topologies.Topology | None = None


SENT = Fleet()


def sent() -> topologies.Topology | None:
    """Return the last received topology. Unpickling calls this for every topology reference in a message."""
    return SENT.topology


def sent_machine(row: int) -> nodes.NodeTopology:
    """Return a node of the last received topology. Unpickling calls this for unchanged nodes."""
    assert SENT.topology is not None
    return SENT.topology.nodes[row]


async def _serialized(message: Any, before: topologies.Topology | None) -> bytes:
    """Pickle a message in a thread, or on the control loop if that has disturbed the thread.

    Copies of the machine share the topology and the scoring tables, whose caches the loop fills on first use.
    """
    try:
        return await asyncio.to_thread(_written, message, before)
    except RuntimeError:  # A dictionary changed its size.
        return _written(message, before)


def _written(message: Any, before: topologies.Topology | None = None) -> bytes:
    """Pickle a message, replacing data that the receiver already has with references.

    In a topology, that is the nodes unchanged since `before`. In any other message, it is the whole topology.
    """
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
    """Read the next length-prefixed pickle, and exit the process at the end of the stream."""
    head = stream.read(HEAD)
    if len(head) < HEAD:
        raise SystemExit
    return pickle.loads(stream.read(int.from_bytes(head)))


def main() -> None:
    """Serve forecast requests on stdin and stdout until the parent closes the pipe."""
    os.nice(NICENESS)
    questions, answers = sys.stdin.buffer, sys.stdout.buffer
    while True:
        SENT.topology = _read(questions) or SENT.topology
        content = _written(looked(*_read(questions)))
        answers.write(len(content).to_bytes(HEAD) + content)
        answers.flush()
        heap.settle()  # the process is idle now, and its simulations are garbage
        heap.trim()


def looked(machine: decision_machine.MachineView, past: past_gangs.GangHistory) -> Expectations:
    """Estimate start times from up to `start_times.SIMULATIONS_PER_FORECAST` simulations: as many as fit in `LONGEST_S`.

    Gangs whose start depends on a guessed run time get no estimate.
    """
    timeout_at = time.monotonic() + TIMEOUT_S

    def after(seconds: float) -> Callable[[], bool]:
        end = time.process_time() + seconds
        return lambda: time.process_time() >= end or time.monotonic() >= timeout_at

    is_over = after(LONGEST_S)
    unfounded = guessed_starts.gangs_with_unreliable_forecast(machine, past, lambda: after(EXACT_S))
    looks: list[Mapping[str, float]] = []
    while len(looks) < start_times.SIMULATIONS_PER_FORECAST and (len(looks) < MIN_FUTURES or not is_over()):
        looks.append(start_times.simulate_start_times_once(machine, past, len(looks), is_out_of_time=after(EXACT_S)))
    return {
        name: start
        for name, start in start_times.combine_simulations_into_forecasts(looks, machine.now).items()
        if name not in unfounded
    }
