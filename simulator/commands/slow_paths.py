"""Chooses between the engine and compiled code for a command, and says what will take long before it begins."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import click

from simulator import compilation, pieces, workers
from simulator.commands import console
from simulator.planning import cases

COMPILING = "compiling the simulator, which takes about two minutes; the result is kept for all later runs"

STARVING = (
    "with preemption, a replay in which a job starves needs the engine, which is much slower;"
    " with --no-preempt, compiled code replays everything"
)

SPAWNING_S = 10.0
"""Less work than this is done before worker processes have paid for their imports."""


def compile_once(progress: pieces.Progress) -> None:
    """Compile here what every worker would otherwise compile by itself, unless it is cached."""
    if not compilation.is_cached():
        console.note([COMPILING])
        compilation.ensure(progress)


@dataclass(frozen=True, slots=True)
class Choice:
    """How the replays of a command are computed. The fields mean what those of `cases.Case` do."""

    compiles: bool
    uses_estimates: bool
    processes: workers.Processes

    def apply(self, case: cases.Case) -> cases.Case:
        """Return a case that is replayed in this way."""
        return replace(case, compiles=self.compiles, uses_estimates=self.uses_estimates)


def prepare(
    work: Sequence[tuple[cases.Case, float]],
    processes: workers.Processes,
    progress: pieces.Progress,
    *,
    exact: bool,
    searches: bool,
) -> Choice:
    """Choose how to compute some cases with their numbers of replays, which are for a search if `searches` says so.

    Estimates change the output, so their use depends only on the amount of work, never on the cache or the workers.
    Each reason why a long replay needs the engine is named once.
    """
    ready = [(cases.Ready(case), len(case.trace) * case.load * replays) for case, replays in work]
    uses_estimates = not exact and compilation.is_long(sum(jobs for each, jobs in ready if each.may_need_engine))
    named = {each.refusal: each.case.name for each, jobs in ready[::-1] if each.refusal and jobs >= cases.FAST_JOBS}
    console.note(
        f"{name}: compiled code can't replay this ({why}); the engine is much slower, especially with long queues"
        for why, name in reversed(named.items())
    )
    if uses_estimates and any(each.may_need_engine and not each.refusal for each, _ in ready):
        console.note([STARVING])
    compiles = compilation.pays(sum(jobs for each, jobs in ready if not each.refusal))
    compiles |= uses_estimates and any(each.can_estimate if searches else not each.refusal for each, _ in ready)
    if compiles and (uses_estimates or not isinstance(processes, str)):
        compile_once(progress)
    context = click.get_current_context(silent=True)
    is_default = context is not None and context.get_parameter_source("workers") is click.core.ParameterSource.DEFAULT
    is_brief = sum(jobs for _, jobs in ready) * compilation.ENGINE_S < SPAWNING_S
    return Choice(compiles, uses_estimates, 1 if is_default and is_brief else processes)
