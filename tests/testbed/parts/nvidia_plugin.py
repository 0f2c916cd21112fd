"""NVIDIA's own device plugin and GPU Feature Discovery on a real node, above the mock of NVML."""

import json
import os
import subprocess
from collections.abc import Mapping, Sequence

from scheduler.core.model import nodes
from tests.driver.hardware import library, machine
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.machine import process

MOUNTS = 'mount --bind "$1" /var/lib/kubelet && mount --bind "$2" /proc/driver && shift 2 && exec "$@"'
"""The plugin has no flag for the kubelet's folder, or for the file with the minor numbers of MIG devices."""


class NvidiaPlugin:
    """Serves the GPUs of `hardware` on the node of that name, with the MIG strategy `mixed`.

    `partitions` has the MIG profiles of some GPUs by index, the largest first. To inject a fault, give `state` to a
    function of `tests.driver.hardware.machine`, such as `xid`. A restart of the plugin makes all GPUs healthy again.
    """

    def __init__(
        self, home: clusters.Cluster, hardware: nodes.NodeTopology, partitions: Mapping[int, Sequence[str]]
    ) -> None:
        self.home, self.hardware, self.node = home, hardware, home.nodes[hardware.name]
        self.part, self._folder = f"nvidia-device-plugin-{hardware.name}", self.node.folder / "nvidia"
        self.state = machine.render(hardware, self._folder)
        self._env = {"LD_LIBRARY_PATH": str(library.folder()), "MUSTER_NVML_STATE": str(self.state)}
        self._devices = sum(len(partitions.get(gpu.index, ())) or 1 for gpu in hardware.gpus)
        capabilities = []
        for index, profiles in partitions.items():
            machine.partition(self.state, hardware.gpus[index], profiles)
            capabilities += [f"gpu{index}/gi{gi}/{ci}access" for gi in range(len(profiles)) for ci in ("", "ci0/")]
        minors = self._folder / "proc" / "nvidia-caps" / "mig-minors"
        minors.parent.mkdir(parents=True, exist_ok=True)
        minors.write_text("".join(f"{name} {minor}\n" for minor, name in enumerate(capabilities, 3)))

    def label(self) -> None:
        """Run GPU Feature Discovery once, and put its labels on the Node, as Node Feature Discovery would."""
        flags = (
            "--oneshot",
            "--use-node-feature-api=false",
            "--output-file=",
            "--no-timestamp",
            "--machine-type-file=",
        )
        argv, env = self._argv("gpu-feature-discovery", *flags), os.environ | self._env
        done = subprocess.run(argv, env=env, capture_output=True, text=True, timeout=patient(30), check=False)
        if done.returncode:
            raise process.Failed(f"gpu-feature-discovery ended with code {done.returncode}:\n{done.stderr[-2000:]}")
        self.home.kubectl("label", "node", self.node.name, "--overwrite", *done.stdout.split())

    def start(self) -> None:
        """Start the plugin, and wait until all its devices are allocatable."""
        argv = self._argv("nvidia-device-plugin")
        self.home.parts.start(self.part, argv, self._env, lambda: sum(self.allocatable().values()) == self._devices)

    def stop(self) -> None:
        self.home.parts.stop(self.part)

    def allocatable(self) -> dict[str, int]:
        """Return NVIDIA's resources in the Node's status."""
        status = json.loads(self.home.kubectl("get", "node", self.node.name, "-o", "json"))["status"]
        return {name: int(count) for name, count in status["allocatable"].items() if name.startswith("nvidia.com/")}

    def _argv(self, program: str, *flags: str) -> list[str]:
        mounted = ["unshare", "--mount", "sh", "-c", MOUNTS, "sh", str(self.node.root), str(self._folder / "proc")]
        return [*mounted, str(build.binary(program)), "--mig-strategy=mixed", *flags]
