"""Cooldowns: a pod that has just started is not evicted for others, and so neither is its gang."""

from scheduler.workloads import observed_gangs
from scheduler.workloads.groups import batch_pod_groups


def ends_at(workload: observed_gangs.ObservedGang) -> float:
    """Return the time of the wall clock at which the last cooldown of a gang's pods ends; 0 where they have none."""
    return batch_pod_groups.cooldown_ends(member.pod for member in workload.members)
