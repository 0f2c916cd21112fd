"""A cluster whose objects a test changes by hand, at times of its choice, with an observer that can be stopped."""

from collections.abc import Callable
from pathlib import Path

import orjson

from scheduler.common.apiserver import timestamps
from scheduler.inputs.cluster import fleet
from scheduler.programs.observer import record_folder, recorder, records
from simulator.observed import histories, reports

T0 = 1_800_000_000
"""When the record begins; all other times count from it."""

RACKS = {"n0": "a", "n1": "a", "n2": "b", "n3": "b"}


def stamp(at):
    return timestamps.timestamp(T0 + at)


def node(name, rack="a", gpus=8, **labels):
    labels = {"muster.dev/rack": rack, "nvidia.com/gpu.product": "NVIDIA-H100-80GB-HBM3", **labels}
    allocatable = {"cpu": "96", "memory": "1000Gi", "pods": "110", "nvidia.com/gpu": str(gpus)}
    status = {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": {},
        "status": status,
    }


def pod_spec(gpus=8, resource="nvidia.com/gpu", **more):
    amounts = {resource: str(gpus)}
    container = {"name": "main", "image": "train", "resources": {"requests": amounts, "limits": amounts}}
    return {"containers": [container], "restartPolicy": "Never", **more}


class Cluster:
    """Four nodes of eight GPUs in two racks. `at` moves the clock; the observer sees each change at its time."""

    def __init__(self, folder: Path, limit_bytes=1 << 20, racks=RACKS, settings=None):
        self.settings = settings
        self.folder, self.limit_bytes, self.now = folder, limit_bytes, 0
        self.objects, self.observer, self.made = {}, None, 0
        for name, rack in racks.items():
            self.put("nodes", node(name, rack))

    def start(self):
        self.observer = recorder.Recorder(
            None, record_folder.RecordFolder(self.folder, self.limit_bytes), fleet.Options(), self.settings
        )
        for kind in self.observer.cache.store.kinds:
            self._load(kind, [item for (plural, _, _), item in self.objects.items() if kind.paths[0].endswith(plural)])
        return self.at(self.now)

    def stop(self):
        self.at(self.now).observer.commit()
        self.observer = None
        return self

    def at(self, time):
        """Let the observer see what has changed, and then let time pass."""
        for moment in (*range(self.now, time, recorder.GAP_S), time) if self.observer else ():
            self.observer.update(T0 + moment)
        self.now = time
        return self

    def _kinds(self, plural):
        return (
            [kind for kind in self.observer.cache.store.kinds if kind.paths[0].endswith(plural)]
            if self.observer
            else []
        )

    def _load(self, kind, items):
        self.observer.cache.store.load(kind, kind.paths[0], orjson.loads(orjson.dumps(items)))

    def put(self, plural, item):
        metadata = item["metadata"]
        self.made += 1
        metadata.setdefault("uid", f"uid-{self.made}")
        metadata.setdefault("creationTimestamp", stamp(self.now))
        self.objects[f"/{plural}", metadata.get("namespace", ""), metadata["name"]] = item
        for kind in self._kinds(f"/{plural}"):
            self._load(kind, [item])
        return item

    def accepted(self, plural, name, **spec):
        """Create or change an object of Muster, with the status that the scheduler would write."""
        return self.put(plural, {"metadata": {"name": name}, "spec": spec, "status": {"accepted": spec}}) and self

    def ungate(self, *names):
        for name in names:
            self.change("pods", name, lambda pod: pod["spec"].pop("schedulingGates"))
        return self

    def get(self, plural, name):
        return self.objects[f"/{plural}", "" if plural == "nodes" else "ml", name]

    def change(self, plural, name, change: Callable):
        change(item := self.get(plural, name))
        self.put(plural, item)
        return self

    def delete(self, plural, *names):
        for name in names:
            key = "" if plural in ("nodes", "queuestops", "tenants") else "ml", name
            del self.objects[(f"/{plural}", *key)]
            for kind in self._kinds(f"/{plural}"):
                self.observer.cache.store._drop(kind, key)
        return self

    def pod(self, name, spec=None, **metadata):
        metadata = {"namespace": "ml", "name": name, **metadata}
        self.put(
            "pods", {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec or pod_spec(), "status": {}}
        )
        return self

    def job(self, name, pods, notes=None, suspended=False, completions=0, **spec):
        """Create an Indexed Job and, unless it is suspended, its pods NAME-0, NAME-1, ..."""
        own = {
            "parallelism": pods,
            "completions": completions or pods,
            "completionMode": "Indexed",
            "suspend": suspended,
        }
        metadata = {"namespace": "ml", "name": name, "annotations": notes or {}}
        own["template"] = {"spec": pod_spec(**spec)}
        self.put("jobs", {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": own})
        return self if suspended else self.job_pods(name, range(pods))

    def owners(self, name):
        uid = self.get("jobs", name)["metadata"]["uid"]
        return [{"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": uid, "controller": True}]

    def job_pods(self, name, indices):
        for index in indices:
            number = {"batch.kubernetes.io/job-completion-index": str(index)}
            spec = dict(self.get("jobs", name)["spec"]["template"]["spec"])
            self.pod(f"{name}-{index}", spec, ownerReferences=self.owners(name), labels=number, annotations=number)
        return self

    def workload(self, name):
        """Create the Workload of a suspended Job."""
        spec = self.get("jobs", name)["spec"]
        metadata = {"namespace": "ml", "name": name, "ownerReferences": self.owners(name)}
        sets = [{"name": "main", "count": spec["parallelism"], "template": spec["template"]}]
        item = {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": "Workload", "metadata": metadata}
        self.put("workloads", item | {"spec": {"podSets": sets, "priority": 70}})
        return self

    def conditions(self, name, *true):
        every = [{"type": kind, "status": "True", "lastTransitionTime": stamp(self.now)} for kind in true]
        return self.change("workloads", name, lambda item: item.update(status={"conditions": every}))

    def admit(self, name):
        self.conditions(name, "QuotaReserved", "Admitted").change(
            "jobs", name, lambda job: job["spec"].update(suspend=False)
        )
        return self.job_pods(name, range(self.get("jobs", name)["spec"]["parallelism"]))

    def bind(self, **nodes):
        """Start pods, by their names with _ for -."""
        for name, own in nodes.items():
            pod = self.get("pods", name.replace("_", "-"))
            pod["spec"]["nodeName"], pod["status"] = own, {"phase": "Running", "startTime": stamp(self.now)}
            self.put("pods", pod)
        return self

    def finish(self, *names, phase="Succeeded"):
        ended = {
            "phase": phase,
            "containerStatuses": [{"name": "main", "state": {"terminated": {"finishedAt": stamp(self.now)}}}],
        }
        for name in names:
            self.change("pods", name, lambda pod: pod["status"].update(ended))
        return self

    def files(self) -> records.Files:
        self.at(self.now).observer.commit()
        return self.observer.record.export()

    def jobs(self):
        """Return name, state, arrival, time queued, last start and end of each job; None for a time that it lacks."""
        every = histories.read(self.files()).jobs
        times = ((job.submit_s, job.queued_s, job.start_s, job.end_s) for job in every)
        relative = (tuple(time - T0 if time else None for time in own) for own in times)
        return [(job.gang.name, job.state.value, *own) for job, own in zip(every, relative, strict=True)]

    def report(self):
        return reports.report(self.files())


def busy_hour(folder):
    """Return an hour in which a gang crosses racks, and a partly started one keeps a third job waiting."""
    cluster = Cluster(folder).at(-500).pod("old").bind(old="n0").at(0).start()
    cluster.at(100).job("a", 2).at(102).bind(a_0="n1", a_1="n2")
    cluster.at(200).job("b", 2).at(202).bind(b_0="n3")
    cluster.at(300).job("c", 1)
    cluster.at(1902).finish("a-0", "a-1").at(1904).bind(b_1="n2", c_0="n1")
    return cluster.at(2504).finish("c-0").at(2904).finish("b-0", "b-1").at(3600)
