"""The fields of API objects that users look at, and what follows from them at one moment.

A pod counts for the GPUs that it blocks: its own, or those whose share of a node's CPUs or memory it requests.
"""

import datetime
import functools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

type Item = dict[str, Any]
GPU, RACK, PREFIX = "nvidia.com/gpu", "nvidia.com/gpu.clique", "muster.dev/"
UNREACHABLE = "node.kubernetes.io/unreachable"
SUFFIXES = {"": 1, "m": 1e-3, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40}


class Amounts(NamedTuple):
    gpus: float
    cpus: float
    memory: float

    def blocks(self, nodes: Iterable[Node]) -> int:
        """Return the GPUs that this request blocks on the node where those are fewest."""
        sizes = {node.allocatable for node in nodes if node.gpus}
        blocked = (max(own * size.gpus / whole for own, whole in zip(self, size, strict=True)) for size in sizes)
        return math.ceil(min(blocked, default=self.gpus))


class Pod(NamedTuple):
    """`workload` is the key of its Job or Deployment, or else its own. `disruption` is the reason of its eviction."""

    workload: str
    gpus: int
    node: str
    ready: bool
    ended: bool
    grace_s: int | None
    noticed: bool
    disruption: str
    requests: Amounts

    @property
    def is_active(self) -> bool:
        return not self.ended and self.grace_s is None


class Job(NamedTuple):
    pods: int
    pod_gpus: int
    priority: int
    held: bool
    notice_s: float
    end: str
    requests: Amounts

    @property
    def gpus(self) -> int:
        return self.pods * self.pod_gpus


class Node(NamedTuple):
    gpus: int
    rack: str
    usable: bool
    allocatable: Amounts
    unreachable: bool


class Estimate(NamedTuple):
    """An expected start and its 80 % interval, in Unix time."""

    earliest: float
    median: float
    latest: float | None


class Status(NamedTuple):
    reason: str = ""
    message: str = ""
    estimate: Estimate | None = None


def tenant_of(key: str) -> str:
    return key.partition("/")[0]


def key_of(item: Item) -> str:
    return "/".join(filter(None, (item["metadata"].get("namespace"), item["metadata"]["name"])))


def _conditions(item: Item) -> dict[str, Item]:
    return {each["type"]: each for each in item.get("status", {}).get("conditions") or () if each["status"] == "True"}


@functools.cache
def _quantity(text: str) -> float:
    number, suffix = re.findall(r"([\d.]+)(\w*)", text)[0]
    return float(number) * SUFFIXES[suffix]


def _amounts(*resources: Item) -> Amounts:
    return Amounts(*(sum(_quantity(str(each.get(name, 0))) for each in resources) for name in (GPU, "cpu", "memory")))


def _requests(spec: Item) -> Amounts:
    return _amounts(*(each["resources"]["limits"] for each in spec["containers"]))


def _pod(item: Item) -> Pod:
    meta, true = item["metadata"], _conditions(item)
    [owner] = meta.get("ownerReferences") or [{"kind": "Pod", "name": meta["name"]}]
    name = owner["name"].rpartition("-")[0] if owner["kind"] == "ReplicaSet" else owner["name"]
    requests = _requests(item["spec"])
    return Pod(
        f"{meta['namespace']}/{name}",
        int(requests.gpus),
        item["spec"].get("nodeName", ""),
        ready="Ready" in true,
        ended=item["status"]["phase"] in ("Succeeded", "Failed"),
        grace_s=meta.get("deletionGracePeriodSeconds"),
        noticed=PREFIX + "eviction-time" in meta.get("annotations", ()),
        disruption=(true.get(PREFIX + "Evicted") or true.get("DisruptionTarget") or {}).get("reason", ""),
        requests=requests,
    )


def _job(item: Item) -> Job:
    pod, notes = item["spec"]["template"]["spec"], item["metadata"].get("annotations") or {}
    requests = _requests(pod)
    return Job(
        item["spec"]["parallelism"],
        int(requests.gpus),
        pod.get("priority", 0),
        held=PREFIX + "hold" in notes,
        notice_s=float(notes.get(PREFIX + "notice-period", "0").removesuffix("s")),
        end=next((each for each in ("Complete", "Failed") if each in _conditions(item)), ""),
        requests=requests,
    )


def _node(item: Item) -> Node:
    allocatable = _amounts(item.get("status", {}).get("allocatable", {}))
    taints = {each["key"] for each in item["spec"].get("taints") or ()}
    usable = "Ready" in _conditions(item) and not taints
    return Node(
        int(allocatable.gpus), item["metadata"]["labels"].get(RACK, ""), usable, allocatable, UNREACHABLE in taints
    )


def _status(item: Item) -> Status:
    status = item.get("status", {})
    stamps = map((status.get("starts") or {}).get, Estimate._fields)
    estimate = Estimate(*(each and datetime.datetime.fromisoformat(each).timestamp() for each in stamps))
    return Status(status.get("reason", ""), status.get("message", ""), estimate if estimate.median else None)


READERS: dict[str, Callable[[Item], Any]] = {
    "pods": _pod,
    "jobs": _job,
    "nodes": _node,
    "deployments": lambda item: item["spec"]["replicas"],
    "tenants": lambda item: item["spec"]["quotas"][0],
    "queuestops": lambda item: item["spec"]["tenant"],
    "priorityoverrides": lambda item: (key_of({"metadata": item["spec"]["workload"]}), item["spec"]["priority"]),
    "gangplacements": _status,
}
"""What is kept of each kind of object."""


def read(kind: str, item: Item, nodes: Iterable[Node]) -> Any:
    """Return what is kept of an object. Pods and Jobs get the GPUs that they block on these nodes."""
    kept = READERS[kind](item)
    if isinstance(kept, Pod):
        return kept._replace(gpus=kept.requests.blocks(nodes))
    return kept._replace(pod_gpus=kept.requests.blocks(nodes)) if isinstance(kept, Job) else kept


class State:
    """The cluster at one moment. It is valid until `objects`, which are the results of `read`, change.

    A pod on an unreachable node does no work, so it is not among the `bound` ones. Its workload is in `lost`.
    """

    def __init__(self, objects: Mapping[str, Mapping[str, Any]]) -> None:
        self._objects = objects
        self.pods: Mapping[str, Pod] = objects["pods"]
        self.jobs: Mapping[str, Job] = objects["jobs"]
        self.nodes: Mapping[str, Node] = objects["nodes"]
        self.replicas: Mapping[str, int] = objects["deployments"]
        self.raised: dict[str, int] = dict(objects["priorityoverrides"].values())
        self.free = {name: node.gpus for name, node in self.nodes.items() if node.usable}
        self.unreachable = {name for name, node in self.nodes.items() if node.unreachable}
        self.lost: set[str] = set()
        self.bound: dict[str, list[Pod]] = defaultdict(list)
        self.pending: dict[str, list[Pod]] = defaultdict(list)
        self.ending: set[str] = set()
        self._holding: set[str] = set()
        self.used = Counter[str]()
        for pod in self.pods.values():
            if pod.node in self.free and not pod.ended:
                self.free[pod.node] -= pod.gpus
                self._holding.add(pod.workload)
            if pod.node in self.unreachable and not pod.ended:
                self.lost.add(pod.workload)
            elif pod.is_active:
                (self.bound if pod.node else self.pending)[pod.workload].append(pod)
            elif pod.ended and pod.grace_s is None:
                self.ending.add(pod.workload)
        for key, pods in self.bound.items():
            self.used[tenant_of(key)] += len(pods) * pods[0].gpus

    @functools.cached_property
    def unlent(self) -> int:
        """The GPUs that lending limits keep from other tenants."""
        limited = ((name, quota) for name, quota in self._objects["tenants"].items() if "lendingLimit" in quota)
        return sum(max(0, quota["nominal"] - quota["lendingLimit"] - self.used[name]) for name, quota in limited)

    @functools.cached_property
    def incomplete(self) -> dict[str, Job]:
        """The Jobs that have work left and lack a bound pod, the oldest first. One that saves on SIGTERM still runs."""
        stopping = self.ending | (self._holding - self.bound.keys())
        unfinished = ((key, job) for key, job in self.jobs.items() if not job.end and key not in stopping)
        return {key: job for key, job in unfinished if len(self.bound.get(key, ())) < job.pods}

    @functools.cached_property
    def waiting(self) -> dict[str, Job]:
        """The Jobs that have no bound pod, and may start."""
        return {key: job for key, job in self.incomplete.items() if key not in self.bound and not self.is_held(key)}

    @functools.cached_property
    def fitting(self) -> set[str]:
        """The waiting Jobs that free GPUs could hold, each by itself."""
        fits = {job: self.fits(job, self.free) for job in set(self.waiting.values())}
        return {key for key, job in self.waiting.items() if fits[job]}

    def lacks_pods(self, key: str) -> bool:
        """Return whether a Job with work left has fewer pods, bound or pending, than it needs to run."""
        has_work = key in self.incomplete or (key in self.lost and key in self.jobs and not self.jobs[key].end)
        return has_work and len(self.bound.get(key, ())) + len(self.pending.get(key, ())) < self.jobs[key].pods

    def is_held(self, key: str) -> bool:
        return self.jobs[key].held or tenant_of(key) in self._objects["queuestops"].values()

    def priority(self, key: str) -> int:
        return self.raised.get(key, self.jobs[key].priority)

    def is_within_quota(self, key: str, more_gpus: int = 0) -> bool:
        return self.used[tenant_of(key)] + more_gpus <= self._objects["tenants"][tenant_of(key)]["nominal"]

    def status(self, key: str) -> Status:
        """Return what Muster tells a Job's user. It names a cause, and never excuses a complaint."""
        return self._objects["gangplacements"].get(key.replace("/", "/job-"), Status())

    def free_without(self, pods: Iterable[Pod]) -> dict[str, int]:
        free = dict(self.free)
        for pod in pods:
            if pod.node in free:
                free[pod.node] += pod.gpus
        return free

    def fits(self, job: Job, free: Mapping[str, int]) -> bool:
        return sum(free.values()) - self.unlent >= job.gpus and bool(self.nodes_for(job, free))

    def nodes_for(self, job: Job, free: Mapping[str, int]) -> list[str]:
        """Return the tightest nodes of one rack for a Job's pods, or none."""
        racks = defaultdict(list)
        for node in sorted(free, key=free.__getitem__):
            racks[self.nodes[node].rack] += [node] * (free[node] // job.pod_gpus)
        return min((slots for slots in racks.values() if len(slots) >= job.pods), key=len, default=[])[: job.pods]
