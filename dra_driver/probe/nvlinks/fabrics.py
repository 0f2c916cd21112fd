"""The NVLink fabric that a GPU is registered with, whichever structure the branch of its driver knows.

nvml.h: the third version of the structure came with CUDA 13.0 (branch 580), the second with 12.4 (550); before that there is a
function without versions.
"""

import ctypes
from dataclasses import dataclass
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.probe import calls

COMPLETED = 3
PARTITION, UNASSIGNED = 12, 2
"""Shift of the two bits of the health mask that say whether the GPU is in an NVLink partition, and their value if not."""

FORMS = (
    ("nvmlDeviceGetGpuFabricInfoV", pynvml.c_nvmlGpuFabricInfo_v3_t),
    ("nvmlDeviceGetGpuFabricInfoV", pynvml.c_nvmlGpuFabricInfo_v2_t),
    ("nvmlDeviceGetGpuFabricInfo", pynvml.c_nvmlGpuFabricInfo_t),
)
"""Newest first."""
HEALTH = "nvmlGpuFabricInfo_v3_t.healthSummary"
"""Stands among the facts that are not available, where a GPU has a fabric and its driver only an older form."""


@dataclass(frozen=True, slots=True)
class Fabric:
    """The state of a GPU's registration; None where the branch has no such field.

    Attributes
    ----------
    status : int
        An error of the library, if the state is completed.
    """

    state: int
    status: int
    cluster: str
    clique: int
    mask: int | None = None
    health: int | None = None

    @property
    def completed(self) -> bool:
        return self.state == COMPLETED and self.status == pynvml.NVML_SUCCESS


def read(answers: calls.Answers) -> Fabric | None:
    """Return the fabric of a GPU; None where it has none, or where no form of the question is answered."""
    reasons: dict[str, str] = {}
    for name, structure in FORMS:
        info = structure()
        own = calls.Answers(answers.handle)
        if own.ask(name, ctypes.byref(info)) == pynvml.NVML_SUCCESS:
            fabric = _fabric(info)
            if fabric.state and fabric.health is None:
                answers.unavailable[HEALTH] = pynvml.NVML_ERROR_ARGUMENT_VERSION_MISMATCH
            return fabric
        reasons |= own.failing
    answers.failing.update(reasons)
    return None


def _fabric(info: Any) -> Fabric:
    return Fabric(
        int(info.state),
        int(info.status),
        bytes(info.clusterUuid).hex(),
        int(info.cliqueId),
        int(info.healthMask) if hasattr(info, "healthMask") else None,
        int(info.healthSummary) if hasattr(info, "healthSummary") else None,
    )


def identity(fabric: Fabric | None) -> str:
    """Return cluster and clique of a completed fabric; "" where there is none, where it ends at this machine, or at the GPU."""
    if fabric is None or not fabric.completed or not fabric.cluster.strip("0"):
        return ""
    if (fabric.mask or 0) >> PARTITION & 3 == UNASSIGNED:
        return ""
    cluster = fabric.cluster
    parts = (cluster[:8], cluster[8:12], cluster[12:16], cluster[16:20], cluster[20:])
    return f"{'-'.join(parts)}.{fabric.clique}"
