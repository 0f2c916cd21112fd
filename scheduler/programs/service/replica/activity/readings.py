"""Reads from Prometheus what the GPUs of each pod did in the last `WINDOW_S`."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from scheduler.programs.service.replica import prometheus_queries

WINDOW_S = 120
"""The range of each query. It holds two samples at Prometheus's default scrape interval."""

UTILISATION = {
    "DCGM_FI_DEV_GPU_UTIL": 1,
    "DCGM_FI_PROF_GR_ENGINE_ACTIVE": 100,
    "gpu_gfx_activity": 1,
    "amd_gpu_gfx_activity": 1,
}
"""Each metric with its factor to percent. Muster's driver uses dcgm-exporter's names. A MIG device has only the second."""

OTHER_WORK = {
    "DCGM_FI_DEV_ENC_UTIL": 1,
    "DCGM_FI_DEV_DEC_UTIL": 1,
    "DCGM_FI_DEV_MEM_COPY_UTIL": 1,
    "DCGM_FI_PROF_SM_ACTIVE": 100,
    "DCGM_FI_PROF_PIPE_TENSOR_ACTIVE": 100,
    "gpu_umc_activity": 1,
    "amd_gpu_umc_activity": 1,
}
"""Metrics that can show work, but not its absence."""

POWER = ("DCGM_FI_DEV_POWER_USAGE", "gpu_power_usage", "amd_gpu_power_usage")
MEMORY = ("DCGM_FI_DEV_FB_USED", "gpu_used_vram", "amd_gpu_used_vram")

POD = "namespace,pod,exported_namespace,exported_pod"
"""Unless a scrape honours the exporter's labels, the first two name the exporter's own pod."""

DEVICE = "UUID,GPU_I_ID,gpu_id,gpu_partition_id"


class Reading(NamedTuple):
    """The metrics of one pod in one window. Each but the counts is the highest value among its GPUs, or NaN if it is missing.

    Attributes
    ----------
    gpus : float
        How many GPUs have a current sample of their utilisation.
    peak, sustained : float
        A GPU's highest and lowest utilisation, in percent.
    moved_mib : float
        The difference between a GPU's highest and lowest use of memory.
    unused, unused_watts : float
        How many GPUs showed no utilisation, and the most that one of them drew.
    """

    gpus: float = 0
    peak: float = math.nan
    sustained: float = math.nan
    watts: float = math.nan
    moved_mib: float = math.nan
    unused: float = 0
    unused_watts: float = math.nan


def queries() -> dict[str, str]:
    """Return the PromQL for each field of `Reading`. Prometheus aggregates, so an answer has one series for each pod."""

    def over(function: str, metric: str) -> str:
        return f'{function}_over_time({metric}{{pod!=""}}[{WINDOW_S}s])'

    gpu = f"{POD},{DEVICE}"
    # A range includes series that have since gone stale, and an instant selector looks back five minutes.
    current = _highest((f"{name} >= 0 and {over('count', name)}" for name in UTILISATION), gpu)
    peaks = [f"{over('max', name)} * {factor}" for name, factor in (UTILISATION | OTHER_WORK).items()]
    watts, unused = [over("max", name) for name in POWER], f"{_highest(peaks, gpu)} == 0"
    return {
        "gpus": f"count by ({POD}) ({current})",
        "unused": f"count by ({POD}) ({unused})",
        "unused_watts": f"max by ({POD}) ({_highest(watts, gpu)} and {unused})",
        "peak": _highest(peaks),
        "sustained": _highest(f"{over('min', name)} * {factor}" for name, factor in UTILISATION.items()),
        "watts": _highest(watts),
        "moved_mib": _highest(f"{over('max', name)} - {over('min', name)}" for name in MEMORY),
    }


def _highest(terms: Iterable[str], by: str = POD) -> str:
    """Return the PromQL for the maximum of all terms. Each gets a label, because `or` drops series with equal labels."""
    distinct = (f'label_replace({term}, "term", "{number}", "", "")' for number, term in enumerate(terms))
    return f"max by ({by}) ({' or '.join(distinct)})"


async def fetch(server: prometheus_queries.Server) -> Mapping[str, Reading]:
    """Return the readings by ``namespace/name`` of the pod. Raises `QueryError`."""
    found: dict[str, dict[str, float]] = defaultdict(dict)
    for field, query in queries().items():
        for sample in await server.query(query):
            labels, value = sample.metric, sample.number
            pod = "/".join(labels.get(f"exported_{key}") or labels.get(key, "") for key in ("namespace", "pod"))
            if value is not None:
                found[pod][field] = max(value, found[pod].get(field, value))
    return {pod: Reading(**fields) for pod, fields in found.items()}
