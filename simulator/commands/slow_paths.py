"""Chooses between the engine and compiled code for a command, and says what will take long before it begins."""

from collections.abc import Sequence

import click

from simulator import compilation, pieces, workers
from simulator.commands import console
from simulator.planning import cases

COMPILING = "compiling the simulator, which takes about two minutes; the result is kept for all later runs"

SPAWNING_S = 10.0
"""Less work than this is done before worker processes have paid for their imports."""


def compile_once(progress: pieces.Progress) -> None:
    """Compile here what every worker would otherwise compile by itself, unless it is cached."""
    if not compilation.is_cached():
        console.note([COMPILING])
        compilation.ensure(progress)


def prepare(
    work: Sequence[tuple[cases.Case, float]], processes: workers.Processes, progress: pieces.Progress
) -> tuple[bool, workers.Processes]:
    """Return whether to use compiled code for some cases with their numbers of replays, and on which processes.

    Each reason why a long replay needs the engine is named once. No duration is promised: it follows the length of
    the queue, which only the replay shows.
    """
    replayed: dict[str, float] = {}
    for case, replays in work:
        refusal, count = cases.Ready(case).refusal, len(case.trace) * case.load
        if refusal and refusal not in replayed and count * replays >= cases.FAST_JOBS:
            why = f"compiled code can't replay this ({refusal})"
            console.note([f"{case.name}: {why}; the engine is much slower, especially with long queues"])
        replayed[refusal] = replayed.get(refusal, 0.0) + count * replays
    compiles = compilation.pays(replayed.get("", 0.0))
    if compiles and not isinstance(processes, str):
        compile_once(progress)
    context = click.get_current_context(silent=True)
    is_default = context is not None and context.get_parameter_source("workers") is click.core.ParameterSource.DEFAULT
    return compiles, 1 if is_default and sum(replayed.values()) * compilation.ENGINE_S < SPAWNING_S else processes
