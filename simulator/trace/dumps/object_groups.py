"""Finds the objects of a dump that describe the same workload, so that its GPUs are counted once."""

import contextlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import networkx as nx

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_families, gang_specs, identities, watched_kinds
from simulator.trace.dumps.times import Item

type Key = tuple[str, str, str]
"""A namespace, a kind and a name."""

OWNER_LABELS = {
    "jobset.sigs.k8s.io/jobset-name": "JobSet",
    "training.kubeflow.org/job-name": "TrainingJob",
    "ray.io/cluster": "RayCluster",
    "kueue.x-k8s.io/pod-group-name": "Workload",
    "batch.kubernetes.io/job-name": "Job",
    "job-name": "Job",
}
"""The kind of object that each label of a pod names, the widest first. Labels outlast owner references."""

WRAPPER_LABELS = {"jobset.sigs.k8s.io/jobset-name": "TrainJob", "workload.codeflare.dev/appwrapper": "AppWrapper"}
"""Labels that may name the owner of a pod's owner."""

WORKLOAD_ANNOTATION = "kueue.x-k8s.io/workload"

RAY_SUFFIX = re.compile(r"(-raycluster)?-[a-z0-9]{5}$")
"""What KubeRay appends to the name of a RayJob or RayService to name its cluster."""


class _AnyCluster(gang_specs.Objects):
    """A cluster that serves every kind, so that a reference to another scheduler's PodGroup forms a gang."""

    def is_watched(self, kind: watched_kinds.WatchedKind[Any]) -> bool:
        return True


@dataclass(slots=True)
class Group:
    """The objects of one workload. `owners` has its JobSet, Jobs and Kueue Workloads."""

    pods: list[Item] = field(default_factory=list)
    owners: list[Item] = field(default_factory=list)

    def of_kind(self, kind: str) -> list[Item]:
        return [item for item in self.owners if item["kind"] == kind]

    @property
    def top(self) -> Item:
        """Return the object that gives the workload its name and tenant."""
        of_jobs = [each for each in self.of_kind("Workload") if all(owner[1] != "Pod" for owner in _owners(each))]
        return (self.of_kind("JobSet") or self.of_kind("Job") or of_jobs or self.pods or self.owners)[0]

    @property
    def name(self) -> str:
        top = self.top
        return next(_gangs(top), key(top))[2] if top["kind"] == "Pod" else key(top)[2]

    @property
    def template(self) -> str:
        """Return the workload's `Gang.template`. An owner that the dump lacks counts as a Job."""
        owner = next(_gangs(self.top), None)
        return gang_families.of_name("Job", owner[2]) if owner else gang_families.of_name(*key(self.top)[1:])


def key(item: Item) -> Key:
    return str(item["metadata"].get("namespace", "default")), item["kind"], str(item["metadata"]["name"])


def groups(items: Sequence[Item]) -> list[Group]:
    """Group Pods, Jobs, JobSets and Workloads. An owner of independent workloads, such as a CronJob, joins nothing."""
    joining = {key(item) for item in items if item["kind"] in ("Job", "JobSet")}
    queued = (owner for item in items if item["kind"] == "Workload" for owner in _owners(item))
    joining |= {owner for owner in queued if owner[1] != "LeaderWorkerSet"}  # it has a Workload for each replica
    links: nx.Graph[Key] = nx.Graph()
    for item in items:
        own = key(item)
        links.add_edges_from((own, other) for other in (own, *_gangs(item), *joining.intersection(_owners(item))))
    number_of = {each: number for number, linked in enumerate(nx.connected_components(links)) for each in linked}
    found: dict[int, Group] = {}
    for item in items:
        group = found.setdefault(number_of[key(item)], Group())
        (group.pods if item["kind"] == "Pod" else group.owners).append(item)
    return list(found.values())


def _owners(item: Item) -> Iterator[Key]:
    namespace, metadata = key(item)[0], item["metadata"]
    for owner in metadata.get("ownerReferences") or ():
        yield namespace, str(owner.get("kind")), str(owner.get("name"))
    labels = _texts(metadata.get("labels"))
    if cluster := labels.get("ray.io/cluster"):
        yield from ((namespace, kind, RAY_SUFFIX.sub("", cluster)) for kind in ("RayJob", "RayService"))
    yield from ((namespace, kind, labels[label]) for label, kind in WRAPPER_LABELS.items() if label in labels)


def _gangs(item: Item) -> Iterator[Key]:
    """Yield the gang to which the scheduler assigns a pod or Workload, and the objects that a pod's metadata names."""
    (namespace, kind, name), metadata = key(item), item["metadata"]
    if kind == "Workload":
        with contextlib.suppress(KeyError):  # an abridged Workload is still found by its owner
            if identity := identities.of_workload(item):
                yield namespace, identity.name, identity.owner or identity.name
    if kind != "Pod":
        return
    labels, annotations = (_texts(metadata.get(part)) for part in ("labels", "annotations"))
    references = [{"apiVersion": "batch/v1", "uid": ""} | each for each in metadata.get("ownerReferences") or ()]
    owner = pods.controller({"ownerReferences": references})
    group = (item["spec"].get("schedulingGroup") or {}).get("podGroupName") or ""
    pod = pods.Pod(namespace, name, "", "", labels, annotations, owner, group=group)
    identity = identities.gang_of(pod, _AnyCluster())
    if identity and identity.kind != identities.STANDALONE:
        yield namespace, identity.name, identity.owner or identity.name
    yield from ((namespace, named, labels[label]) for label, named in OWNER_LABELS.items() if labels.get(label))
    if workload := annotations.get(WORKLOAD_ANNOTATION):
        yield namespace, "Workload", workload


def _texts(mapping: Item | None) -> dict[str, str]:
    return {str(name): str(value) for name, value in (mapping or {}).items()}
