"""A whole cluster in one folder: control plane, real nodes, simulated nodes, controllers."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Self

from tests.patience import patient
from tests.testbed import build, versions
from tests.testbed.machine import networks, process, sweep
from tests.testbed.parts import control, node, pki, sites

type Report = Callable[[str], None]
READY_S = patient(30)

TRY_APPLY = (
    *("apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict"),
    *("-f", "-", "-o", "name"),
)
"""Arguments of kubectl that have the API server judge manifests, every field of them, and change nothing."""


@dataclass(frozen=True, slots=True)
class Options:
    """What a cluster consists of; of the user `audited`, if one is named, the API server writes down every request.

    In a network of its own the cluster's pods can call its API server. Until the cluster is closed, the main thread and the
    programs that it starts are in that network.

    `gates` are feature gates beside those of ``versions.toml``; `old_etcd` is that of `build.control`.
    """

    version: str = versions.NEWEST
    real_nodes: int = 0
    scheduler: Mapping[str, Any] = field(default_factory=dict)
    audited: str = ""
    own_network: bool = False
    gates: tuple[str, ...] = ()
    old_etcd: bool = False


class Cluster:
    """A running cluster.

    `kubeconfig` is the administrator's; `parts` are its processes by name; `nodes` its real nodes by name; `authority` signs
    certificates that all of its programs trust. Whoever makes one closes it.
    """

    def __init__(
        self, options: Options = Options(), folder: Path | None = None, report: Report = lambda _: None
    ) -> None:
        self.options, self.report = options, report
        self.own_folder = folder is None
        self.folder = folder or Path(tempfile.mkdtemp(prefix="muster-"))
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        pinned = versions.kubernetes(options.version)
        self.kubernetes = replace(pinned, gates=(*pinned.gates, *options.gates))
        self.version = self.kubernetes.version
        self.authority = pki.Authority(self.folder / "pki")
        self.parts = process.Group(self.folder / "logs")
        self.bins = build.control(self.version, report, options.old_etcd)
        names = tuple(f"real-{index}" for index in range(options.real_nodes))
        self.site = sites.Site(self.folder, self.authority, self.parts, options.own_network)
        self.network = contextlib.ExitStack()
        self.control = control.ControlPlane(self.site, self.kubernetes, self.bins, names, options.audited)
        self.server, self.kubeconfig = self.control.server, self.control.kubeconfig()
        self.nodes = {name: self._node(name, index) for index, name in enumerate(names)}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> Self:
        """Start everything and return when all nodes are Ready; a failure leaves nothing running."""
        began = time.monotonic()
        try:
            if self.options.own_network:
                self.network.enter_context(networks.private())
            sweep.watch(self.folder, [node.cgroup for node in self.nodes.values()], self.own_folder)
            self.control.start(self.options.scheduler)
            self.report(f"control plane {self.version} ready in {time.monotonic() - began:.1f} s")
            for each in self.nodes.values():
                each.start()
            self.wait_ready(tuple(self.nodes))
            if self.nodes:
                self.report(f"{len(self.nodes)} real nodes ready in {time.monotonic() - began:.1f} s")
        except BaseException:
            self.close()
            raise
        return self

    def _node(self, name: str, index: int) -> node.Node:
        programs = node.programs(self.bins["kubelet"])
        config = self.control.kubeconfig(f"system:node:{name}")
        return node.Node(name, index, self.site.below(f"n{index}"), programs, config)

    def kubectl(self, *args: str, stdin: str | None = None, check: bool = True) -> str:
        """Run kubectl as the administrator and return what it printed; its complaint is in the error."""
        argv = [str(build.kubectl(self.report)), "--kubeconfig", str(self.kubeconfig), *args]
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=120, check=False)
        if check and done.returncode:
            raise process.Failed(f"kubectl {' '.join(args)}: {done.stderr.strip()}")
        return done.stdout

    def wait_ready(self, names: tuple[str, ...], deadline_s: float = READY_S) -> None:
        """Wait until these nodes are Ready, and notice a part that dies meanwhile."""
        ready: set[str] = set()
        for _ in process.until(deadline_s, 0.1):
            for part in self.parts.dead():
                raise process.Failed(f"{part.name} ended with code {part.popen.returncode}:\n{part.tail()}")
            if not names:
                return
            listed = json.loads(self.control.get("/api/v1/nodes"))["items"]
            ready = {item["metadata"]["name"] for item in listed if is_ready(item)}
            if ready >= set(names):
                return
        raise process.Failed(f"nodes not Ready within {deadline_s:g} s: {', '.join(sorted(set(names) - ready))}")

    def remove_simulated_nodes(self) -> None:
        """Stop kwok and delete all nodes, ResourceSlices and DeviceClasses, in a cluster without real nodes."""
        self.parts.stop("kwok")
        kinds = "nodes,leases,resourceslices,deviceclasses"  # the next kwok would wait for the Leases to expire
        self.kubectl("-n", "kube-node-lease", "delete", kinds, "--all", "--ignore-not-found", "--wait=false")

    def describe(self) -> dict[str, Any]:
        """Return what a person or a program wants to know of a running cluster."""
        return {
            "folder": str(self.folder),
            "version": self.version,
            "server": self.server,
            "kubeconfig": str(self.kubeconfig),
            "pid": os.getpid(),
            "options": asdict(self.options),
            "parts": {name: part.pid for name, part in self.parts.parts.items()},
            "nodes": list(self.nodes),
            "cgroups": [node.cgroup for node in self.nodes.values()],
        }

    def close(self) -> None:
        """Stop everything, nodes first, and remove the folder if it was made for this cluster."""
        for each in self.nodes.values():
            each.stop()
        self.parts.close()
        self.network.close()
        if self.own_folder:
            shutil.rmtree(self.folder, ignore_errors=True)


def is_ready(item: dict[str, Any]) -> bool:
    conditions = item["status"].get("conditions") or []
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)
