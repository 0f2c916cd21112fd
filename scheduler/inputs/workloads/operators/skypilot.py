"""Treats the head and the workers of a SkyPilot cluster as a gang.

SkyPilot creates them concurrently as plain pods, ``<cluster>-head`` and ``<cluster>-worker1`` onwards, and runs nothing
until all have started. No pod states the size, so the gang is complete once no number is missing and no more pods come.
"""

import re
from collections.abc import Sequence

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, holds, interfaces, observed_gangs
from scheduler.inputs.workloads.groups import pod_group_specs

CLUSTER, FORMER_CLUSTER = "skypilot-cluster-name", "skypilot-cluster"

QUIET_S = 3.0
"""How long after the creation of its newest pod a cluster counts as complete."""

_WORKER = re.compile(r"-worker([0-9]{1,4})$", re.ASCII)


def hold_while_pods_arrive(
    view: holds.ClusterView, workload: observed_gangs.ObservedGang, now: float
) -> holds.Verdict | None:
    """Keep a cluster out of the queue while SkyPilot may still be creating its pods."""
    if workload.identity.kind != SkyPilotCluster.kind:
        return None
    left_s = view.seconds_until(pods.newest_created(member.pod for member in workload.members), QUIET_S)
    return holds.wait(workload, "SkyPilot to create all pods", now + left_s, release=True) if left_s > 0 else None


class SkyPilotCluster(interfaces.GangOperator):
    """The operator that forms a gang from the pods of a SkyPilot cluster, unless they name a pod group."""

    kind, prefix = "SkyPilotCluster", "skypilot"
    is_provisional = first_pod_leads = True
    gang_holds = (hold_while_pods_arrive,)

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        """Return a plain pod's cluster. SkyPilot's own controllers may run as Deployments, with the same labels."""
        return "" if pod.owner.kind else pod.labels.get(CLUSTER) or pod.labels.get(FORMER_CLUSTER, "")

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        living = [pod for pod in members if not pod.is_finished_or_abandoned]
        size = max((len(living), *(_number(pod) + 1 for pod in living)))
        indexed_pods = tuple(gang_specs.IndexedPod(_number(pod), pod) for pod in living)
        part = pod_group_specs.mixed_role(identity.where, indexed_pods, size)
        return (gang_specs.GangSpec(identity, pod_group_specs.eldest(members), identity.where, (part,)),)


def _number(pod: pods.Pod) -> int:
    worker = _WORKER.search(pod.name)
    return int(worker[1]) if worker else 0
