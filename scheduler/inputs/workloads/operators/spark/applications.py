"""The pods of a Spark application: a driver, and the executors that it creates once it runs."""

from fractions import Fraction

from scheduler.core.model import quantities
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.inputs.workloads.groups import group_objects

ROLE = "spark-role"
APPLICATION = "spark-app-selector"
"""Label that a driver shares with its executors."""

MIN_GPUS = "nvidia.com/gpu"
"""The key under which Spark operators count GPUs in ``minResources``, including GPUs from claims."""


MIB = Fraction(1, 2**20)
"""One byte in MiB, as a fraction. A float would overflow on quantities that the API server accepts."""

PAUSE_S = 5.0
"""How long to wait for a driver to create another executor, and the interval for rechecking a held driver."""


def is_driver(pod: pods.Pod) -> bool:
    return pod.labels.get(ROLE) == "driver"


def are_executors(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether a gang is another scheduler's pod group whose device pods are all Spark executors."""
    roles = {member.pod.labels.get(ROLE) for member in workload.members}
    return operators.of(workload.identity).of_batch_scheduler and roles == {"executor"}


def amount(group: group_objects.PodGroup, name: str) -> Fraction:
    """Return a resource's quantity in a PodGroup's ``minResources``, or 0 if it is missing or invalid."""
    try:
        return quantities.parse((group.spec.get("minResources") or {}).get(name, 0))
    except quantities.QuantityError:
        return Fraction(0)
