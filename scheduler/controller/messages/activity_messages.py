"""Messages about idle and hung gangs, and about workloads that were evicted as idle."""

import math
from collections.abc import Iterator

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.reports import Report
from scheduler.controller.messages import waits, wording
from scheduler.core.gang.parts import run_limits
from scheduler.core.model import activities, gangs, time_limits
from scheduler.core.model.causes import Cause

wording.define(
    EvictedAsIdle=lambda preemptor: (
        "its workload was evicted as idle, so it may not reserve nodes or preempt others until "
        f"{wording.gang(preemptor)} ends, for at most {time_limits.format_duration(activities.MAX_PREEMPTION_PAUSE_S)}"
    )
)


def idle(ctx: Context, report: Report) -> str:
    limit_s = ctx.machine.placed_gangs[report.gang.key].idle_limit_s
    if limit_s == math.inf:
        return "all its GPUs are idle; stop the workload if it no longer needs them"
    limit = time_limits.format_duration(limit_s)
    return f"all its GPUs are idle; if they stay idle for {limit} after this warning, a waiting workload can preempt it"


def hung(_ctx: Context, _report: Report) -> str:
    return (
        "its GPUs show full utilisation at low power, which is typical of a collective operation that hangs; check "
        "the logs of all its pods"
    )


@waits.when()
def paused(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if the gang may not preempt, because its workload was evicted as idle."""
    if preemptor := run_limits.find_preemptor_of_idle_workload(gang, wait.machine.disruptions.paused):
        yield Cause.from_facts("EvictedAsIdle", preemptor=preemptor)
