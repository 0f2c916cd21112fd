"""Reads from Prometheus what the GPUs of each pod did in the last `WINDOW_S`."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from scheduler.service.replica import memory_uses

WINDOW_S = 120
"""The range of each query. It holds two samples at Prometheus's default scrape interval."""

UTILISATION = {
    "DCGM_FI_DEV_GPU_UTIL": 1,
    "DCGM_FI_PROF_GR_ENGINE_ACTIVE": 100,
    "gpu_gfx_activity": 1,
    "amd_gpu_gfx_activity": 1,
}
"""Each metric with its factor to percent. Muster's driver uses dcgm-exporter's names. A MIG device has only the second."""

VIDEO = {"DCGM_FI_DEV_ENC_UTIL": 1, "DCGM_FI_DEV_DEC_UTIL": 1}
POWER = ("DCGM_FI_DEV_POWER_USAGE", "gpu_power_usage", "amd_gpu_power_usage")
MEMORY = ("DCGM_FI_DEV_FB_USED", "gpu_used_vram", "amd_gpu_used_vram")

POD = "namespace,pod,exported_namespace,exported_pod"
"""Unless a scrape honours the exporter's labels, the first two name the exporter's own pod."""

DEVICE = "UUID,GPU_I_ID,gpu_id,gpu_partition_id"


class Reading(NamedTuple):
    """The metrics of one pod in one window. Each but `gpus` is the highest value among its GPUs, or NaN if it is missing.

    Attributes
    ----------
    gpus : float
        How many GPUs have a current sample of their utilisation.
    peak, sustained : float
        A GPU's highest and lowest utilisation, in percent.
    moved_mib : float
        The difference between a GPU's highest and lowest use of memory.
    """

    gpus: float = 0
    peak: float = math.nan
    sustained: float = math.nan
    watts: float = math.nan
    moved_mib: float = math.nan


def queries() -> dict[str, str]:
    """Return the PromQL for each field of `Reading`. Prometheus aggregates, so an answer has one series for each pod."""

    def over(function: str, metric: str) -> str:
        return f'{function}_over_time({metric}{{pod!=""}}[{WINDOW_S}s])'

    # A range includes series that have since gone stale, and an instant selector looks back five minutes.
    current = _highest((f"{name} >= 0 and {over('count', name)}" for name in UTILISATION), f"{POD},{DEVICE}")
    return {
        "gpus": f"count by ({POD}) ({current})",
        "peak": _highest(f"{over('max', name)} * {factor}" for name, factor in (UTILISATION | VIDEO).items()),
        "sustained": _highest(f"{over('min', name)} * {factor}" for name, factor in UTILISATION.items()),
        "watts": _highest(over("max", name) for name in POWER),
        "moved_mib": _highest(f"{over('max', name)} - {over('min', name)}" for name in MEMORY),
    }


def _highest(terms: Iterable[str], by: str = POD) -> str:
    """Return the PromQL for the maximum of all terms. Each gets a label, because `or` drops series with equal labels."""
    distinct = (f'label_replace({term}, "term", "{number}", "", "")' for number, term in enumerate(terms))
    return f"max by ({by}) ({' or '.join(distinct)})"


async def fetch(url: str) -> Mapping[str, Reading]:
    """Return the readings by ``namespace/name`` of the pod. Raises one of `memory_uses.FAILED`."""
    found: dict[str, dict[str, float]] = defaultdict(dict)
    for field, query in queries().items():
        for sample in await memory_uses.query(url, query):
            labels, value = sample.metric, float(sample.value[1])
            pod = "/".join(labels.get(f"exported_{key}") or labels.get(key, "") for key in ("namespace", "pod"))
            if math.isfinite(value):
                found[pod][field] = max(value, found[pod].get(field, value))
    return {pod: Reading(**fields) for pod, fields in found.items()}
