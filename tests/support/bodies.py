"""Pods and owner objects as the controllers of JobSet, Job, LeaderWorkerSet and Kueue write them, for the tests of gangs."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names, requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators, recognition

EIGHT = requests.PodRequest(gpus=8)


@dataclass
class Objects(gang_specs.Objects):
    """A cluster that is written down: objects by kind, namespace and name, and the answers to the other questions."""

    items: dict[tuple[str, str, str], Any] = field(default_factory=dict)
    watched: bool = False
    pods: Sequence[Any] = ()
    projections: dict[str, Any] = field(default_factory=dict)
    namespaces: dict[str, Mapping[str, str]] = field(default_factory=dict)
    stateful_sets: dict[str, range] = field(default_factory=dict)
    tenants: set[str] = field(default_factory=set)
    hyper_nodes: Sequence[tuple[int, str]] = ()

    def get(self, kind, namespace, name):
        return self.items.get((kind, namespace, name))

    def is_watched(self, kind):
        return self.watched

    def members(self, gang):
        return self.pods

    def projected(self, kind, name):
        return self.projections.get(kind.store)

    def namespace_labels(self, name):
        return self.namespaces.get(name, {})

    def ordinals(self, namespace, name):
        return self.stateful_sets.get(name)

    def has_quota(self, tenant):
        return tenant in self.tenants

    def tiers(self):
        return self.hyper_nodes

    def is_level(self, name):
        return True


class Cluster:
    """What there is: objects by kind, and what each pod asks for."""

    def __init__(self, *items: JsonDict) -> None:
        self.items = {
            (_kind(item), item["metadata"].get("namespace", ""), item["metadata"]["name"]): item for item in items
        }
        self.requests: dict[str, requests.PodRequest | Exception] = {}
        self.objects = Objects(self.items)

    def request_of(self, pod: pods.Pod) -> requests.PodRequest:
        answer = self.requests.get(pod.name, EIGHT)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def gangs(self, *members: pods.Pod) -> tuple[observed_gangs.ObservedGang, ...]:
        """Recognise pods that share an identity."""
        [identity] = {own for member in members if (own := identities.gang_of(member, self.objects)) is not None}
        return recognition.recognize(identity, members, self.objects, self.request_of, self.request_of)

    def gang(self, *members: pods.Pod) -> observed_gangs.ObservedGang:
        [observed] = self.gangs(*members)
        return observed


def _kind(item: JsonDict) -> str:
    others = {each.api_version: kind for kind, each in operators.registry().kinds.items() if each.api_kind != kind}
    return others.get(item.get("apiVersion", "")) or str(item["kind"])


def pod(name: str, **more: Any) -> pods.Pod:
    """Return a pod that waits behind our gate; fields as `pods.Pod` has them."""
    fields: dict[str, Any] = {"uid": f"uid-{name}", "labels": {}, "annotations": {}, "gates": (names.GATE,)}
    return pods.Pod(
        **{"namespace": "ml", "name": name, "version": "1", "created": "2026-11-24T00:00:00Z", **fields, **more}
    )


def owner(kind: str, name: str, api_version: str = "batch/v1") -> pods.Owner:
    return pods.Owner(api_version, kind, name, f"uid-{name}")


def template(annotations: Mapping[str, str] | None = None) -> JsonDict:
    return {"metadata": {"annotations": dict(annotations or {})}, "spec": {"containers": [{"name": "main"}]}}


AS_GANG = {names.REQUIRED_LEVEL: "cluster"}
"""Annotations that make a gang of a Job with more completions than parallelism."""


def job_spec(parallelism: int, completions: int | None = None, **more: Any) -> JsonDict:
    """Return the spec of an Indexed Job."""
    done = parallelism if completions is None else completions
    notes = more.pop("notes", None)
    return {
        "parallelism": parallelism,
        "completions": done,
        "completionMode": "Indexed",
        "template": template(notes),
        **more,
    }


def job(name: str, spec: JsonDict, status: JsonDict | None = None, **metadata: Any) -> JsonDict:
    meta = {"namespace": "ml", "name": name, "uid": f"uid-{name}", **metadata}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec, "status": status or {}}


def job_pods(name: str, indices: Iterable[int], **more: Any) -> list[pods.Pod]:
    labels = more.pop("labels", {})
    return [
        pod(
            f"{name}-{index}-x",
            owner=owner("Job", name),
            labels={"batch.kubernetes.io/job-completion-index": str(index), **labels},
            **more,
        )
        for index in indices
    ]


def jobset(roles: Mapping[str, JsonDict], annotations: Mapping[str, str] | None = None, **spec: Any) -> JsonDict:
    """Return JobSet ``train``; a role is what its entry of ``replicatedJobs`` has beside the name."""
    listed = [{"name": name, **role} for name, role in roles.items()]
    meta = {"namespace": "ml", "name": "train", "uid": "uid-train", "annotations": dict(annotations or {})}
    return {
        "apiVersion": "jobset.x-k8s.io/v1alpha2",
        "kind": "JobSet",
        "metadata": meta,
        "spec": {"replicatedJobs": listed, **spec},
    }


def role(replicas: int, parallelism: int, notes: Mapping[str, str] | None = None, **more: Any) -> JsonDict:
    return {"replicas": replicas, "template": {"spec": job_spec(parallelism, notes=notes)}, **more}


def jobset_pods(name: str, replicas: Iterable[int], parallelism: int, attempt: int = 0, **more: Any) -> list[pods.Pod]:
    """Return the pods of a replicated job of JobSet ``train``."""
    return [
        job_pod
        for number in replicas
        for job_pod in job_pods(
            f"train-{name}-{number}",
            range(parallelism),
            labels={
                "jobset.sigs.k8s.io/jobset-name": "train",
                "jobset.sigs.k8s.io/jobset-uid": "uid-train",
                "jobset.sigs.k8s.io/replicatedjob-name": name,
                "jobset.sigs.k8s.io/job-index": str(number),
                "jobset.sigs.k8s.io/restart-attempt": str(attempt),
            },
            **more,
        )
    ]


def lws(
    size: int, annotations: Mapping[str, str] | None = None, startup: str = "LeaderCreated", **more: Any
) -> JsonDict:
    """Return LeaderWorkerSet ``decode``; `more` goes into its ``leaderWorkerTemplate``."""
    meta = {"namespace": "ml", "name": "decode", "uid": "uid-decode", "annotations": dict(annotations or {})}
    spec = {
        "replicas": 2,
        "startupPolicy": startup,
        "leaderWorkerTemplate": {"size": size, "workerTemplate": template(), **more},
    }
    return {"apiVersion": "leaderworkerset.x-k8s.io/v1", "kind": "LeaderWorkerSet", "metadata": meta, "spec": spec}


def lws_pods(group: int, indices: Iterable[int], size: int, revision: str = "a", **more: Any) -> list[pods.Pod]:
    notes = {"leaderworkerset.sigs.k8s.io/size": str(size), **more.pop("annotations", {})}
    return [
        pod(
            f"decode-{group}" + (f"-{index}" if index else ""),
            owner=owner("StatefulSet", f"decode-{group}" if index else "decode", "apps/v1"),
            labels={
                "leaderworkerset.sigs.k8s.io/name": "decode",
                "leaderworkerset.sigs.k8s.io/group-index": str(group),
                "leaderworkerset.sigs.k8s.io/worker-index": str(index),
                "leaderworkerset.sigs.k8s.io/template-revision-hash": revision,
            },
            annotations=notes,
            **more,
        )
        for index in indices
    ]


def names_by_rank(observed_gang: observed_gangs.ObservedGang) -> list[str]:
    return [member.pod.name for member in observed_gang.members]


def counts(observed_gang: observed_gangs.ObservedGang) -> dict[str, int]:
    assert observed_gang.gang is not None, (observed_gang.waiting_for, observed_gang.problem)
    return {role.name: role.count for role in observed_gang.gang.roles}


NotYet = gang_specs.NotYet
