"""Cooldowns protect a recently started pod, and therefore its gang, from preemption."""

from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import batch_pod_groups


def ends_at(workload: observed_gangs.ObservedGang) -> float:
    """Return the Unix time at which the last preemption cooldown of the gang's pods ends, or 0 if they have none."""
    return batch_pod_groups.cooldown_ends(member.pod for member in workload.members)
