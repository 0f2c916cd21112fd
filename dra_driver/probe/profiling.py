"""Activity of a GPU's engines, from NVML's GPU performance monitoring (GPM), which GPUs have from Hopper on.

NVML computes each value from two samples of the counters, so the last sample of each device is kept. No failure here
says anything about a GPU's health.
"""

import contextlib
import math
import threading
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

import pynvml  # type: ignore[import-untyped]

from dra_driver.probe import calls, probes

METRICS = (
    (pynvml.NVML_GPM_METRIC_GRAPHICS_UTIL, 100, 0.01),
    (pynvml.NVML_GPM_METRIC_ANY_TENSOR_UTIL, 100, 0.01),
    (pynvml.NVML_GPM_METRIC_DRAM_BW_UTIL, 100, 0.01),
    (pynvml.NVML_GPM_METRIC_PCIE_TX_PER_SEC, math.inf, 1 << 20),
    (pynvml.NVML_GPM_METRIC_PCIE_RX_PER_SEC, math.inf, 1 << 20),
)
"""For each field of `probes.Activity`: the metric, its highest value, and the factor from percent or MiB/s."""

MIN_INTERVAL_S = 0.2
"""NVML requires more than 100 ms between two samples."""


class _Taken(NamedTuple):
    at: float
    samples: Mapping[int, Any]
    activity: Mapping[int, probes.Activity]


_NOTHING = _Taken(-math.inf, {}, {})


class Profiler:
    """Keeps samples only while the driver holds its session; may be used from several threads.

    A thread removes the samples that it uses, so that no call of NVML, which may hang, is made under the lock.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._enabled = True
        self._taken: dict[str, _Taken] = {}

    def enable(self, enabled: bool) -> None:
        """Start or stop sampling, and free all samples. The session must be open."""
        with self._lock:
            self._enabled, dropped, self._taken = enabled, self._taken, {}
        for taken in dropped.values():
            _free(*taken.samples.values())

    def forget(self, gpu_uuid: str) -> None:
        """Free the samples of a GPU, because its next partition may reuse a number with other counters."""
        _free(*self._remove(gpu_uuid).samples.values())

    def activity(self, handle: Any, reading: probes.Reading) -> Mapping[int, probes.Activity]:
        """Return the activity since the previous call, as `Reading.activity` has it."""
        if not self._enabled or not calls.optional(
            lambda: pynvml.nvmlGpmQueryDeviceSupport(handle).isSupportedDevice, 0
        ):
            return {}
        taken = before = self._remove(reading.gpu_uuid)
        if time.monotonic() - before.at >= MIN_INTERVAL_S:
            devices = {number for number, _, _ in reading.parts} if reading.mig_mode else {probes.WHOLE_GPU}
            samples = {each: sample for each in devices if (sample := _sample(handle, each))}
            found = {each: _between(before.samples[each], samples[each]) for each in samples if each in before.samples}
            taken = _Taken(time.monotonic(), samples, found)
            _free(*before.samples.values())
        with self._lock:
            is_kept = self._enabled and self._taken.setdefault(reading.gpu_uuid, taken) is taken
        if not is_kept:
            _free(*taken.samples.values())
        return taken.activity

    def _remove(self, gpu_uuid: str) -> _Taken:
        with self._lock:
            return self._taken.pop(gpu_uuid, _NOTHING)


def _sample(handle: Any, device: int) -> Any:
    sample = calls.optional(pynvml.nvmlGpmSampleAlloc, None)
    if sample is None:
        return None
    try:
        if device == probes.WHOLE_GPU:
            return pynvml.nvmlGpmSampleGet(handle, sample)
        return pynvml.nvmlGpmMigSampleGet(handle, device, sample)
    except pynvml.NVMLError:
        _free(sample)
        return None


def _between(first: Any, second: Any) -> probes.Activity:
    request = pynvml.c_nvmlGpmMetricsGet_t(pynvml.NVML_GPM_METRICS_GET_VERSION, len(METRICS), first, second)
    answers = request.metrics[: len(METRICS)]
    for answer, (metric, _, _) in zip(answers, METRICS, strict=True):
        answer.metricId = metric
    if calls.optional(lambda: pynvml.nvmlGpmMetricsGet(request), None) is None:
        return probes.Activity()
    values = (
        # NVML can answer NaN, which fails the comparison.
        min(answer.value, most) * factor if answer.nvmlReturn == pynvml.NVML_SUCCESS and answer.value >= 0 else None
        for answer, (_, most, factor) in zip(answers, METRICS, strict=True)
    )
    return probes.Activity(*values)


def _free(*samples: Any) -> None:
    for sample in samples:
        with contextlib.suppress(pynvml.NVMLError):
            pynvml.nvmlGpmSampleFree(sample)
