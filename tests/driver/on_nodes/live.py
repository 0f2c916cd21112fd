"""The driver as a process on a real node of the testbed, above the stand-ins for NVML and the host's files."""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import nodes
from tests.driver.hardware import library, machine, state, sysfs
from tests.driver.metrics import samples
from tests.testbed import bodies, clusters, fixtures
from tests.testbed.machine import process
from tests.testbed.parts import kubeconfig, node

DRIVER = "gpu.muster.dev"
DEPLOY = Path(__file__).parents[3] / "deploy/driver"
SPACE, ACCOUNT = "muster-system", "muster-dra-driver"
SLICES = paths.of(paths.RESOURCE, "resourceslices")
REGISTERED = "the kubelet has registered the driver"


def wait(what: str, check: Callable[[], Any], deadline_s: float = 30.0) -> Any:
    """Return the first true answer of `check`; without one within the deadline, fail with the last."""
    answer: Any = None
    for _ in process.until(deadline_s, 0.05):
        answer = check()
        if answer:
            return answer
    raise AssertionError(f"{what}: not within {deadline_s:g} s; last answer: {answer!r}")


@dataclass
class Driver:
    """The drivers of one node: at most one for each pod UID. `state` is the file of the NVML stand-in, `branch` its branch."""

    home: clusters.Cluster
    node: node.Node
    machine: nodes.NodeTopology
    folder: Path
    running: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)
    kubeconfig: Path | None = None
    """Of the account that the driver has, where it is not the administrator's."""
    branch: int = library.BRANCH

    def __post_init__(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        self.root, self.log = self.folder / "root", self.folder / "driver.log"
        sysfs.render(self.machine, self.root)
        self.state = machine.render(self.machine, self.folder)
        for name in sysfs.LIBRARIES:
            (self.root / name).rename(self.root / self.of_branch(name))
        version = self.root / "proc/driver/nvidia/version"
        version.write_text(self.of_branch(version.read_text()))

    def of_branch(self, text: str) -> str:
        """Return a text about the GPU driver, such as the name of a file, with the release of this node's branch."""
        return text.replace(machine.DRIVER, library.RELEASES[self.branch][0])

    @property
    def plugins(self) -> Path:
        return self.node.root / "plugins"

    @property
    def checkpoint(self) -> Path:
        return self.plugins / DRIVER / "checkpoint.json"

    def argv(self, pod_uid: str = "") -> list[str]:
        options = {
            "node-name": self.node.name,
            "kubeconfig": self.kubeconfig or self.home.kubeconfig,
            "registry": self.node.root / "plugins_registry",
            "plugins": self.plugins,
            "pod-resources": self.node.root / "pod-resources/kubelet.sock",
            "cdi": self.node.cdi,
            "root": self.root,
            "host-root": self.root,
            "health-s": 0.5,
            "discover-s": 2,
            "pod-uid": pod_uid,
        }
        given = [f"--{name}={value}" for name, value in options.items() if value != ""]
        return [sys.executable, "-c", "from dra_driver import cli; cli.main()", "run", *given]

    def environment(self) -> dict[str, str]:
        return os.environ | {"LD_LIBRARY_PATH": str(library.folder(self.branch)), "MUSTER_NVML_STATE": str(self.state)}

    def start(self, pod_uid: str = "", deadline_s: float = 30.0) -> float:
        """Start an instance, return after how many seconds the kubelet had registered it."""
        began, before = time.monotonic(), self.log_text(pod_uid).count(REGISTERED)
        with self.log_of(pod_uid).open("ab") as log:
            self.running[pod_uid] = subprocess.Popen(self.argv(pod_uid), stdout=log, stderr=log, env=self.environment())
        wait("registration", lambda: self._registered(pod_uid, before), deadline_s)
        return time.monotonic() - began

    def _registered(self, pod_uid: str, before: int) -> bool:
        code = self.running[pod_uid].poll()
        assert code is None, f"the driver ended with code {code}:\n{self.log_text(pod_uid)[-4000:]}"
        return self.log_text(pod_uid).count(REGISTERED) > before

    def log_of(self, pod_uid: str) -> Path:
        """Return the log of the instance of a pod; what has no pod UID writes into `log`."""
        return self.log.with_name(f"driver-{pod_uid}.log") if pod_uid else self.log

    def log_text(self, pod_uid: str = "") -> str:
        log = self.log_of(pod_uid)
        return log.read_text() if log.exists() else ""

    def calls(self, pod_uid: str, method: str) -> list[JsonDict]:
        """Return the records of an instance about calls that ended, oldest first."""
        records = [json.loads(line) for line in self.log_text(pod_uid).splitlines() if line.startswith("{")]
        return [record for record in records if record["event"] == "call ended" and record["method"] == method]

    def resident(self, pod_uid: str = "") -> float:
        """Return the resident memory of an instance, MiB."""
        return psutil.Process(self.running[pod_uid].pid).memory_info().rss / 2**20

    def kill(self, pod_uid: str = "") -> None:
        """End an instance with SIGKILL."""
        child = self.running.pop(pod_uid)
        child.kill()
        child.wait(10)

    def stop(self, pod_uid: str = "", deadline_s: float = 25.0) -> None:
        """End an instance with SIGTERM; its exit code must be 0."""
        child = self.running.pop(pod_uid)
        child.terminate()
        assert child.wait(deadline_s) == 0, self.log_text(pod_uid)[-3000:]

    def close(self) -> None:
        for pod_uid in list(self.running):
            self.kill(pod_uid)

    def arrive(self, deadline_s: float = 30.0) -> None:
        """Start on a node of which no earlier test has a device any more.

        A pod that finds none is tried again by kube-scheduler 1.34 when a claim is given back, but not when it is deleted.
        """
        self.start(deadline_s=deadline_s)
        wait("no claim of an earlier test holds a device of the node", lambda: not self._held(), 90)

    def _held(self) -> list[str]:
        """Return the claims that have devices of the node."""
        claims = json.loads(self.home.kubectl("get", "resourceclaims", "-A", "-o", "json"))["items"]
        given = {item["metadata"]["name"]: (item.get("status") or {}).get("allocation") or {} for item in claims}
        return [
            name
            for name, had in given.items()
            if any(row["pool"] == self.node.name for row in (had.get("devices") or {}).get("results") or ())
        ]

    def leave(self) -> None:
        """End everything and take the slices away, so that no later pod gets devices that nobody prepares."""
        self.close()
        # The next machine of this node has GPUs with the same UUIDs: its links are not those that these had.
        (self.plugins / DRIVER / "faults.json").unlink(missing_ok=True)
        self.home.kubectl("delete", "resourceslices", f"--field-selector=spec.nodeName={self.node.name}")

    def slices(self) -> list[JsonDict]:
        """Return the slices of this node in the order of their names."""
        text = self.home.kubectl("get", "resourceslices", "-o", "json")
        ours = [item for item in json.loads(text)["items"] if item["spec"].get("nodeName") == self.node.name]
        return sorted(
            (item for item in ours if item["spec"]["driver"] == DRIVER), key=lambda item: str(item["metadata"]["name"])
        )

    def devices(self) -> dict[str, JsonDict]:
        """Return the published devices by name."""
        return {device["name"]: device for item in self.slices() for device in item["spec"].get("devices") or ()}

    def prepared(self) -> dict[str, JsonDict]:
        """Return what the checkpoint has, by the UID of the claim."""
        if not self.checkpoint.exists():
            return {}
        claims: dict[str, JsonDict] = json.loads(self.checkpoint.read_text())["contents"]["claims"]
        return claims


def text(obj: JsonDict) -> str:
    return json.dumps(obj)


def create(space: fixtures.Space, *objs: JsonDict) -> None:
    space.kubectl("create", "-f", "-", stdin="\n---\n".join(json.dumps(obj) for obj in objs))


def request(class_name: str, cel: str = "", count: int = 1, constraint: str = "", **more: Any) -> JsonDict:
    """Return the body of a claim with one request."""
    spec = bodies.claim_spec(class_name, count)
    exactly = spec["devices"]["requests"][0]["exactly"]
    exactly.update(more)
    if cel:
        exactly["selectors"] = [{"cel": {"expression": cel}}]
    if constraint:
        spec["devices"]["constraints"] = [{"matchAttribute": constraint}]
    return spec


def claim(name: str, spec: JsonDict) -> JsonDict:
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": {"name": name},
        "spec": spec,
    }


def pod_object(space: fixtures.Space, name: str) -> JsonDict:
    text = space.kubectl("get", "pod", name, "-o", "json", "--ignore-not-found")
    obj: JsonDict = json.loads(text) if text.strip() else {}
    return obj


def pod(driver: Driver, name: str, claim_name: str, **spec: Any) -> JsonDict:
    """Return a pod on the driver's node with a claim, whose container tries to open each GPU of the node."""
    made = bodies.pod(name, ["run"], driver.node.name, claims=[claim_name], **spec)
    tried = ",".join(f"195:{gpu.index}" for gpu in driver.machine.gpus)
    made["spec"]["containers"][0]["env"].append({"name": "PROBE", "value": tried})
    return made


def phase(space: fixtures.Space, name: str) -> str:
    return str((pod_object(space, name).get("status") or {}).get("phase", ""))


def running(space: fixtures.Space, *names: str, deadline_s: float = 60.0) -> None:
    for name in names:
        wait(f"pod {name} runs", lambda name=name: phase(space, name) == "Running", deadline_s)


def restarts(space: fixtures.Space, name: str) -> int:
    containers = (pod_object(space, name).get("status") or {}).get("containerStatuses") or ()
    return sum(container["restartCount"] for container in containers)


def report(on: node.Node, space: fixtures.Space, name: str, restart: int = 0) -> JsonDict:
    """Return what the container of a pod said about itself when it started, the first or a later time."""
    printed = wait(f"report {restart} of {name}", lambda: on.pod_log(space.name, name, restart=restart), 20)
    parsed: JsonDict = json.loads(printed.splitlines()[0])
    return parsed


def chosen(space: fixtures.Space, claim_name: str) -> list[str]:
    """Return the devices of an allocated claim."""
    obj = json.loads(space.kubectl("get", "resourceclaim", claim_name, "-o", "json"))
    return [result["device"] for result in obj["status"]["allocation"]["devices"]["results"]]


def delete(space: fixtures.Space, *names: str) -> None:
    space.kubectl("delete", "pod", *names, "--wait=true", "--timeout=60s")


def classes(names: Sequence[str]) -> list[JsonDict]:
    return [bodies.device_class(name, DRIVER) for name in names]


def claim_object(space: fixtures.Space, name: str) -> JsonDict:
    obj: JsonDict = json.loads(space.kubectl("get", "resourceclaim", name, "-o", "json"))
    return obj


def claim_status(space: fixtures.Space, name: str) -> JsonDict:
    status: JsonDict = claim_object(space, name).get("status") or {}
    return status


def claim_uid(space: fixtures.Space, name: str) -> str:
    return str(claim_object(space, name)["metadata"]["uid"])


def taints(driver: Driver, device: str) -> list[str]:
    """Return the keys of the taints that a device is published with."""
    return [taint["key"] for taint in driver.devices().get(device, {}).get("taints") or ()]


def health(space: fixtures.Space, name: str) -> list[tuple[str, str]]:
    """Return health and message of each device in a pod's status."""
    containers = (pod_object(space, name).get("status") or {}).get("containerStatuses") or ()
    return [
        (resource.get("health", ""), resource.get("message", ""))
        for container in containers
        for status in container.get("allocatedResourcesStatus") or ()
        for resource in status.get("resources") or ()
    ]


def complete(items: Sequence[JsonDict]) -> bool:
    """Return whether these slices are a whole pool of one generation."""
    pools = [item["spec"]["pool"] for item in items]
    return bool(pools) and len(pools) == pools[0]["resourceSliceCount"] and len({p["generation"] for p in pools}) == 1


async def gap(driver: Driver, before: Sequence[JsonDict], deadline_s: float = 60.0) -> float:
    """Return how long the node was without a complete pool, from the last look that saw an old slice."""
    old = {item["metadata"]["uid"] for item in before}
    last = time.monotonic()
    async with await client.Client.connect(driver.home.kubeconfig) as api, asyncio.timeout(deadline_s):
        while True:
            began = time.monotonic()
            items, _ = await api.list(SLICES, fieldSelector=f"spec.nodeName={driver.node.name}")
            uids = {item["metadata"]["uid"] for item in items}
            if complete(items) and not old & uids:
                return time.monotonic() - last
            if uids & old:
                last = began
            await asyncio.sleep(0.02)


def counted(driver: Driver) -> dict[str, float]:
    """Return how many calls to the driver the node's kubelet counted since it started, by how they ended."""
    metrics = driver.node.metrics()
    counts: dict[str, float] = {}
    for labels, value in samples.samples(metrics, "dra_grpc_operations_duration_seconds_count", driver_name=DRIVER):
        counts[labels["grpc_status_code"]] = counts.get(labels["grpc_status_code"], 0) + value
    return counts


def account(home: clusters.Cluster, node_name: str, folder: Path) -> Path:
    """Apply the driver's roles, policy and classes, and return the kubeconfig of its account on a node."""
    for file in ("namespace", "rbac", "policy", "classes"):
        home.kubectl("apply", "-f", str(DEPLOY / f"{file}.yaml"))
    owner = bodies.pod(f"driver-on-{node_name}", node=node_name)
    owner["spec"]["serviceAccountName"] = ACCOUNT
    home.kubectl("-n", SPACE, "apply", "-f", "-", stdin=text(owner))
    bound = "jsonpath={.spec.nodeName}"
    name = owner["metadata"]["name"]
    wait("the account's pod is on its node", lambda: home.kubectl("-n", SPACE, "get", "pod", name, "-o", bound))
    token = home.kubectl(
        "-n", SPACE, "create", "token", ACCOUNT, "--bound-object-kind=Pod", f"--bound-object-name={name}"
    )
    path = folder / "account.kubeconfig"
    kubeconfig.write(path, home.server, home.authority.ca, token.strip())
    may = ("auth", "can-i", "list", "resourceslices", f"--as=system:serviceaccount:{SPACE}:{ACCOUNT}")
    wait("its role is known", lambda: home.kubectl(*may, check=False).startswith("yes"))
    return path


def instances(driver: Driver) -> dict[str, tuple[int, int]]:
    """Return the MIG devices that exist: GPU and number of the GPU instance by UUID."""
    with state.changed(driver.state) as nvml:
        return {
            row.uuid.decode(): (index, number)
            for index, gpu in enumerate(nvml.gpu[: nvml.gpus])
            for number, row in enumerate(gpu.instance)
            if row.used and row.ci >= 0
        }


def forget_instances(driver: Driver) -> None:
    """Take all MIG devices away, as a reboot does."""
    with state.changed(driver.state) as nvml:
        for gpu in nvml.gpu[: nvml.gpus]:
            for row in gpu.instance:
                row.used, row.ci, row.uuid = 0, -1, b""
