"""Keeps the worker processes running."""

import asyncio
import contextlib
import os
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

import structlog
from prometheus_client import multiprocess

from muster_gateway.config import Config

START = """
import sys, orjson, uvloop
from muster_gateway.workers import workers
uvloop.run(workers.main(orjson.loads(sys.argv[1]), int(sys.argv[2])))
"""
PAUSE_S = 1.0
LONG_S = 30.0
"""A worker that ran for this long did start; one that ends sooner may never."""

TRIES = 5
STOP_S = 10.0
HUNG_S = 10.0
"""A worker that has not reported for this long is not ready."""

log = structlog.get_logger()


class WorkerError(OSError):
    """Raised if a worker process keeps exiting."""


@dataclass(slots=True, eq=False)
class Supervisor:
    """Starts workers again when they end.

    Attributes
    ----------
    metrics : Path
        Folder in which the workers keep their counters.
    """

    config: Config
    metrics: Path
    _ready: dict[int, Path] = field(default_factory=dict)

    def __post_init__(self) -> None:
        run_folder = Path(self.config.run_folder)
        self._ready = {number: run_folder / f"ready-{number}" for number in range(self.config.workers)}

    @property
    def is_ready(self) -> bool:
        """Return whether all workers can decide."""
        try:
            return all(time.time() - path.stat().st_mtime < HUNG_S for path in self._ready.values())
        except FileNotFoundError:
            return False

    async def run(self) -> None:
        """Keep all workers until cancelled.

        Raises
        ------
        WorkerError
            One ends again and again at once.
        """
        async with asyncio.TaskGroup() as group:
            for number in range(self.config.workers):
                group.create_task(self._keep(number), name=f"worker {number}")

    async def _keep(self, number: int) -> None:
        failures = 0
        while True:
            began = asyncio.get_running_loop().time()
            code = await self._run(number)
            lasted = asyncio.get_running_loop().time() - began
            failures = 0 if lasted > LONG_S else failures + 1
            log.warning("a worker has ended; it is started again", worker=number, code=code, after_s=round(lasted, 1))
            if failures >= TRIES:
                raise WorkerError(f"worker {number} ended {failures} times right after its start; its log says why")
            await asyncio.sleep(PAUSE_S)

    async def _run(self, number: int) -> int:
        """Run one worker to its end, and return its exit code."""
        self._ready[number].unlink(missing_ok=True)
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-c",
            START,
            self.config.model_dump_json(),
            str(number),
            stdin=asyncio.subprocess.PIPE,  # closes when we end, whatever ends us
            env={**os.environ, "PROMETHEUS_MULTIPROC_DIR": str(self.metrics)},
        )
        try:
            return await process.wait()
        except asyncio.CancelledError:
            with contextlib.suppress(ProcessLookupError):
                process.terminate()
            try:
                async with asyncio.timeout(STOP_S):
                    await process.wait()
            except TimeoutError:
                process.kill()
            raise
        finally:
            multiprocess.mark_process_dead(process.pid, str(self.metrics))  # type: ignore[no-untyped-call]
