"""The clusters of the benchmark, and what counts as a poor choice of devices on each."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple

from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog


class Pod(NamedTuple):
    """A pod with whole GPUs and NICs, or with one partition of the profile `mig`."""

    name: str
    arrives_s: float
    runs_s: float
    gpus: int
    nics: int = 0
    mig: str = ""


class Given(NamedTuple):
    """A pod's node, the indices of its devices, and the mask of its MIG partition's slices."""

    node: int
    gpus: tuple[int, ...]
    nics: tuple[int, ...] = ()
    slices: int = 0


type Verdict = Callable[[nodes.NodeTopology, Pod, Given], bool | None]
"""Returns whether a pod got poor devices, or None if the case does not count the pod."""


@dataclass(frozen=True, slots=True)
class Case:
    """A cluster of equal nodes. The expert's claim matches the `attribute`, and `nic_share` of the pods request a NIC."""

    name: str
    machine_model: str
    is_poor: Verdict | None
    attribute: str = ""
    nic_share: float = 0.0
    node_count: int = 16

    @property
    def is_mig(self) -> bool:
        """Whether the pods request MIG partitions, and are refused if they cannot start at once."""
        return self.is_poor is None

    def machine(self, name: str = "node") -> nodes.NodeTopology:
        made = catalog.build_node_of_model(self.machine_model, name)
        gpus = tuple(replace(gpu, mig_enabled=self.is_mig, mig_on_demand=self.is_mig) for gpu in made.gpus)
        return replace(made, gpus=gpus)


def fits_socket(machine: nodes.NodeTopology, gpus: int) -> bool:
    return gpus <= len(machine.gpus) // len(machine.sockets)


def _lacks_nvlink(machine: nodes.NodeTopology, pod: Pod, given: Given) -> bool | None:
    return not machine.nvlink_count_matrix()[given.gpus[0]][given.gpus[1]] if pod.gpus == 2 else None


def _spans_sockets(machine: nodes.NodeTopology, pod: Pod, given: Given) -> bool | None:
    sockets = {machine.sockets[machine.gpus[gpu].numa] for gpu in given.gpus}
    return len(sockets) > 1 if pod.gpus > 1 and fits_socket(machine, pod.gpus) else None


def _has_distant_nic(machine: nodes.NodeTopology, pod: Pod, given: Given) -> bool | None:
    sockets = {machine.sockets[machine.gpus[gpu].numa] for gpu in given.gpus}
    is_distant = any(machine.sockets[machine.nics[nic].numa] not in sockets for nic in given.nics)
    return is_distant if pod.nics and fits_socket(machine, pod.gpus) else None


NUMA = "resource.kubernetes.io/numaNode"

NVLINK = Case("two GPUs without NVLink", "a100-pcie-pairs", _lacks_nvlink, "gpu.muster.dev/nvlinkPair")
SOCKETS = Case("GPUs on two sockets", "hgx-h100", _spans_sockets, NUMA)
NICS = Case("NIC on the other socket", "l40s-8", _has_distant_nic, NUMA, nic_share=1 / 3)
MIG = Case("MIG demand refused", "hgx-h100", None, node_count=8)

ALL = {"nvlink": NVLINK, "sockets": SOCKETS, "nics": NICS, "mig": MIG}
