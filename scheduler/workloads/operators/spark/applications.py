"""The pods of a Spark application: a driver, and the executors that it creates once it runs."""

from fractions import Fraction

from scheduler.model import quantities
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, operators
from scheduler.workloads.groups import group_objects

ROLE = "spark-role"
APPLICATION = "spark-app-selector"
"""Label that a driver shares with its executors."""

MIN_GPUS = "nvidia.com/gpu"
"""Operators count the GPUs in ``minResources`` under this name, also those that pods claim."""


MIB = Fraction(1, 2**20)
"""Of one byte. A float would overflow on the amounts that the API server takes."""

PAUSE_S = 5.0
"""A driver that has created no executor for so long creates no more; a held driver is evaluated again as often."""


def is_driver(pod: pods.Pod) -> bool:
    """Return whether a pod is a driver."""
    return pod.labels.get(ROLE) == "driver"


def are_executors(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether the pods with devices of a group are all executors."""
    roles = {member.pod.labels.get(ROLE) for member in workload.members}
    return operators.of(workload.identity).of_batch_scheduler and roles == {"executor"}


def amount(group: group_objects.PodGroup, name: str) -> Fraction:
    """Return an amount in ``minResources``; 0 where it is missing or no quantity."""
    try:
        return quantities.parse((group.spec.get("minResources") or {}).get(name, 0))
    except quantities.QuantityError:
        return Fraction(0)
