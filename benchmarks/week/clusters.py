"""The clusters of the benchmark. All have the Tenants and PriorityClasses of the guide for 16 nodes."""

import copy
import functools
import importlib.util
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).parents[2]
GUIDE = ROOT / "deploy/scheduler/small-cluster/teams.yaml"
GUIDE_GPUS = 128
RECOMMENDED = "deploy/chart/values-recommended.yaml"
DEAD_NODE_AFTER = "30s"
"""The default today. An earlier commit would leave the pods of the nodes that die during a week to Kubernetes."""

TEAMS, SERVING, NOTEBOOKS = ("vision", "speech"), "serving", "notebooks"


@dataclass(frozen=True)
class Cluster:
    """Racks of equal nodes.

    Attributes
    ----------
    largest : int
        The GPUs of the largest job.
    split_percent : int
        How much longer a job really runs across racks. Muster is not told.
    limits_lending : bool
        Whether the notebooks' Tenant gets ``lendingLimit: 0``.
    has_stream : bool
        Whether the second team submits a stream of small jobs, and the first all jobs of the trace.
    gpu_memory_gib : int
        The memory that an ordinary pod requests for each GPU. With 0, pods request so little that memory decides nothing.
    """

    name: str
    machine: str
    product: str
    racks: int
    rack_nodes: int
    node_gpus: int
    largest: int
    split_percent: int = 0
    limits_lending: bool = False
    has_stream: bool = False
    gpu_memory_gib: int = 0

    @property
    def gpus(self) -> int:
        return self.racks * self.rack_nodes * self.node_gpus

    @functools.cached_property
    def rack_of(self) -> dict[str, str]:
        """The rack of each node. As in a cloud, nodes with neighbouring names are in different racks."""
        return {f"n{number:02}": f"rack-{number % self.racks}" for number in range(self.racks * self.rack_nodes)}

    def slowdown(self, nodes: Iterable[str]) -> float:
        """Return a job's run time on some nodes, in multiples of that in one rack."""
        return 1 + self.split_percent / 100 * (len({self.rack_of[node] for node in nodes}) > 1)

    def tenants(self) -> list[dict[str, Any]]:
        """Return the guide's Tenants, with quotas in proportion to this cluster."""
        tenants = guide_objects("Tenant")
        for tenant in tenants:
            [quota] = tenant["spec"]["quotas"]
            quota.update({name: gpus * self.gpus // GUIDE_GPUS for name, gpus in quota.items()})
            if self.limits_lending and tenant["metadata"]["name"] == NOTEBOOKS:
                quota["lendingLimit"] = 0
        return tenants


SIXTEEN = Cluster("16-nodes", "hgx-h100", "NVIDIA-H100-80GB-HBM3", 1, 16, 8, largest=48)
LIMITED = replace(SIXTEEN, name="16-nodes-lending-limit", limits_lending=True)
NVL72 = Cluster("nvl72", "gb200-nvl72", "NVIDIA-GB200", 4, 18, 4, largest=64, split_percent=50)
STREAM = replace(SIXTEEN, name="16-nodes-stream", has_stream=True, gpu_memory_gib=250)
"""Its nodes have 256 GiB for each GPU."""

ALL = {cluster.name: cluster for cluster in (SIXTEEN, LIMITED, NVL72, STREAM)}


def guide_objects(kind: str) -> list[dict[str, Any]]:
    return [copy.deepcopy(item) for item in _documents(GUIDE) if item["kind"] == kind]


def scheduler_settings() -> dict[str, Any]:
    """Return the settings that differ from the defaults of the loaded scheduler, by their names in `Config`.

    The scheduler may be that of an earlier commit, whose recommended values set what is the default today.
    """
    sources = Path(importlib.util.find_spec("scheduler").origin).parents[1]
    flags = _documents(sources / RECOMMENDED)[0].get("scheduler", {}).get("settings", {})
    return {flag.replace("-", "_"): value for flag, value in flags.items()} | {"dead_node_after": DEAD_NODE_AFTER}


@functools.cache
def _documents(path: Path) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(path.read_text(encoding="utf-8")))
