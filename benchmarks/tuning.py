"""`muster-sim tune` on 5,000 real jobs, as a user runs it, on a fleet that they load to 85 %."""

import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks import figure, inputs
from benchmarks.queues import waits
from simulator.trace.formats import muster_columns

JOBS = 5_000


def seconds(given: Path | None, queue: str) -> tuple[float, str]:
    """Return the time of the whole command with today's queue, compiled code on disk; the jobs declare nothing."""
    trace = waits.recorded(inputs.traces(given) / "elasticflow/cluster04.csv").head(JOBS)
    asked = float((trace.duration_s * trace.gpus()).sum()) / float(trace.submit_s[-1] - trace.submit_s[0])
    with tempfile.TemporaryDirectory() as folder:
        path = muster_columns.write(trace.scale_load(waits.LOAD * waits.GPUS / asked), Path(folder) / "jobs.csv")
        for mode in ("skip", "quick", "easy"):
            _run("replay", path, "--head", 1, "--queue", mode, "--backend", "compiled")
        begin, before = time.perf_counter(), _processor_s()
        answer = _run("tune", path, "--queue", queue).partition("\n")[0]
    return time.perf_counter() - begin, f"processor time {_processor_s() - before:.0f} s; {answer}"


def _run(*arguments: object) -> str:
    command = [sys.executable, "-m", "simulator.cli", *map(str, arguments), "--fleet", "80x8"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise figure.Missing(done.stderr.strip())
    return done.stdout


def _processor_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


if __name__ == "__main__":
    print(*seconds(None, sys.argv[1] if sys.argv[1:] else "quick"))
