"""What each operator creates for a gang `g` of two pods. A new operator is one row of `OPERATORS`."""

import asyncio
import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.support import custom_resources, invariants, live, mock_clusters

SIZE = 2
TEMPLATE = {"spec": {"containers": [{"name": "main", "image": "test"}]}}
JOB = {"parallelism": SIZE, "completions": SIZE, "completionMode": "Indexed", "template": TEMPLATE}
INDEX = {"batch.kubernetes.io/job-completion-index": "{index}"}
GANG = {"schedulingPolicy": {"gang": {"minCount": SIZE}}}


@dataclass(frozen=True)
class Resource:
    """An object that exists before the pods."""

    api_version: str
    kind: str
    spec: Mapping[str, Any] = field(default_factory=dict)
    name: str = "g"

    @property
    def storage(self) -> str:
        return f"{self.kind.lower()}s.{self.api_version.rpartition('/')[0]}".rstrip(".")


@dataclass(frozen=True)
class Operator:
    """The objects of a workload, and what its pods carry; ``{index}`` in a label is the index of the pod.

    The pods' controller is the first resource if that `owns_pods`, else one that Muster does not know.
    `companion` has the labels of a further pod without devices.
    """

    resources: Sequence[Resource] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    spec: Mapping[str, Any] = field(default_factory=dict)
    owns_pods: bool = False
    companion: Mapping[str, str] = field(default_factory=dict)


def kubeflow(kind: str, field: str, version: str = "v1", role_label: str = "replica-type") -> Operator:
    spec = {field: {"Worker": {"replicas": SIZE, "template": TEMPLATE}}}
    labels = {"job-name": "g", role_label: "worker", "replica-index": "{index}"}
    labels = {f"training.kubeflow.org/{key}": value for key, value in labels.items()}
    return Operator([Resource(f"kubeflow.org/{version}", kind, spec)], labels, owns_pods=True)


def ray(labels: Mapping[str, str], scales: bool = False, **counts: int) -> Operator:
    """Return a RayCluster whose workers are the pods."""
    workers = [{"groupName": "gpus", "template": TEMPLATE, "minReplicas": counts["replicas"], **counts}]
    spec = {"headGroupSpec": {"template": TEMPLATE}, "workerGroupSpecs": workers, "enableInTreeAutoscaling": scales}
    cluster = Resource("ray.io/v1", "RayCluster", spec)
    return Operator(
        [cluster], {"ray.io/group": "gpus", **labels}, owns_pods=True, companion={"ray.io/group": "headgroup"}
    )


OPERATORS = {
    "job": Operator([Resource("batch/v1", "Job", JOB)], INDEX, owns_pods=True),
    "jobset": Operator(
        [
            Resource("batch/v1", "Job", JOB, "g-workers-0"),
            Resource(
                "jobset.x-k8s.io/v1alpha2",
                "JobSet",
                {"replicatedJobs": [{"name": "workers", "replicas": 1, "template": {"spec": JOB}}]},
            ),
        ],
        INDEX
        | {
            "jobset.sigs.k8s.io/jobset-name": "g",
            "jobset.sigs.k8s.io/replicatedjob-name": "workers",
            "jobset.sigs.k8s.io/job-index": "0",
            "jobset.sigs.k8s.io/restart-attempt": "0",
        },
        owns_pods=True,
    ),
    "leaderworkerset": Operator(
        [Resource("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", {"leaderWorkerTemplate": {"size": SIZE}})],
        {
            "leaderworkerset.sigs.k8s.io/name": "g",
            "leaderworkerset.sigs.k8s.io/group-index": "0",
            "leaderworkerset.sigs.k8s.io/worker-index": "{index}",
        },
        {"leaderworkerset.sigs.k8s.io/size": str(SIZE)},
        owns_pods=True,
    ),
    "mpijob": kubeflow("MPIJob", "mpiReplicaSpecs", "v2beta1", "job-role"),
    "pytorchjob": kubeflow("PyTorchJob", "pytorchReplicaSpecs"),
    "raycluster": ray({}, replicas=SIZE),
    "raycluster-hosts": ray(
        {"ray.io/worker-group-replica-index": "0", "ray.io/replica-host-index": "{index}"},
        True,
        replicas=1,
        numOfHosts=SIZE,
    ),
    "grove": Operator(
        [Resource("scheduler.grove.io/v1alpha1", "PodGang", {"podgroups": [{"name": "g-gpus", "minReplicas": SIZE}]})],
        {"grove.io/podgang": "g", "grove.io/podclique": "g-gpus"},
    ),
    "kubernetes": Operator(
        [Resource(custom_resources.NATIVE, "PodGroup", GANG)], spec={"schedulingGroup": {"podGroupName": "g"}}
    ),
    "kubernetes-composite": Operator(
        [
            Resource(
                custom_resources.NATIVE, "CompositePodGroup", {"schedulingPolicy": {"gang": {"minGroupCount": 1}}}
            ),
            Resource(custom_resources.NATIVE, "PodGroup", GANG | {"parentCompositePodGroupName": "g"}, "g0"),
        ],
        spec={"schedulingGroup": {"podGroupName": "g0"}},
    ),
    "coscheduling": Operator(
        [Resource(custom_resources.SIGS, "PodGroup", {"minMember": SIZE})], {"scheduling.x-k8s.io/pod-group": "g"}
    ),
    "volcano": Operator(
        [Resource("scheduling.volcano.sh/v1beta1", "PodGroup", {"minMember": SIZE})],
        annotations={"scheduling.k8s.io/group-name": "g"},
    ),
    "kai": Operator(
        [Resource("scheduling.run.ai/v2alpha2", "PodGroup", {"minMember": SIZE})], annotations={"pod-group-name": "g"}
    ),
    "koordinator": Operator(
        [Resource("scheduling.sigs.k8s.io/v1alpha1", "PodGroup", {"minMember": SIZE})],
        {"pod-group.scheduling.sigs.k8s.io": "g"},
    ),
    "kueue": Operator(
        labels={"kueue.x-k8s.io/pod-group-name": "g"}, annotations={"kueue.x-k8s.io/pod-group-total-count": str(SIZE)}
    ),
    "annotated": Operator(annotations={"muster.dev/gang-name": "g", "muster.dev/gang-size": str(SIZE)}),
}


class Workload:
    """Plays an operator in a cluster. Each pod fills a node."""

    def __init__(self, cluster: mock_clusters.MockCluster, operator: Operator) -> None:
        self.cluster, self.operator = cluster, operator
        self._numbers = itertools.count()
        self._owner: dict[str, Any] = {}

    async def install(self) -> None:
        """Install the operator's kinds, and create its objects."""
        served = {kind.storage for kind in self.cluster.server.objects.served.values()}
        if missing := [each for each in self.operator.resources if each.storage not in served]:
            for each in missing:
                await custom_resources.install(self.cluster.home, each.api_version, each.kind)
            await asyncio.sleep(1)
        references = [self._create(each) for each in self.operator.resources]
        self._owner = references[0] if self.operator.owns_pods else self._create(Resource("v1", "ConfigMap"))
        if self.operator.companion:
            labels, owners = {"gang": "", **self.operator.companion}, [self._owner | {"controller": True}]
            metadata = {"name": "companion", "labels": labels, "ownerReferences": owners}
            self.cluster.create("pods", {"metadata": metadata, "spec": {**TEMPLATE["spec"], "nodeName": self._node()}})

    def _node(self) -> str:
        return self.cluster.of("nodes")[0]["metadata"]["name"]

    def _create(self, resource: Resource) -> dict[str, Any]:
        item = {"metadata": {"name": resource.name}} | ({"spec": dict(resource.spec)} if resource.spec else {})
        uid = self.cluster.create(resource.storage, item)["metadata"]["uid"]
        return {"apiVersion": resource.api_version, "kind": resource.kind, "name": resource.name, "uid": uid}

    async def create_pods(self, *indices: int) -> list[str]:
        """Create pods, give the scheduler time to act, and return their names."""
        created = []
        for index in indices:
            pod = live.pod(f"g-{next(self._numbers)}-{index}")
            pod["metadata"] |= {
                "labels": {"gang": "g"} | {key: text.format(index=index) for key, text in self.operator.labels.items()},
                "annotations": dict(self.operator.annotations),
                "ownerReferences": [self._owner | {"controller": True}],
            }
            pod["spec"] |= self.operator.spec
            created.append(self.cluster.create("pods", pod)["metadata"]["name"])
        await asyncio.sleep(5)
        return created

    def delete(self) -> None:
        """Delete the pods and the object that the user created; its dependents outlive it for a while."""
        for pod in self.cluster.pods("g"):
            self.cluster.delete("pods", pod["metadata"]["name"])
        for each in self.operator.resources:
            if each.name == "g":
                self.cluster.delete(each.storage, each.name)

    def nodes(self) -> list[str]:
        """Return the nodes of the pods that run, sorted."""
        alive = filter(invariants.alive, self.cluster.pods("g"))
        return sorted(pod["spec"]["nodeName"] for pod in alive if pod["spec"].get("nodeName"))
