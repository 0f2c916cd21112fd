"""Cooldowns protect a recently started pod, and therefore its gang, from preemption."""

from scheduler.inputs.workloads import observed_gangs
from scheduler.inputs.workloads.groups import batch_pod_groups


def ends_at(workload: observed_gangs.ObservedGang) -> float:
    """Return the Unix time until which the gang's recently started pods are protected from preemption, or 0."""
    return batch_pod_groups.cooldown_ends(member.pod for member in workload.members)
