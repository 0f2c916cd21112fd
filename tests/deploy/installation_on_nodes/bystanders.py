"""A cluster in use before Muster comes: a device plugin's node, nodes of NVIDIA's DRA driver, and their workloads.

NVIDIA's programs do not run. The plugin is the testbed's, on a real kubelet; the DRA driver is its ResourceSlices, on
simulated nodes. Each workload has nodes or a resource to itself, so the number of its pods that can run is fixed.
"""

import collections
import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.common.apiserver.json_objects import JsonDict
from tests.deploy.installation_on_nodes import gangs, hardware
from tests.testbed import bodies, clusters
from tests.testbed.fleet import nodes
from tests.testbed.machine import process
from tests.testbed.parts import device_plugin, kwok

NVIDIA = "gpu.nvidia.com"
GPU, MIG = "nvidia.com/gpu", "nvidia.com/mig-3g.40gb"
DEPLOY_PLUGIN = f"{GPU}.deploy.device-plugin"
"""The label by which the GPU Operator puts its device plugin on a node, or takes it off."""
PLUGIN_NODE = "real-0"
NVIDIA_NODES = tuple(f"nvidia-{number}" for number in range(6))
"""Eight GPUs each. Every other one has the GPU Operator's label, which brings it a pod of Muster's driver."""
SPACES = "serving", "batch"
WORKLOAD = "workload"
"""The label that tells whose pod it is."""


@dataclass(frozen=True, slots=True)
class Workload:
    """A Deployment or Job, and how many of its pods run and wait when Kubernetes has done what it can.

    Attributes
    ----------
    claimed : int
        GPUs of NVIDIA's DRA driver in the claim of each pod.
    """

    name: str
    nodes: tuple[str, ...]
    running: int
    waiting: int = 0
    claimed: int = 0
    limits: dict[str, int] = field(default_factory=dict)
    kind: str = "Deployment"

    @property
    def space(self) -> str:
        return SPACES[self.kind == "Job"]

    def objects(self) -> Iterator[JsonDict]:
        """Yield its manifests."""
        metadata = {"name": self.name, "namespace": self.space}
        labels, pods = {WORKLOAD: self.name}, self.running + self.waiting
        template = {"metadata": {"labels": labels}, "spec": self._pod()}
        if self.claimed:
            yield bodies.template(self.name, NVIDIA, self.claimed) | {"metadata": metadata}
        if self.kind == "Job":
            version, spec = "batch/v1", {"parallelism": pods, "completions": pods, "completionMode": "Indexed"}
        else:
            version, spec = "apps/v1", {"replicas": pods, "selector": {"matchLabels": labels}}
        yield {"apiVersion": version, "kind": self.kind, "metadata": metadata, "spec": spec | {"template": template}}

    def _pod(self) -> JsonDict:
        resources: JsonDict = {"limits": self.limits}
        hosts = {"key": "kubernetes.io/hostname", "operator": "In", "values": self.nodes}
        terms = {"nodeSelectorTerms": [{"matchExpressions": [hosts]}]}
        spec = {
            "containers": [{"name": "main", "image": gangs.PAUSE, "resources": resources}],
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
            "tolerations": [{"key": GPU, "operator": "Exists"}],
            "restartPolicy": "Never" if self.kind == "Job" else "Always",
            "automountServiceAccountToken": False,  # its volume has another name in each pod
            "terminationGracePeriodSeconds": 1,
        }
        if self.claimed:
            resources["claims"] = [{"name": "gpus"}]
            spec["resourceClaims"] = [{"name": "gpus", "resourceClaimTemplateName": self.name}]
        return spec


JOB = Workload("job", NVIDIA_NODES[5:], running=4, waiting=1, claimed=2, kind="Job")
ON_THE_PLUGIN = (
    Workload("plugin-mig", (PLUGIN_NODE,), running=4, waiting=1, limits={MIG: 1}),
    Workload("plugin-gpu", (PLUGIN_NODE,), running=1, limits={GPU: 2}),
)
WORKLOADS = (
    Workload("claims", NVIDIA_NODES[:4], running=32, waiting=6, claimed=1),
    Workload("by-limit", NVIDIA_NODES[4:5], running=8, waiting=2, limits={GPU: 1}),
    Workload("plain", NVIDIA_NODES, running=3),
    JOB,
    *ON_THE_PLUGIN,
)


def device_class() -> JsonDict:
    made = bodies.device_class(NVIDIA, NVIDIA)
    made["spec"]["extendedResourceName"] = GPU
    return made


def nvidia_slice(node: str) -> JsonDict:
    """Return eight GPUs as NVIDIA's DRA driver publishes them."""
    made = bodies.resource_slice(f"{node}-{NVIDIA}", NVIDIA, node, [f"gpu-{number}" for number in range(8)])
    for device in made["spec"]["devices"]:
        texts = {"type": "gpu", "uuid": f"GPU-{node}-{device['name']}", "productName": "NVIDIA H100 80GB HBM3"}
        device["attributes"] = {name: {"string": text} for name, text in texts.items()}
        device["capacity"] = {"memory": {"value": "81559Mi"}}
    return made


def nvidia_node(name: str) -> JsonDict:
    """Return a simulated node; its taint keeps Muster's scheduler off, which would only seem to run there."""
    labels = {"kubernetes.io/hostname": name} | ({f"{GPU}.present": "true"} if name in NVIDIA_NODES[::2] else {})
    room = {"cpu": "64", "memory": "512Gi", "pods": "110"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels, "annotations": {nodes.KWOK_ANNOTATION: nodes.KWOK_VALUE}},
        "spec": {"taints": [{"key": GPU, "effect": "NoSchedule"}]},
        "status": {"capacity": room, "allocatable": room},
    }


def kubectl(home: clusters.Cluster, objects: list[JsonDict], *words: str) -> None:
    """Run a command of kubectl on manifests."""
    home.kubectl(*words, "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def listed(home: clusters.Cluster, *words: str) -> list[JsonDict]:
    """Return what `kubectl get` lists."""
    items: list[JsonDict] = json.loads(home.kubectl("get", *words, "-o", "json", "--show-managed-fields"))["items"]
    return items


@dataclass(slots=True)
class Bystanders:
    """The workloads that are in the cluster; `running` has the UIDs of the pods that ran when it last settled."""

    home: clusters.Cluster
    plugin: device_plugin.DevicePlugin
    workloads: tuple[Workload, ...] = WORKLOADS
    running: frozenset[str] = frozenset()

    def pods(self) -> list[JsonDict]:
        return listed(self.home, "pods", "-A", "-l", WORKLOAD)

    def settle(self, deleted: frozenset[str] = frozenset()) -> None:
        """Wait until each pod that has room runs and kube-scheduler has refused the others; only `deleted` may have ended."""
        expected = collections.Counter[tuple[str, str]]()
        for each in self.workloads:
            expected.update({(each.name, "Running"): each.running, (each.name, "Unschedulable"): each.waiting})
        for _ in process.until(60, 0.5):
            pods = self.pods()
            found = collections.Counter((pod["metadata"]["labels"][WORKLOAD], state(pod)) for pod in pods)
            if found == expected:
                break
        assert found == expected, f"too many: {dict(found - expected)}; too few: {dict(expected - found)}"
        running = frozenset(pod["metadata"]["uid"] for pod in pods if state(pod) == "Running")
        assert self.running - running == deleted
        assert not any(status["restartCount"] for pod in pods for status in pod["status"].get("containerStatuses", ()))
        self.running = running

    def churn(self) -> None:
        """Delete half of the running pods of each Deployment, start the Job anew, and wait for their successors."""
        running = [pod for pod in self.pods() if state(pod) == "Running"]
        deleted: list[JsonDict] = []
        for each in self.workloads:
            own = [pod for pod in running if pod["metadata"]["labels"][WORKLOAD] == each.name]
            deleted += own if each is JOB else own[::2]
        names = [pod["metadata"]["name"] for pod in deleted if pod["metadata"]["namespace"] != JOB.space]
        self.home.kubectl("-n", SPACES[0], "delete", "pods", "--wait=false", *names)
        if JOB in self.workloads:  # it would wait ever longer before it replaces a deleted pod
            self.home.kubectl("-n", JOB.space, "delete", "job", JOB.name, "--cascade=foreground")
            kubectl(self.home, list(JOB.objects()), "apply")
        self.settle(frozenset(pod["metadata"]["uid"] for pod in deleted))

    def end(self, *workloads: Workload) -> None:
        """Delete workloads, and wait until their pods are gone."""
        names = {each.name for each in workloads}
        own = {pod["metadata"]["uid"] for pod in self.pods() if pod["metadata"]["labels"][WORKLOAD] in names}
        kubectl(self.home, [item for each in workloads for item in each.objects()], "delete")
        self.workloads = tuple(each for each in self.workloads if each not in workloads)
        self.settle(self.running & own)


def state(pod: JsonDict) -> str:
    """Return a pod's phase, or why it has no node."""
    if "deletionTimestamp" in pod["metadata"]:
        return "Terminating"
    reasons = (each.get("reason") for each in pod["status"].get("conditions", ()) if each["type"] == "PodScheduled")
    return str(next(reasons, None) or pod["status"]["phase"])


@contextlib.contextmanager
def present(home: clusters.Cluster) -> Iterator[Bystanders]:
    """Put the cluster to use, and take all of that away at the end."""
    path = hardware.nvml_state(home, PLUGIN_NODE)
    plugin = device_plugin.DevicePlugin(home, PLUGIN_NODE, {MIG: 4, GPU: 6})
    machines = [device_class(), *map(nvidia_node, NVIDIA_NODES), *map(nvidia_slice, NVIDIA_NODES)]
    with contextlib.ExitStack() as undo:
        undo.callback(path.write_bytes, path.read_bytes())
        hardware.halve(path, 0, busy=True)
        hardware.halve(path, 1, busy=False)
        undo.callback(plugin.remove)
        plugin.start()
        undo.callback(home.parts.stop, "kwok")
        kwok.start(home, without=("pod-complete",))
        undo.callback(kubectl, home, machines, "delete", "--ignore-not-found")
        kubectl(home, machines, "create")
        undo.callback(home.kubectl, "delete", "namespace", "--ignore-not-found", *SPACES)
        for space in SPACES:
            home.kubectl("create", "namespace", space)
        gangs.until("all nodes offer their GPUs", lambda: _ready(home))
        kubectl(home, [item for each in WORKLOADS for item in each.objects()], "apply")
        bystanders = Bystanders(home, plugin)
        bystanders.settle()
        yield bystanders


def _ready(home: clusters.Cluster) -> bool:
    found = {node["metadata"]["name"]: node for node in listed(home, "nodes")}
    offered = found[PLUGIN_NODE]["status"]["allocatable"]
    taints = {taint["key"] for node in found.values() for taint in node["spec"].get("taints", ())}
    return (offered.get(MIG), offered.get(GPU)) == ("4", "6") and taints == {GPU}
