"""Explains a wait for gangs that the preemption policy of a Kueue ClusterQueue protects."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.controller.messages import eviction_advice, waits, wording
from scheduler.core.gang.diagnosis import preemptible_gangs
from scheduler.core.gang.preemption import kueue_policies
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import kueue


def _forbids(queue: str, gangs: Sequence[str], readable: bool, within: bool) -> str:
    victims = reasons.summarize_names(gangs, eviction_advice.NAMED)
    if not readable:
        return (
            f"Muster cannot read ClusterQueue {queue}, so it does not preempt {victims}; check that the queue exists, "
            "and that Muster may list and watch it"
        )
    remedy = "wait, or set its preemption.withinClusterQueue to LowerPriority" if within else "wait for them to end"
    return f"the policy of ClusterQueue {queue} does not let it preempt {victims}; {remedy}"


wording.define(QueuePolicyForbids=_forbids)


@waits.when(eviction_advice.LACKS_CAPACITY | {reasons.Reason.QUOTA})
def forbidden(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if only its ClusterQueue's policy keeps a gang from preempting enough to start."""
    machine, own = wait.machine, gang.admitted_by
    if (
        own is None
        or not (own.queue and machine.config.preempt and gang.preempts)
        or wait.refusal.is_capacity_free_soon
    ):
        return
    if wait.is_far_back:
        return
    names = preemptible_gangs.victims_if_nothing_were_protected(machine, replace(gang, admitted_by=None))
    able = (
        each.gang
        for each in machine.placed_gangs
        if each.gang.name in names and each.may_be_preempted and not each.is_terminating
    )
    staying = [other for other in able if not kueue_policies.allows_preemption(gang, other)]
    if staying and not preemptible_gangs.victims_if_nothing_were_protected(machine, gang):
        yield Cause.from_facts(
            "QueuePolicyForbids",
            queue=own.queue,
            gangs=tuple(sorted(other.name for other in staying)),
            readable=("", own.queue) in wait.cache.store[kueue.QUEUES],
            within=all(_is_lower_in(own.queue, other, gang.priority) for other in staying),
        )


def _is_lower_in(queue: str, other: gangs.Gang, priority: int) -> bool:
    return other.admitted_by is not None and other.admitted_by.queue == queue and other.priority < priority
