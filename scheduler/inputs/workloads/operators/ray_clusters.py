"""Treats a RayCluster's head and worker groups as a gang, including clusters created by a RayJob or RayService.

A running cluster needs ``minReplicas`` of each group, and most clusters start with as few; see `_starts_in_part`. A
multi-host replica is all-or-nothing, so each is a separate role.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import custom_workloads, gang_specs, interfaces, observed_gangs, roles, well_known
from scheduler.inputs.workloads.groups import task_minimums
from scheduler.inputs.workloads.operators import ray

KIND = "RayCluster"
CLUSTER, REPLICA_INDEX = "ray.io/cluster", "ray.io/worker-group-replica-index"
HEAD = "headgroup"
"""The head's value of `ray.GROUP`."""

SERVE = "ray.io/serve"
"""A label of a RayService's pods."""

OWN_SEGMENTS = (names.SEGMENT_SIZE, well_known.KUEUE_SLICE_LEVEL, well_known.KUEUE_SLICE_LAYERS)

CLUSTER_FIELDS = {"RayJob": "rayClusterSpec", "RayService": "rayClusterConfig"}
"""The spec field in which a RayJob or RayService embeds its RayCluster spec."""


class RayCluster(custom_workloads.CustomWorkload):
    """The operator that treats a KubeRay RayCluster as a gang."""

    kind, prefix = KIND, "raycluster"
    watches = (custom_workloads.watch(ray.API_GROUP, KIND, "v1"),)
    grouping_keys = (CLUSTER,)
    unwatched_jobs = {KIND: interfaces.UnwatchedJob(keeps_pod_names=False)}
    keeps_companions = True  # the head has the state of all jobs, and Ray survives the loss of workers
    retry_advice = "its RayJob ends when the head pod is lost, so recreate the RayJob with a head that requests no GPUs"
    failure_events = "FailedToCreateWorkerPod"
    spec_types = {
        "RayClusterSpec": "authOptions autoscalerOptions enableInTreeAutoscaling gcsFaultToleranceOptions "
        "headGroupSpec:RayHead headServiceAnnotations managedBy rayVersion suspend upgradeStrategy "
        "workerGroupSpecs:RayWorkers",
        "RayHead": "enableIngress headService labels rayStartParams resources serviceType template:PodTemplate",
        "RayWorkers": "groupName idleTimeoutSeconds labels maxReplicas minReplicas numOfHosts rayStartParams replicas "
        "resources scaleStrategy suspend template:PodTemplate",
    }

    def templates(self, item: JsonObject) -> Iterator[JsonObject]:
        spec = item.get("spec") or {}
        for group in (spec.get("headGroupSpec") or {}, *(spec.get("workerGroupSpecs") or ())):
            yield group.get("template") or {}

    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> list[gang_specs.RoleSpec]:
        spec, by_group = item.get("spec") or {}, defaultdict(list)
        for pod in members:
            by_group[pod.labels.get(ray.GROUP, "")].append(pod)
        parts = [_unnumbered(HEAD, f"{where}, headGroupSpec", spec.get("headGroupSpec") or {}, 1, by_group[HEAD])]
        for group in spec.get("workerGroupSpecs") or ():
            name = group["groupName"]
            parts += _of_group(item, group, f"{where}, worker group {name}", by_group[name])
        # At least one running role must be required, or the gang would appear to have lost its required pods.
        running = [part for part in parts if _runs(part)]
        if running and all(part.optional for part in running):
            parts = [_needed(part) if part is running[0] else part for part in parts]
        return parts

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang. A RayJob's cluster is not movable if its head has devices, since losing the head ends the job."""
        [whole] = super().build_gang_specs(identity, members, objects)
        notes = gang_specs.annotations(whole.item), *(part.annotations for part in whole.parts)
        if not any(names.MIN_MEMBER in each for each in notes):
            whole = replace(whole, cohesion=gang_specs.Cohesion.BY_ROLE)
        head = (part for part in whole.parts if part.role == HEAD and gang_specs.has_devices(part.template))
        return (replace(whole, movable=not (gang_specs.labels(whole.item).get(ray.OWNER) == "RayJob" and any(head))),)

    def could_fail_from_eviction(
        self,
        identity: observed_gangs.Identity,
        evicted: Sequence[pods.Pod],
        objects: gang_specs.Objects,
        spare: int = 0,
    ) -> bool:
        is_of_job = gang_specs.labels(self.object_with_gang_settings(identity, objects)).get(ray.OWNER) == "RayJob"
        return is_of_job and any(pod.node and pod.labels.get(ray.GROUP) == HEAD for pod in evicted)

    def controller_runs_until_deleted(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        """Return whether the cluster is no RayJob's. KubeRay replaces its pods whatever their restart policy is."""
        cluster = objects.get(KIND, pod.namespace, pod.owner.name)
        return SERVE in pod.labels if cluster is None else gang_specs.labels(cluster).get(ray.OWNER) != "RayJob"

    def is_each_pod_a_replica(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        cluster = self.object_with_gang_settings(identity, objects)
        groups = (cluster.get("spec") or {}).get("workerGroupSpecs") or ()
        on_one_host = all((group.get("numOfHosts") or 1) == 1 for group in groups)
        return on_one_host and gang_specs.labels(cluster).get(ray.OWNER) == "RayService"

    def is_owner_suspended(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return bool((self.object_with_gang_settings(identity, objects).get("spec") or {}).get("suspend"))

    def find_embedded_workload_template(self, item: JsonObject) -> JsonObject | None:
        """Return the RayCluster that a RayJob or RayService will create, with the metadata that KubeRay copies to it.

        Return None for other kinds, and for a RayJob that uses an existing cluster.
        """
        field = (
            CLUSTER_FIELDS.get(item["kind"]) if str(item.get("apiVersion")).startswith(f"{ray.API_GROUP}/") else None
        )
        if not (field and item["spec"].get(field)):
            return None
        labels = {**gang_specs.labels(item), ray.OWNER: item["kind"]}
        return {"metadata": {**item["metadata"], "labels": labels}, "spec": item["spec"][field]}


def _of_group(
    cluster: JsonObject, group: JsonObject, where: str, members: Sequence[pods.Pod]
) -> Iterator[gang_specs.RoleSpec]:
    """Yield the roles of a worker group."""
    least, wanted, hosts = _counts(group, where)
    minimum = gang_specs.GroupMinimum(group["groupName"], least * hosts)
    least = least if _starts_in_part(cluster, least) else wanted
    if hosts > 1 and all(REPLICA_INDEX in pod.labels for pod in members):
        yield from (replace(part, survives_with=minimum) for part in _replicas(group, where, members, least))
        return
    part = _unnumbered(group["groupName"], where, group, wanted * hosts, members)
    part = replace(part, survives_with=minimum if hosts == 1 else None)  # no label says which hosts belong together
    yield replace(part, least=min(len(part.slots), max(1, least * hosts)), optional=not (least or _runs(part)))


def _starts_in_part(cluster: JsonObject, min_replicas: int) -> bool:
    """Return whether a worker group may start with only its ``minReplicas``.

    KubeRay submits a RayJob once all workers are ready, so fewer would be idle. And 0 is the field's default, which
    declares nothing about a cluster of a fixed size.
    """
    if cluster["spec"].get("enableInTreeAutoscaling"):
        return True
    return min_replicas > 0 and gang_specs.labels(cluster).get(ray.OWNER) != "RayJob"


def _counts(group: JsonObject, where: str) -> tuple[int, int, int]:
    """Return a worker group's (minimum replicas, desired replicas, hosts per replica), as KubeRay computes them."""
    least, most = (
        gang_specs.amount(group.get(field), default, where, field, gang_specs.MAX_COMPLETIONS)
        for field, default in (("minReplicas", 0), ("maxReplicas", gang_specs.MAX_COMPLETIONS))
    )
    wanted = max(least, min(most, gang_specs.amount(group.get("replicas"), 0, where, "replicas")))
    hosts = gang_specs.amount(group.get("numOfHosts"), 1, where, "numOfHosts") or 1
    gang_specs.amount(wanted * hosts, 0, where, "replicas times numOfHosts")
    return (0, 0, hosts) if group.get("suspend") else (least, wanted, hosts)


def _unnumbered(
    role: str, where: str, group: JsonObject, count: int, members: Sequence[pods.Pod]
) -> gang_specs.RoleSpec:
    """Build a role for randomly named pods. Pods beyond `count` stay in it until the autoscaler chooses which to delete."""
    count = max(count, sum(map(_stays, members)))
    indexed_pods = tuple(gang_specs.IndexedPod(gang_specs.index(pod, REPLICA_INDEX), pod) for pod in members)
    return gang_specs.RoleSpec(
        role, where, range(count), indexed_pods, numbered=False, full=count, template=group.get("template") or {}
    )


def _replicas(group: JsonObject, where: str, members: Sequence[pods.Pod], least: int) -> Iterator[gang_specs.RoleSpec]:
    """Yield one role per multi-host replica, running replicas first. The first `least` roles are required.

    Missing replicas get the lowest free indexes, as in KubeRay.
    """
    _, wanted, hosts = _counts(group, where)
    by_index = defaultdict(list)
    for pod in members:
        by_index[gang_specs.index(pod, REPLICA_INDEX) or 0].append(
            gang_specs.IndexedPod(gang_specs.index(pod, ray.HOST), pod)
        )
    there = {index for index, indexed_pods in by_index.items() if any(_stays(indexed.pod) for indexed in indexed_pods)}
    coming = itertools.islice((index for index in itertools.count() if index not in there), max(0, wanted - len(there)))
    parts = (
        gang_specs.RoleSpec(
            f"{group['groupName']}.{index}",
            where,
            range(hosts),
            tuple(by_index[index]),
            full=hosts,
            template=group.get("template") or {},
            least=hosts,
            optional=True,
        )
        for index in sorted((*there, *coming))
    )
    for turn, part in enumerate(sorted(parts, key=lambda part: not _runs(part))):
        yield _needed(part) if turn < least else part


def _needed(part: gang_specs.RoleSpec) -> gang_specs.RoleSpec:
    """Mark a multi-host Ray replica's role as required, and make its pods start all at once even in a running gang."""
    has_segments = any(key in part.annotations for key in OWN_SEGMENTS)
    return replace(part, optional=False, segment=None if has_segments else gangs.Segment(part.full, roles.ANYWHERE))


def _stays(pod: pods.Pod) -> bool:
    return not (pod.is_finished_or_abandoned or pod.deleting)


def _runs(part: gang_specs.RoleSpec) -> bool:
    """Return whether the role has a non-terminating pod that was ungated by a plan or is bound with devices."""
    return any(_stays(indexed.pod) and task_minimums.has_started(indexed.pod) for indexed in part.indexed_pods)
