"""Starts the first executors of Spark together: its PodGroup has ``minMember: 1``, and counts them only in ``minResources``."""

import time
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.model import quantities, requests
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import batch_pod_groups, group_objects
from scheduler.workloads.operators.spark import applications

MIB = Fraction(1, 2**20)
"""Of one byte. A float would overflow on the amounts that the API server takes."""

NUMBER = "spark-exec-id"
"""A driver counts its executors from 1, and uses no number again."""


def together(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return executors that have not started as a gang that needs as many of them as those amounts are for.

    The driver makes them in batches, a second apart. Where it makes fewer, these suffice: people write the amounts too.
    """
    asked, members = workload.gang, [member.pod for member in workload.members]
    if asked is None or gang.plan is not None or not (workload.complete and applications.are_executors(workload)):
        return workload
    group = batch_pod_groups.of(members[0], core.view.objects)
    if group is None or any(pod.place for pod in members) or all(pod.labels.get(NUMBER, "1") != "1" for pod in members):
        return workload
    count = next(_counts(group, core.view.companions(workload), members[0], asked.roles[0].request), 0)
    newest = pods.newest_created(members)
    left_s = timestamps.seconds(newest) + patience.BEHIND_S - time.time() if newest and asked.size < count else 0.0
    if left_s > 0:
        core.registry.look_at(gang, now + min(left_s, patience.BEHIND_S))
        return replace(workload, waiting_for=f"{count - asked.size} of {count} executors")
    least = min(count, asked.size)
    return replace(workload, gang=replace(asked, min_member=least)) if least > asked.minimum else workload


def _counts(
    group: group_objects.PodGroup, drivers: list[pods.Pod], executor: pods.Pod, request: requests.PodRequest
) -> Iterator[int]:
    """Yield for how many executors each amount suffices beside the driver, the most exact first.

    The operator's sum of memory lacks the overhead that Spark adds.
    """
    known = (
        (applications.MIN_GPUS, 1, 0, request.gpus),
        ("cpu", 1000, sum(pod.cpu_milli for pod in drivers), executor.cpu_milli),
        ("memory", MIB, sum(pod.memory_mib for pod in drivers), executor.memory_mib),
    )
    for name, units, of_drivers, each in known:
        if each and (whole := int(amount(group, name) * units)):
            yield (whole - of_drivers) // each


def amount(group: group_objects.PodGroup, name: str) -> Fraction:
    """Return an amount in ``minResources``; 0 where it is missing or no quantity."""
    try:
        return quantities.parse((group.spec.get("minResources") or {}).get(name, 0))
    except quantities.QuantityError:
        return Fraction(0)
