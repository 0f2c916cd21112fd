"""The pods of a Spark application: a driver, and the executors that it creates once it runs."""

from scheduler.objects import pods
from scheduler.workloads import observed_gangs, operators

ROLE = "spark-role"
APPLICATION = "spark-app-selector"
"""Label that a driver shares with its executors."""

MIN_GPUS = "nvidia.com/gpu"
"""Operators count the GPUs in ``minResources`` under this name, also those that pods claim."""


def is_driver(pod: pods.Pod) -> bool:
    """Return whether a pod is a driver."""
    return pod.labels.get(ROLE) == "driver"


def are_executors(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether the pods with devices of a group are all executors."""
    roles = {member.pod.labels.get(ROLE) for member in workload.members}
    return operators.of(workload.identity).of_batch_scheduler and roles == {"executor"}
