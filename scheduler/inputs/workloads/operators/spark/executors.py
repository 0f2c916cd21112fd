"""Starts a Spark application's first executors together. Its PodGroup counts them only in ``minResources``."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.model import requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds, observed_gangs
from scheduler.inputs.workloads.groups import batch_pod_groups, group_objects
from scheduler.inputs.workloads.operators.spark import applications

NUMBER = "spark-exec-id"
"""The label with an executor's number. A driver numbers executors from 1 and never reuses a number."""


def hold_for_executors(
    cluster: holds.ClusterView, workload: observed_gangs.ObservedGang, now: float
) -> holds.Verdict | None:
    """Delay a Spark application's first executors until as many exist as ``minResources`` implies, then require them all.

    The driver creates executors in batches, one second apart. If it stops early, the existing ones are enough, because
    ``minResources`` may be hand-written.
    """
    asked, members = workload.gang, [member.pod for member in workload.members]
    if asked is None or not applications.are_executors(workload):
        return None
    group = batch_pod_groups.of(members[0], cluster.objects)
    if group is None or all(pod.labels.get(NUMBER, "1") != "1" for pod in members):
        return None
    drivers = [
        pod for pod in cluster.members(workload.identity.key) if not (pod.has_devices or pod.is_finished_or_abandoned)
    ]
    count, newest = next(_counts(group, drivers, members[0], asked.roles[0].request), 0), pods.newest_created(members)
    left_s = cluster.seconds_until(newest, applications.PAUSE_S) if newest and asked.size < count else 0.0
    if left_s > 0:
        return holds.wait(
            workload, f"{count - asked.size} of {count} executors", now + min(left_s, applications.PAUSE_S)
        )
    least = min(count, asked.size)
    return (
        holds.Verdict(replace(workload, gang=replace(asked, min_member=least)))
        if least > asked.min_pods_to_start
        else None
    )


def _counts(
    group: group_objects.PodGroup, drivers: list[pods.Pod], executor: pods.Pod, request: requests.PodRequest
) -> Iterator[int]:
    """Yield estimates of the executor count from ``minResources`` minus the driver's share: by GPUs, CPU, then memory.

    Memory is the least exact, because the operator's total omits the overhead that Spark adds.
    """
    known = (
        (applications.MIN_GPUS, 1, 0, request.gpus),
        ("cpu", 1000, sum(pod.cpu_milli for pod in drivers), executor.cpu_milli),
        ("memory", applications.MIB, sum(pod.memory_mib for pod in drivers), executor.memory_mib),
    )
    for name, units, of_drivers, each in known:
        if each and (whole := int(applications.amount(group, name) * units)):
            yield (whole - of_drivers) // each
