"""Names the jobs that never start in a case, and what each of them needs."""

import math
from collections.abc import Iterator, Sequence

import numpy as np

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import gangs
from scheduler.core.placement import engine, scorings
from simulator import workers
from simulator.planning import cases, goals
from simulator.report import units
from simulator.trace import jobs

SHOWN = 3
"""Kinds of jobs that get a sentence, the largest first."""


def of_cases(
    made: Sequence[cases.Case], counts: Sequence[float], goal: goals.Goal | None, stopped: workers.Stopped
) -> Iterator[str]:
    """Yield sentences for the first case, and for each other one that has another count of such jobs."""
    for case, count in zip(made, counts, strict=True):
        if count and (case is made[0] or count != counts[0]):
            yield from _of_case(cases.Ready(case, cases.OFTEN), goal, stopped)


def _of_case(ready: cases.Ready, goal: goals.Goal | None, stopped: workers.Stopped) -> Iterator[str]:
    if (result := ready.run(0, stopped)) is None:
        return
    trace, never = result.trace, np.isinf(result.wait_s)
    largest_first = np.flatnonzero(never)[np.argsort(-trace.gpus()[never], kind="stable")]
    for shape_index in list(dict.fromkeys(trace.shape[largest_first].tolist()))[:SHOWN]:
        rows = np.flatnonzero(never & (trace.shape == shape_index))
        never[rows] = False
        noun, subject = ("jobs", "Each") if len(rows) > 1 else ("job", "It")
        missed = ", so the goal is missed" if goal and goal.measure.rows(trace)[rows].any() else ""
        yield (
            f"{ready.case.name}: {noun} {units.listing(trace.names[rows].tolist(), 3)} can never start{missed}."
            f" {subject} needs {_needs(trace.gang(int(rows[0])), ready.scored)}."
        )
    if never.any():
        others = units.counted(int(never.sum()), "other job")
        yield f"{ready.case.name}: {others} can never start either; see muster-sim replay --keep-impossible."


def _needs(gang: gangs.Gang, scored: scorings.Scoring) -> str:
    refused = engine.find_permanent_rejection(gang, scored)
    gpus = f"{jobs.gpus_of(gang):g} GPU{'s' * (jobs.gpus_of(gang) != 1)}"
    if models := sorted({model for role in gang.roles for model in role.request.gpu_models}):
        gpus += f" of the model {' or '.join(models)}"
    if refused is None:
        return f"{gpus}, which the fleet has; check the quota and the limits of tenant {gang.tenant}"
    size = max(1, int(scored.topology.gpus.max()), *(role.request.gpus for role in gang.roles))
    nodes = sum(role.count / (1000 * size // max(1, role.request.total_gpu_milli)) for role in gang.roles)
    where = f"{units.counted(math.ceil(round(nodes, 2)) or 1, 'node')} with {units.counted(size, 'GPU')}"
    return f"{gpus}, on {where} ({refusal_messages.summary(refused)})"
