"""The registry of operators (workload integrations). Each is a module here that implements a class from `interfaces`.

The classes are listed by name to avoid an import cycle: they use shared code that queries the registry.
"""

import pkgutil
from collections.abc import Sequence
from functools import cache

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import interfaces, observed_gangs

OPERATORS = (
    # A pod belongs to the first of these whose `owner_name_of_pod` returns a name for it.
    "scheduler.inputs.workloads.operators.annotated_gangs:Annotated",
    "scheduler.inputs.workloads.operators.jobsets:JobSet",
    "scheduler.inputs.workloads.operators.leader_worker_sets:LeaderWorkerSet",  # before the pod group that Kueue puts on its pods
    "scheduler.inputs.workloads.operators.jobs:Job",  # before the PodGroup that Kubernetes 1.37 creates for each Job
    "scheduler.inputs.workloads.operators.pod_groups:PodGroup",
    "scheduler.inputs.workloads.operators.composite_pod_groups:CompositePodGroup",
    "scheduler.inputs.workloads.operators.coscheduling:Coscheduling",
    "scheduler.inputs.workloads.operators.kueue_groups:KueuePodGroup",
    "scheduler.inputs.workloads.operators.kueue_groups:PrebuiltWorkload",
    "scheduler.inputs.workloads.operators.labelled_groups:BatchGroup",
    "scheduler.inputs.workloads.operators.mpi_jobs:MPIJob",  # after the groups: with gang scheduling, these operators create one
    "scheduler.inputs.workloads.operators.pytorch_jobs:PyTorchJob",
    "scheduler.inputs.workloads.operators.pytorch_jobs:TFJob",
    "scheduler.inputs.workloads.operators.pytorch_jobs:JAXJob",
    "scheduler.inputs.workloads.operators.pytorch_jobs:XGBoostJob",
    "scheduler.inputs.workloads.operators.pytorch_jobs:PaddleJob",
    "scheduler.inputs.workloads.operators.ray_clusters:RayCluster",
    "scheduler.inputs.workloads.operators.skypilot:SkyPilotCluster",
    "scheduler.inputs.workloads.operators.grove:PodGang",
    "scheduler.inputs.workloads.operators.standalone_pods:StandalonePod",
    # These define no gangs. Holds run in this order, and if a pod has keys of several schedulers, the first one wins.
    "scheduler.inputs.workloads.operators.spark:Spark",
    "scheduler.inputs.workloads.operators.yunikorn:YuniKorn",
    "scheduler.inputs.workloads.operators.volcano:Volcano",
    "scheduler.inputs.workloads.operators.kai:Kai",
    "scheduler.inputs.workloads.operators.koordinator:Koordinator",
    "scheduler.inputs.workloads.operators.armada:Armada",
    "scheduler.inputs.workloads.operators.kubeflow:Kubeflow",
    "scheduler.inputs.workloads.operators.ray:Ray",
    "scheduler.inputs.workloads.operators.ray_jobs:RayJob",
    "scheduler.inputs.workloads.operators.train_jobs:TrainJob",
)


class Registry:
    """All workload and scheduler integrations ("operators") in order of precedence, with lookup tables derived from them."""

    def __init__(self, every: Sequence[interfaces.Operator]) -> None:
        self.all = every
        self.gangs = {each.kind: each for each in every if isinstance(each, interfaces.GangOperator)}
        self.workloads = {each.kind: each for each in every if isinstance(each, interfaces.WorkloadOperator)}
        self.owners: dict[str, interfaces.Operator] = {each.owner_kind: each for each in every if each.owner_kind}
        self.owners |= self.workloads
        self.serving = [each for each in self.workloads.values() if each.is_service]
        self.schedulers = [each for each in every if isinstance(each, interfaces.BatchScheduler)]
        self.with_cleanups = [
            each for each in every if type(each).is_cleanup_pod is not interfaces.Operator.is_cleanup_pod
        ]
        self.stores = {watch.store: watch for each in every for watch in each.watches}
        self.kinds = {watch.kind: watch for watch in self.stores.values() if watch.kind}
        self.unwatched_jobs = {kind: job for each in every for kind, job in each.unwatched_jobs.items()}
        # A TrainJob is watched for its deadline only. The JobSet below it defines the gang.
        above_gangs = self.owners.keys() - self.workloads.keys() - self.unwatched_jobs.keys()
        self.kinds_of_gangs = {kind: watch for kind, watch in self.kinds.items() if kind not in above_gangs}
        self.job_kinds = {*self.unwatched_jobs, *(kind for kind, each in self.workloads.items() if not each.is_service)}
        self.task_labels = [key for each in every for key in each.task_labels]
        self.grouping_keys = frozenset(key for each in every for key in each.grouping_keys)
        self.scheduler_keys = frozenset(key for each in self.schedulers for key in each.grouping_keys)
        self.name_keys = [key for each in self.schedulers for key in each.name_keys]
        self.minimum_keys = [key for each in self.schedulers for key in each.minimum_keys]
        self.cooldown_keys = [each.cooldown_key for each in self.schedulers if each.cooldown_key]
        grouping = [(each, each.pod_group) for each in self.schedulers if each.pod_group]
        self.groups_by_key = {key: group for each, group in grouping for key in each.group_keys}
        self.groups_by_label = {each.group_label: group for each, group in grouping if each.group_label}


@cache
def registry() -> Registry:
    """Return the registry of workload and scheduler integrations, importing them on first use."""
    return Registry([pkgutil.resolve_name(name)() for name in OPERATORS])


def of(identity: observed_gangs.Identity) -> interfaces.GangOperator:
    return registry().gangs[identity.kind]


def owning(pod: pods.Pod) -> list[interfaces.WorkloadOperator]:
    """Return the integrations that handle a pod's owner objects, outermost first, regardless of which gang the pod is in."""
    return [each for each in registry().workloads.values() if each.owner_name_of_pod(pod)]
