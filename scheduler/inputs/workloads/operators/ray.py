"""Infers worker groups and multi-host replicas from the labels of KubeRay pods in a PodGroup or an annotated gang."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import interfaces
from scheduler.inputs.workloads.groups import group_labels, task_minimums

API_GROUP = "ray.io"

# Pod labels. The last two are only set in multi-host replicas.
OWNER = "ray.io/originated-from-crd"
NODE_TYPE = "ray.io/node-type"
GROUP = "ray.io/group"
REPLICA, HOST = "ray.io/worker-group-replica-name", "ray.io/replica-host-index"

SUBMITTER = "submittergroup"
"""The YuniKorn task group that KubeRay uses for a RayJob's submitter pod. Kueue's pod set has a different name."""


class Ray(interfaces.Operator):
    """Adds KubeRay-specific rules to gangs that other operators define, based on pod labels."""

    task_labels = (NODE_TYPE,)

    def is_cleanup_pod(self, pod: pods.Pod) -> bool:
        """Return whether this is the Redis cleanup pod, which KubeRay copies from the head after all other pods are gone."""
        return pod.labels.get(NODE_TYPE) == "redis-cleanup"

    def is_preempted_separately(self, pod: pods.Pod) -> bool:
        return pod.labels.get(NODE_TYPE) == "worker"

    def is_pod_irreplaceable(self, pod: pods.Pod) -> bool:
        return (pod.labels.get(OWNER), pod.labels.get(NODE_TYPE)) == ("RayJob", "head")

    def extend_start_requirements(self, members: Sequence[pods.Pod], needs: task_minimums.Needs) -> task_minimums.Needs:
        least = needs.least
        if needs.tasks is None:
            tasks = worker_groups(members, least)
            return replace(needs, least=max(least, tasks.least), tasks=tasks) if tasks else needs
        named, tasks = needs.tasks.least, _in_replicas(members, least, needs.tasks)
        # Pods of other gangs may count for the tasks.
        return replace(needs, least=max(least, min(least, named) + tasks.least - named), tasks=tasks)


def worker_groups(members: Sequence[pods.Pod], least: int) -> task_minimums.Tasks | None:
    """Infer per-group minimums for a RayCluster whose pod group declares only the total minimum `least`, or return None.

    The head and each initial worker group need one replica, if `least` covers that. Pods do not carry ``minReplicas``,
    but a group with pods from the start probably needs some. A multi-host replica is always all-or-nothing, even if it
    is optional.
    """
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    if not (all(GROUP in pod.labels for pod in living) and _is_unannotated(living)):
        return None
    # A group that an autoscaler has added since the start is not needed.
    started = any(pod.ungated for pod in living)
    needed = {_ray_group(pod) for pod in living if not started or pod.ungated or pod.node}
    # A preemptible group is not needed either if the head and the protected workers reach the minimum.
    baseline = [pod for pod in living if pod.labels.get(NODE_TYPE) == "head" or group_labels.is_protected(pod)]
    if len(baseline) >= least and any(pod.labels.get(NODE_TYPE) == "worker" for pod in baseline):
        needed &= set(map(_ray_group, baseline))
    hosts = _ray_hosts(living)
    covered = sum(hosts.get(name, 1) for name in needed) <= least
    if hosts:
        replicas = task_minimums.of_policies(
            _RayCluster(least, hosts, needed if covered else set()), members, (), sheds=True
        )
        return replace(replicas, noun="replica", nouns=dict.fromkeys(replicas.nouns, "worker group"))
    workers = {_ray_group(pod) for pod in living if pod.labels.get(NODE_TYPE) == "worker"}
    return (
        task_minimums.Tasks("worker group", dict.fromkeys(needed, 1), _ray_group)
        if covered and len(workers) > 1
        else None
    )


def _is_unannotated(living: Sequence[pods.Pod]) -> bool:
    """Return whether none of the pods has an annotation that sets its role, rank, topology or minimum."""
    return all(task_minimums.may_part(pod) and names.MIN_MEMBER not in pod.annotations for pod in living)


def _in_replicas(members: Sequence[pods.Pod], least: int, tasks: task_minimums.Tasks) -> task_minimums.Tasks:
    """Refine a group's declared tasks so that each multi-host Ray replica becomes an all-or-nothing subgroup."""
    living = [pod for pod in members if not pod.is_finished_or_abandoned]
    if not (tasks.plain and (hosts := _ray_hosts(living)) and _is_unannotated(living)):
        return tasks
    replicas = task_minimums.of_policies(_RayCluster(least, hosts, set(), tasks), members, (), sheds=True)
    return replace(replicas, noun="replica", nouns=dict.fromkeys(replicas.nouns, tasks.noun))


@dataclass(frozen=True, slots=True)
class _RayCluster:
    """Presents a RayCluster as a pod group in which each multi-host replica is an all-or-nothing subgroup.

    The tasks are `named` if the pod group declares any, and otherwise the single-host worker groups in `needed`.
    """

    minimum: int
    hosts: Mapping[str, int]
    needed: set[str]
    named: task_minimums.Tasks | None = None

    def least(self) -> int:
        return self.minimum

    def tasks(self) -> dict[str, int]:
        return dict(self.named.minimums) if self.named else dict.fromkeys(self.needed - self.hosts.keys(), 1)

    def policies(self) -> list[task_minimums.Policy]:
        return list(map(self._policy, self.hosts))

    def task_of(self, pod: pods.Pod) -> str:
        return self.named.of(pod) if self.named else _ray_group(pod)

    def subgroup_of(self, pod: pods.Pod) -> tuple[str, task_minimums.Policy | None]:
        group, replica = _ray_group(pod), pod.labels.get(REPLICA)
        return (replica, self._policy(group)) if replica and group in self.hosts else (self.task_of(pod), None)

    def _policy(self, group: str) -> task_minimums.Policy:
        return task_minimums.Policy(group, self.hosts[group], int(group in self.needed))


def _ray_hosts(living: Iterable[pods.Pod]) -> dict[str, int]:
    """Estimate ``numOfHosts`` of each multi-host worker group from the distinct host indexes on its pods."""
    indices: dict[str, set[str]] = defaultdict(set)
    for pod in living:
        if pod.labels.get(REPLICA) and HOST in pod.labels:
            indices[_ray_group(pod)].add(pod.labels[HOST])
    return {group: max(2, len(seen)) for group, seen in indices.items()}


def _ray_group(pod: pods.Pod) -> str:
    return pod.labels.get(GROUP, "")
