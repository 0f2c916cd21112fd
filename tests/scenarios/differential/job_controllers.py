"""Models of the Job and JobSet controllers, and of the programs in their pods."""

from collections import Counter

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets
from tests.scenarios.differential.cases import Workload
from tests.scenarios.differential.node_pools import name_of
from tests.support import operator_manifests, owner_objects
from tests.support.mock_clusters import DONE, UNREACHABLE, Item, MockCluster

INDEX = "batch.kubernetes.io/job-completion-index"
TRACKING = "batch.kubernetes.io/job-tracking"
DISRUPTED = {"type": "DisruptionTarget", "status": "True"}


def owned_by(owner: Item) -> Item:
    reference = {key: owner[key] for key in ("apiVersion", "kind")} | {"name": name_of(owner)}
    return {"ownerReferences": [reference | {"uid": owner["metadata"]["uid"], "controller": True}]}


def _index(pod: Item) -> int:
    return int(pod["metadata"]["labels"][INDEX])


def _counts(pod: Item) -> bool:
    return TRACKING in (pod["metadata"].get("finalizers") or ())


def _is_suspended(item: Item | None) -> bool:
    return bool(item and item["spec"].get("suspend"))


def _suspension(suspended: bool) -> Item:
    return {"conditions": [{"type": "Suspended", "status": str(suspended)}]}


class Job:
    """An Indexed Job. A pod that fails or is deleted uses a retry, also if it never ran, unless the policy ignores it.

    Only pods with the finalizer `TRACKING` are counted, or cause a back-off. A suspension removes it before it deletes.
    """

    def __init__(self, cluster: MockCluster, metadata: Item, spec: Item, gated: bool) -> None:
        self._cluster, self._spec, self.gated = cluster, spec, gated
        self._item = cluster.create("jobs.batch", {"metadata": metadata, "spec": spec})
        self._tracked: list[str] = []
        self._succeeded: set[int] = set()
        self._made, self._in_a_row, self.create_at = 0, Counter[int](), Counter[int]()
        self.failures: list[str] = []
        self.name, self.suspended, self.suspensions = metadata["name"], False, 0
        self.end = ""

    @property
    def has_lost_pods(self) -> bool:
        """Whether a pod was taken away, counted or not."""
        return bool(self.failures or self.suspensions) or self._made > self._spec["completions"]

    def pods(self) -> list[Item]:
        return [pod for name in self._tracked if (pod := self._cluster.get("pods", name))]

    def running(self) -> list[Item]:
        alive = (pod for pod in self.pods() if "deletionTimestamp" not in pod["metadata"])
        return [pod for pod in alive if pod["status"]["phase"] == "Running"]

    def step(self, now: float, creates: bool = True) -> None:
        self._tracked = [name_of(pod) for pod in self.pods() if _counts(pod) or not self._has_ended(pod)]
        if ended := list(filter(self._has_ended, self.pods())):
            self._count(ended, now)
        if not self.end:
            self._follow_suspension()
        if creates and not (self.end or self.suspended):
            left = set(range(self._spec["completions"])) - self._succeeded - set(map(_index, self.pods()))
            for index in sorted(left)[: self._spec["parallelism"] - len(self._tracked)]:
                if now >= self.create_at[self._back_off_of(index)]:
                    self._create(index)

    def reset_back_off(self) -> None:
        self._in_a_row.clear()

    def stop(self) -> None:
        for name in self._tracked:
            self._cluster.delete("pods", name)
            self._cluster.patch("pods", name, {"metadata": {"finalizers": None}})
        self._tracked = []

    def _follow_suspension(self) -> None:
        wanted = _is_suspended(self._cluster.get("jobs.batch", self.name))
        for pod in self.pods() if wanted else ():
            if "deletionTimestamp" not in pod["metadata"]:
                self._cluster.patch("pods", name_of(pod), {"metadata": {"finalizers": None}})
                self._cluster.delete("pods", name_of(pod))
        if wanted != self.suspended:
            self.suspended, self.suspensions = wanted, self.suspensions + wanted
            self._cluster.patch("jobs.batch", self.name, {"status": _suspension(wanted)}, "status")

    def _back_off_of(self, index: int) -> int:
        """Return the key of an index's back-off, which all share unless the Job counts failures by index."""
        return index if "backoffLimitPerIndex" in self._spec else 0

    def _has_ended(self, pod: Item) -> bool:
        grace_s = pod["metadata"].get("deletionGracePeriodSeconds")
        policy = (self._cluster.get("jobs.batch", self.name) or self._item)["spec"].get("podReplacementPolicy")
        deleted = grace_s == 0 if "podFailurePolicy" in self._spec or policy == "Failed" else grace_s is not None
        return deleted or pod["status"]["phase"] in DONE

    def _count(self, ended: list[Item], now: float) -> None:
        for pod in ended:
            key = self._back_off_of(_index(pod))
            if pod["status"]["phase"] == "Succeeded":
                self._succeeded.add(_index(pod))
                self._in_a_row[key] = 0
                continue
            self.create_at[key] = now + min(600, 10 * 2 ** self._in_a_row[key])
            self._in_a_row[key] += 1
            disrupted = any(DISRUPTED.items() <= each.items() for each in pod["status"].get("conditions", ()))
            if not (disrupted and "podFailurePolicy" in self._spec):
                self.failures.append(name_of(pod))
        if len(self.failures) > self._spec.get("backoffLimitPerIndex", self._spec["backoffLimit"]):
            self.end = "Failed"
        elif len(self._succeeded) == self._spec["completions"]:
            self.end = "Complete"
        status = {
            "failed": len(self.failures),
            "succeeded": len(self._succeeded),
            "completedIndexes": ",".join(map(str, sorted(self._succeeded))),
        } | ({"conditions": [{"type": self.end, "status": "True"}]} if self.end else {})
        self._cluster.patch("jobs.batch", name_of(self._item), {"status": status}, "status")
        for name in map(name_of, ended):
            self._tracked.remove(name)
            self._cluster.patch("pods", name, {"metadata": {"finalizers": None}})

    def _create(self, index: int) -> None:
        job, indexed = name_of(self._item), {INDEX: str(index)}
        labels = self._item["metadata"]["labels"] | indexed | {"batch.kubernetes.io/job-name": job}
        metadata = {"name": f"{job}-{index}-{self._made}", "labels": labels, "annotations": indexed}
        spec = self._spec["template"]["spec"] | ({"schedulingGates": [{"name": names.GATE}]} if self.gated else {})
        self._cluster.create(
            "pods", {"metadata": metadata | owned_by(self._item) | {"finalizers": [TRACKING]}, "spec": spec}
        )
        self._tracked.append(metadata["name"])
        self._made += 1


class Submission:
    """One workload on a cluster. Pods that work together lose no progress when one of them is replaced."""

    def __init__(self, cluster: MockCluster, workload: Workload, gated: bool) -> None:
        self._cluster, self.workload, self.gated = cluster, workload, gated
        self._jobset: Item | None = None
        self._pod_s: Counter[str] = Counter()
        self.jobs: list[Job] = []
        self.worked_s, self.stopped = 0, False
        self.end = ""

    def running(self) -> list[Item]:
        return [pod for job in self.jobs for pod in job.running()]

    def step(self, now: int, passed_s: int) -> None:
        if self.end or now < self.workload.submit_s:
            return
        stages = self.workload.stages
        if len(self.jobs) < len(stages) and len(self.running()) == sum(stages[: len(self.jobs)]):
            self.jobs.append(Job(self._cluster, self._next_metadata(), self._spec(len(self.jobs)), self.gated))
        if self._jobset:
            self._pass_on_suspension()
        self._work(passed_s)
        for job in self.jobs:
            job.step(now, creates=not self.stopped)
        ends = [job.end for job in self.jobs]
        if "Failed" in ends or all(ends):
            self.end = "Failed" if "Failed" in ends else "Completed"
            if self._jobset:
                self._set_status({"terminalState": self.end})
            for job in self.jobs:
                job.stop()

    def delete(self) -> None:
        self.end = "Deleted"
        self._cluster.delete(owner_objects.JOBSETS if self._jobset else "jobs.batch", self.workload.name)
        for job in self.jobs:
            job.stop()

    def _pass_on_suspension(self) -> None:
        """Suspend all Jobs of a suspended JobSet. Otherwise resume each whose earlier stages are ready."""
        wanted = _is_suspended(self._cluster.store.get(owner_objects.JOBSETS, "default", self.workload.name))
        for stage, job in enumerate(self.jobs):
            if job.suspended != wanted and (wanted or len(self.running()) >= sum(self.workload.stages[:stage])):
                self._cluster.patch("jobs.batch", job.name, {"spec": {"suspend": wanted}})
                self._set_status(_suspension(wanted))

    def _set_status(self, status: Item) -> None:
        item = self._cluster.store.get(owner_objects.JOBSETS, "default", self.workload.name)
        self._cluster.store.put(owner_objects.JOBSETS, item | {"metadata": dict(item["metadata"]), "status": status})

    def _work(self, passed_s: int) -> None:
        workload, running = self.workload, [pod for pod in self.running() if not self._is_on_dead_node(pod)]
        if len(running) < (1 if workload.completions else sum(workload.stages)):
            return
        self.worked_s += passed_s
        for name in map(name_of, running):
            self._pod_s[name] += passed_s
            if (self._pod_s[name] if workload.completions else self.worked_s) >= workload.run_s:
                self._cluster.patch("pods", name, {"status": {"phase": "Succeeded"}}, "status")

    def _is_on_dead_node(self, pod: Item) -> bool:
        node = self._cluster.node(pod["spec"]["nodeName"]) or {"spec": {}}
        return any(taint["key"] == UNREACHABLE["key"] for taint in node["spec"].get("taints") or ())

    def _spec(self, stage: int) -> Item:
        workload = self.workload
        policy = {"podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [DISRUPTED]}]}}
        return (policy if workload.ignores_disruptions else {}) | {
            "completionMode": "Indexed",
            "parallelism": workload.stages[stage],
            "completions": workload.completions or workload.stages[stage],
            "backoffLimit": workload.retries,
            "template": operator_manifests.template(
                workload.gpus, restartPolicy="Never", terminationGracePeriodSeconds=30, priority=workload.priority
            ),
        }

    def _next_metadata(self) -> Item:
        """Return the metadata of the next Job, and create its JobSet if it needs one."""
        name, topology = self.workload.name, self.workload.topology
        annotations = {names.PREFIX + topology[0]: topology[1]} if topology else {}
        metadata = {
            "name": name,
            "labels": {"gang": name} | self.workload.labels,
            "annotations": annotations | self.workload.annotations,
        }
        if len(self.workload.stages) == 1:
            return metadata
        if self._jobset is None:
            first, second = ({"name": f"s{n}", "replicas": 1, "template": {"spec": self._spec(n)}} for n in (0, 1))
            spec = {"replicatedJobs": [first, second | {"dependsOn": [{"name": "s0", "status": "Ready"}]}]}
            self._jobset = self._cluster.create(owner_objects.JOBSETS, {"metadata": metadata, "spec": spec})
        role = f"s{len(self.jobs)}"
        labels = {jobsets.NAME: name, jobsets.REPLICATED_JOB: role, jobsets.JOB_INDEX: "0", jobsets.ATTEMPT: "0"}
        return {"name": f"{name}-{role}-0", "labels": labels | {"gang": name}} | owned_by(self._jobset)
