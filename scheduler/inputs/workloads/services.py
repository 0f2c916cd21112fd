"""Recognizes services: workloads whose replicas run until they are scaled down. A service spans all its revisions.

A pod's labels and owner say which replica of which service it is part of. `cluster.indexes.service_index` collects the
pods, and everything else reads `Service` from there.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from scheduler.core.model import annotations, names
from scheduler.core.model.gangs import ServiceName
from scheduler.inputs.objects import pods, service_specs
from scheduler.inputs.workloads import gang_specs, interfaces, operators, well_known

DEPLOYMENT, REPLICA_SET, STATEFUL_SET, WARM_POOL = "Deployment", "ReplicaSet", "StatefulSet", "SandboxWarmPool"

SERVICE_KINDS_BY_STORE = {"deployments": DEPLOYMENT, "statefulsets": STATEFUL_SET, "sandboxwarmpools": WARM_POOL}
"""The informer store's tables of `ServiceSpec`, with their kinds. Operators that set `is_service` add their own."""

REVISION_LABELS = {well_known.TEMPLATE_HASH: DEPLOYMENT, "rollouts-pod-template-hash": "Rollout"}
"""The labels whose value a Deployment or an Argo Rollout appends to its name, to name a ReplicaSet."""

RANDOM_LENGTH, PREFIX_LENGTH = 5, 57
"""A sandbox is named after its pool: at most `PREFIX_LENGTH` characters of that name, one more, and a random suffix."""


PER_NODE_OWNER_KINDS = ("DaemonSet", "Node")
"""The controllers whose pods belong to one node, and so are no replicas of each other."""

JOB_ANNOTATIONS = (names.EXPECTED_S, names.RESUMABLE)
"""The annotations with which pods that restart for ever show that their work ends."""


def build_service_name(namespace: str, kind: str, name: str) -> ServiceName:
    """Return the name of the service that an API object defines."""
    return ServiceName(namespace, kind, name[:PREFIX_LENGTH] if kind == WARM_POOL else name)


def is_serving_pod(pod: pods.Pod, objects: gang_specs.Objects = gang_specs.NOTHING) -> bool:
    """Return whether a pod runs until it is scaled down, as a replica or as a part of a larger gang."""
    if (stated := is_declared_as_service(pod)) is not None:
        return stated
    operator = operators.registry().workloads.get(pod.owner.kind)
    if operator is not None and operator.controller_runs_until_deleted(pod, objects):
        owner = objects.get(pod.owner.kind, pod.namespace, pod.owner.name)
        return not _has_job_annotations({**gang_specs.annotations(owner or {}), **pod.annotations})
    return service_membership_of_pod(pod) is not None


def is_owned_by_finite_job(pod: pods.Pod, objects: gang_specs.Objects) -> bool:
    """Return whether a pod's owner is a known job that ends, whatever the pod declares."""
    operator = operators.registry().workloads.get(pod.owner.kind)
    return pod.owner.kind in operators.registry().job_kinds and not (
        operator and operator.controller_runs_until_deleted(pod, objects)
    )


def service_membership_of_pod(pod: pods.Pod) -> interfaces.ServiceMembership | None:
    """Return the service and the replica that a pod is part of, or None if it belongs to no service."""
    if is_declared_as_service(pod) is False:
        return None
    for operator in operators.registry().serving:
        if own := operator.service_membership_of_pod(pod):
            return own
    kind, name, revision = pod.owner.kind, pod.owner.name, ""
    if kind == REPLICA_SET:
        label = next((key for key in REVISION_LABELS if name.endswith(f"-{pod.labels.get(key, '')}")), None)
        if label is not None:
            kind, revision = REVISION_LABELS[label], pod.labels.get(label, "")
            name = name.removesuffix(f"-{revision}")
    elif kind == well_known.SANDBOX and well_known.SANDBOX_POOL in pod.labels:
        kind, name = WARM_POOL, name[: -RANDOM_LENGTH - 1]
    # The pods of a what-if name their service itself as their owner.
    elif kind not in SERVICE_KINDS_BY_STORE.values() and not _is_kept_running_by_controller(pod):
        return None
    revision = revision or pod.labels.get("controller-revision-hash", "")
    return interfaces.ServiceMembership(build_service_name(pod.namespace, kind, name), pod.name, revision)


def is_declared_as_service(pod: pods.Pod) -> bool | None:
    """Return True if a pod's annotation declares it a service, False if it declares it a job, and None otherwise."""
    return annotations.WORKLOAD_TYPES.get(pod.annotations.get(names.WORKLOAD_TYPE, ""))


def _is_kept_running_by_controller(pod: pods.Pod) -> bool:
    """Return whether a pod's controller, for which Muster has no integration, keeps it running indefinitely."""
    if not pod.owner.kind or pod.owner.kind in PER_NODE_OWNER_KINDS or pod.owner.kind in operators.registry().job_kinds:
        return False
    return is_declared_as_service(pod) or (pod.restarts and not _has_job_annotations(pod.annotations))


def _has_job_annotations(pod_annotations: Mapping[str, str]) -> bool:
    """Return whether the annotations show that the work ends: it has an expected run time, or is resumable."""
    return any(pod_annotations.get(key, "false") != "false" for key in JOB_ANNOTATIONS)


def is_terminating_or_finished(pod: pods.Pod) -> bool:
    return pod.deleting or pod.finished


@dataclass(frozen=True, slots=True)
class Replica:
    """One replica of a service: its pods that use devices and are not terminating. It has at least one."""

    name: str
    revision: str
    members: tuple[pods.Pod, ...]

    @property
    def is_ready(self) -> bool:
        return all(pod.node and pod.ready for pod in self.members)

    def is_placed(self, planned_pod_uids: Container[str]) -> bool:
        """Return whether the replica has devices. `planned_pod_uids` has the UIDs of the pods in Muster's plans."""
        return any(pod.place or pod.uid in planned_pod_uids for pod in self.members)


@dataclass(frozen=True)
class Service:
    """A service with the replicas that it wants and has, whoever placed them.

    `spec` is None if Muster does not watch its kind, or its object is gone. `terminating` has the pods that are being
    deleted and still use devices.
    """

    name: ServiceName
    spec: service_specs.ServiceSpec | None
    replicas: Sequence[Replica]
    terminating: Sequence[pods.Pod]

    @cached_property
    def target_revision(self) -> str:
        """The revision that a rollout or a rollback is heading for: that of the newest replica, preferably an unbound one."""
        ranked = (
            (not each.members[0].node, each.members[0].created, not each.is_ready, each.revision)
            for each in self.replicas
        )
        return max(ranked, default=("",))[-1]

    def placed_replicas(self, planned_pod_uids: Container[str]) -> list[Replica]:
        return [each for each in self.replicas if each.is_placed(planned_pod_uids)]

    def waiting_replicas(self, planned_pod_uids: Container[str]) -> list[Replica]:
        return [each for each in self.replicas if not each.is_placed(planned_pod_uids)]

    def count_replicas_needing_devices(self, planned_pod_uids: Container[str]) -> int:
        """Return for how many more replicas the service needs devices now, including the surge of a rollout."""
        if self.spec is None:
            return 0
        placed = self.placed_replicas(planned_pod_uids)
        outdated = sum(each.revision != self.target_revision for each in placed)
        return max(0, self.spec.wanted + min(self.spec.surge, outdated) - len(placed))

    def is_rollout_blocked(self, planned_pod_uids: Container[str]) -> bool:
        """Return whether updated replicas are waiting while older ones run, and no starting one can change that."""
        placed = self.placed_replicas(planned_pod_uids)
        updated = [each for each in placed if each.revision == self.target_revision]
        exempt = self.spec.exempt if self.spec else 0
        if len(placed) - len(updated) <= exempt or not all(each.is_ready for each in updated):
            return False
        return any(each.revision == self.target_revision for each in self.waiting_replicas(planned_pod_uids))
