"""A million jobs with departures and gangs on 5,000 machines of 8 GPUs, in a process of its own so that its peak memory
is its own."""

import functools
import json
import resource
import subprocess
import sys
import time
from dataclasses import replace

import numpy as np

from benchmarks import figure
from scheduler.core.placement import scorings
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from simulator import compiled, outcomes, scenario
from simulator.fleet import fleets
from simulator.trace import jobs, pods, samples, synthetic

JOBS = 1_000_000
WARM_JOBS = 2_000
FLEET = "5000x8"
GIB = 1 << 30

ODD_SIZES = (9, 11, 13, 17, 20, 28, 36, 100)
"""GPUs that do not divide into equal pods."""


@functools.cache
def measured(odd: bool = False) -> dict[str, float]:
    """Run once in another process and return what it printed."""
    command = [sys.executable, "-m", "benchmarks.million", *["odd"] * odd]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise figure.Missing(done.stderr.strip().splitlines()[-1] if done.stderr.strip() else "the run failed")
    result: dict[str, float] = json.loads(done.stdout)
    return result


def seconds(odd: bool = False) -> tuple[float, str]:
    """Return the time from columns to outcome, compiled code warm."""
    got = measured(odd)
    words = f"{got['finished']:.0f} finished, {got['events']:.0f} events, utilisation {got['utilisation']:.1f} %"
    apart = f"drawing of the trace apart ({got['drawn_s']:.1f} s)"
    return got["seconds"], f"{words}; processor time {got['processor_s']:.1f} s; {apart}"


def peak_gib(odd: bool = False) -> tuple[float, str]:
    """Return the peak memory of the process: trace, replay and outcome."""
    return measured(odd)["peak_gib"], "of the whole process"


def draw(jobs: int) -> jobs.Trace:
    """Draw the workload."""
    return synthetic.generate(samples.benchmark(jobs), np.random.default_rng(42))


def with_odd_sizes(trace: jobs.Trace) -> jobs.Trace:
    """Give every hundredth job an odd size; it keeps its GPU-hours, so that the load stays the same."""
    shape, rows = trace.shape.copy(), np.arange(0, len(trace), 100)
    shape[rows] = len(trace.shapes) + np.arange(len(rows)) % len(ODD_SIZES)
    odd = replace(trace, shapes=(*trace.shapes, *map(pods.training, ODD_SIZES)), shape=shape)
    return replace(odd, duration_s=trace.duration_s * trace.gpus() / odd.gpus())


def replay(trace: jobs.Trace, fleet: topologies.Topology) -> outcomes.Outcome:
    """Compile the policy and replay the trace."""
    scored = scorings.compile_scoring(policies.load("muster"), fleet, scenario.target_of(trace))
    return compiled.CompiledReplay(trace, scored).run_to_end()


def main() -> None:
    """Measure, and print one JSON object."""
    fleet = topologies.compile_topology(fleets.preset(FLEET))
    replay(draw(WARM_JOBS), fleet)
    begin = time.perf_counter()
    trace = with_odd_sizes(draw(JOBS)) if sys.argv[1:] == ["odd"] else draw(JOBS)
    drawn_s = time.perf_counter() - begin
    begin, own = time.perf_counter(), time.process_time()
    replayed = replay(trace, fleet)
    taken, own = time.perf_counter() - begin, time.process_time() - own
    series = replayed.series
    used = 100 * float(np.mean(series.allocated_gpus)) / fleet.total_gpus
    result = {
        "seconds": taken,
        "processor_s": own,
        "drawn_s": drawn_s,
        "peak_gib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / GIB,
        "finished": int((replayed.jobs.state == outcomes.State.FINISHED).sum()),
        "events": replayed.events,
        "utilisation": used,
    }
    print(json.dumps(result))


if __name__ == "__main__":
    main()
