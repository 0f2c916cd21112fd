"""Chooses between the engine and compiled code for ``muster-sim replay``.

Compiled code makes the same decisions, but has no decision log, no wait reasons and no account of reserved GPUs or of
GPU models. Up to `AUTO_JOBS` it is therefore chosen only for an output that has none of those.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from scheduler.common import lazy_imports
from simulator import compilation, pieces, scenario
from simulator.commands import console

with lazy_imports.deferred():
    from simulator import compiled
    from simulator.commands import slow_paths

AUTO_JOBS = 100_000
"""Above this, a replay gives up the details that only the engine has, because it would take many minutes."""


@dataclass(frozen=True, slots=True)
class Output:
    """What the command will write: a folder of results, JSON, or else tables. `progress` takes a title and a noun."""

    has_folder: bool
    is_json: bool
    progress: Callable[[str, str], contextlib.AbstractContextManager[pieces.Progress]]


def run_compiled(
    made: scenario.Scenario, backend: str, output: Output, stopped: Callable[[], bool]
) -> scenario.Run | None:
    """Replay in compiled code if the backend allows that; None if the engine has to replay the scenario."""
    if backend == "numpy":
        return None
    if backend == "auto" and len(made.trace) <= AUTO_JOBS:
        return _with_same_output(made, output, stopped)
    if not (why := _refusal(made)):
        with output.progress("compiling", "loops") as step:
            slow_paths.compile_once(step)
        try:
            with output.progress(made.policy.metadata.name, "jobs") as step:
                return scenario.run_compiled(made, step, stopped)
        except compiled.NeedsEngineError as error:
            why = str(error)
    if backend == "compiled":
        console.refuse(f"--backend compiled: {why}; use --backend numpy")
    console.note([f"compiled code can't replay this ({why}); without it a million jobs take some minutes"])
    return None


def _refusal(made: scenario.Scenario) -> str:
    return "--validate needs the engine" if made.validate else scenario.compiled_refusal(made)


def _with_same_output(made: scenario.Scenario, output: Output, stopped: Callable[[], bool]) -> scenario.Run | None:
    """Replay in compiled code if that is cached, saves time and leaves nothing out. The cheap tests come first."""
    if output.has_folder or len(made.trace) * compilation.WITHOUT_QUEUE_S <= compilation.LOADING_S:
        return None
    models = [gpu.model.name for node in made.fleet.nodes() for gpu in node.gpus]
    if (output.is_json and len(set(models)) > 1) or _peak_gpus(made) > len(models):
        return None
    if _refusal(made) or not compilation.is_cached():
        return None
    with contextlib.suppress(compiled.NeedsEngineError):
        run = scenario.run_compiled(made, stopped=stopped)
        # The engine explains waits and rejections by the names of the jobs.
        return None if run.outcome.has_waits or run.outcome.refusals else run
    return None


def _peak_gpus(made: scenario.Scenario) -> float:
    """Return the most GPUs that the jobs would use at once, with their recorded run times, if none of them waited."""
    trace, gpus = made.trace, made.trace.gpus()
    order = np.argsort(np.concatenate([trace.submit_s + trace.duration_s, trace.submit_s]), kind="stable")
    return round(float(np.cumsum(np.concatenate([-gpus, gpus])[order]).max()), 3)
