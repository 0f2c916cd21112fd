"""Volcano's cooldown: a pod that has just started is not evicted for others, and so neither is its gang."""

from collections.abc import Iterable

from scheduler.common.apiserver import timestamps
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs
from scheduler.workloads.operators import batch_pod_groups


def ends_at(workload: observed_gangs.ObservedGang) -> float:
    """Return the time of the wall clock at which the last cooldown of a gang's pods ends; 0 where they have none."""
    return max(_ends(member.pod for member in workload.members), default=0.0)


def _ends(members: Iterable[pods.Pod]) -> Iterable[float]:
    """Yield an end for each pod that runs. As in Volcano, the label comes first, and a value that is no time is ignored."""
    for pod in members:
        text = pod.labels.get(names.VOLCANO_COOLDOWN, pod.annotations.get(names.VOLCANO_COOLDOWN))
        lasts_s = batch_pod_groups.duration_s(text) or 0.0
        if lasts_s > 0 and pod.phase == "Running" and pod.started and not pod.deleting:
            yield timestamps.seconds(pod.started) + lasts_s
