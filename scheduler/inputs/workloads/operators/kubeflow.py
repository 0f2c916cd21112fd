"""Shared code for the jobs of Kubeflow's training and MPI operators: replica types, run policy and conditions."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import custom_workloads, gang_specs, interfaces, observed_gangs, watched_kinds
from scheduler.inputs.workloads.groups import group_labels

GROUP = "kubeflow.org"

# Pod labels. The MPI operator does not set the replica type.
JOB_NAME = "training.kubeflow.org/job-name"
REPLICA_TYPE = "training.kubeflow.org/replica-type"
REPLICA_INDEX = "training.kubeflow.org/replica-index"
JOB_ROLE = "training.kubeflow.org/job-role"

NOTEBOOK_LABELS = ("notebook-name", "notebooks.kubeflow.org/workspace-name")
"""The pod labels of Notebooks and Workspaces, which run as StatefulSets."""

WORKER = "worker"

FAILURE = watched_kinds.Failure(time_field="completionTime")


class Kubeflow(interfaces.Operator):
    """Registers the role labels and job kinds that all Kubeflow jobs have in common, and recognizes notebooks."""

    task_labels = (REPLICA_TYPE, JOB_ROLE)
    unwatched_jobs = {
        **dict.fromkeys(
            ("PyTorchJob", "TFJob", "JAXJob", "XGBoostJob", "PaddleJob"), interfaces.UnwatchedJob(keeps_pod_names=True)
        ),
        # Up to version 0.7, the MPI operator does not pass Kueue's annotations on to the launcher.
        "MPIJob": interfaces.UnwatchedJob(keeps_pod_names=True, late_pod_set="launcher"),
    }

    def is_interactive_session(self, pod: pods.Pod) -> bool:
        return pod.restarts and not pod.labels.keys().isdisjoint(NOTEBOOK_LABELS)


def run_policy(item: JsonObject) -> JsonObject:
    return (item.get("spec") or {}).get("runPolicy") or {}


def spec_types(kind: str, replica_specs: str, others: str) -> Mapping[str, str]:
    """Build the `WorkloadOperator.spec_types` schema of a Kubeflow job kind. `others` lists its extra spec fields."""
    return {
        f"{kind}Spec": f"{replica_specs}:KubeflowReplicas runPolicy {others}",
        "KubeflowReplicas": "Launcher:KubeflowReplica Master:KubeflowReplica Worker:KubeflowReplica",
        "KubeflowReplica": "replicas restartPolicy template:PodTemplate",
    }


class TrainingJob(custom_workloads.CustomWorkload):
    """The base operator for Kubeflow jobs. Each replica type is a role, and only the workers can be elastic."""

    replica_specs: str
    """The field of the spec that has the replica types."""

    restart_policy = "Never"
    """The default ``restartPolicy`` of a replica type."""

    surviving_policies: tuple[str, ...] = ("OnFailure", "Always", "ExitCode")
    """The restart policies with which the operator replaces a pod that has failed, as an evicted pod does."""

    grouping_keys = (JOB_NAME,)
    retry_advice = "recreate it with restartPolicy: OnFailure, and without runPolicy.backoffLimit: 0"
    failure_events = "FailedCreatePod or MPIJobFailed"

    def role_of(self, pod: pods.Pod) -> str:
        """Return the replica type of a pod, in lower case."""
        return pod.labels.get(REPLICA_TYPE, "")

    def index_of(self, pod: pods.Pod) -> int | None:
        """Return the index of a pod within its replica type."""
        return gang_specs.index(pod, REPLICA_INDEX)

    def least_workers(self, spec: JsonObject, where: str, workers: int, others: int) -> int:
        """Return the minimum number of workers, given that the job has `others` non-worker pods.

        ``minAvailable`` counts all pods. Users also set it to the number of workers, meaning that all of them are
        required.
        """
        policy = (spec.get("runPolicy") or {}).get("schedulingPolicy") or {}
        least = gang_specs.amount(policy.get("minAvailable"), 0, where, "spec.runPolicy.schedulingPolicy.minAvailable")
        return least - others if 0 < least < workers else workers

    def recreates_pods(self, item: JsonObject) -> bool:
        """Return whether no replica type has ``restartPolicy: Never``. The operator treats an evicted pod as failed."""
        return "Never" not in self._restart_policies(item).values()

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterator[Risk]:
        if any(policy not in self.surviving_policies for policy in self._restart_policies(item).values()):
            yield Risk.RESTART_POLICY
        if run_policy(item).get("backoffLimit") == 0:
            yield Risk.RUN_POLICY_RETRIES

    def has_deadline(self, item: JsonObject) -> bool:
        return bool(run_policy(item).get("activeDeadlineSeconds"))

    def is_evicted_whole(self, item: JsonObject) -> bool:
        return True

    def could_fail_from_eviction(
        self,
        identity: observed_gangs.Identity,
        evicted: Sequence[pods.Pod],
        objects: gang_specs.Objects,
        spare: int = 0,
    ) -> bool:
        """Return whether a bound pod may not fail. The operator keeps no count of the pods that it has recreated."""
        item = self.object_with_gang_settings(identity, objects)
        policies, limit = self._restart_policies(item), run_policy(item).get("backoffLimit")
        roles = {self.role_of(pod) for pod in evicted if pod.node} & policies.keys()
        return any(limit == 0 or policies[role] not in self.surviving_policies for role in roles)

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        [whole] = super().build_gang_specs(identity, members, objects)
        return (replace(whole, movable=self.recreates_pods(whole.item)),)

    def templates(self, item: JsonObject) -> Iterator[JsonObject]:
        return (replicas.get("template") or {} for replicas in self._replica_types(item).values())

    def _replica_types(self, item: JsonObject) -> dict[str, JsonObject]:
        """Return the replica specs by lower-cased type, leaders first. The operators match type names case-insensitively."""
        written = (item.get("spec") or {}).get(self.replica_specs) or {}
        ordered = sorted(written, key=lambda name: (not group_labels.LEADING.search(name.lower()), name.lower()))
        return {name.lower(): written[name] or {} for name in ordered}

    def _restart_policies(self, item: JsonObject) -> dict[str, str]:
        return {
            role: each.get("restartPolicy") or self.restart_policy for role, each in self._replica_types(item).items()
        }

    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> Iterator[gang_specs.RoleSpec]:
        by_role = defaultdict(list)
        for pod in members:
            by_role[self.role_of(pod)].append(gang_specs.IndexedPod(self.index_of(pod), pod))
        parts = [
            _part(role, f"{where}, replica type {role}", replicas, by_role[role])
            for role, replicas in self._replica_types(item).items()
        ]
        for part in parts:
            others = sum(each.full for each in parts) - part.full
            least = max(1, self.least_workers(item["spec"], where, part.full, others))
            yield replace(part, least=least) if part.role == WORKER and least < len(part.slots) else part

    def is_owner_suspended(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return bool(run_policy(self.object_with_gang_settings(identity, objects)).get("suspend"))

    def describe_owner_completion(
        self, identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects
    ) -> str:
        conditions = (item.get("status") or {}).get("conditions") or ()
        ended = any(each.get("type") in ("Succeeded", "Failed") and each.get("status") == "True" for each in conditions)
        return f"{identity.where} has ended" if ended else ""


def _part(
    role: str, where: str, replicas: JsonObject, indexed_pods: Sequence[gang_specs.IndexedPod]
) -> gang_specs.RoleSpec:
    """Build the role of a replica type, omitting the indexes of succeeded pods, which are never recreated."""
    count = gang_specs.amount(replicas.get("replicas"), 1, where, "replicas")
    done = {indexed.index for indexed in indexed_pods if gang_specs.has_succeeded(indexed.pod)}
    done -= {indexed.index for indexed in indexed_pods if not indexed.pod.is_finished_or_abandoned}
    slots = tuple(index for index in range(count) if index not in done)
    template = replicas.get("template") or {}
    return gang_specs.RoleSpec(
        role, where, slots, tuple(indexed_pods), full=count, numbers=slots, span=count, template=template
    )
