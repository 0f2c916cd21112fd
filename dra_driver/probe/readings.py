"""Reads the health and utilisation of one GPU, and omits what the GPU does not support."""

import time
from collections.abc import Iterator
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.probe import calls, event_sets, probes
from dra_driver.probe.nvlinks import fabrics

ALL_LINKS = 0xFFFFFFFF
"""The scope of a field that is the sum over all NVLinks."""

FIELDS = (
    (pynvml.NVML_FI_DEV_GET_GPU_RECOVERY_ACTION, 0),
    (pynvml.NVML_FI_DEV_MEMORY_TEMP, 0),
    (pynvml.NVML_FI_DEV_PCIE_COUNT_TX_BYTES, 0),
    (pynvml.NVML_FI_DEV_PCIE_COUNT_RX_BYTES, 0),
    (pynvml.NVML_FI_DEV_NVLINK_THROUGHPUT_DATA_TX, ALL_LINKS),
    (pynvml.NVML_FI_DEV_NVLINK_THROUGHPUT_DATA_RX, ALL_LINKS),
)
"""With their scopes, in the order in which a reading takes them."""

CONTAINING = frozenset({(8, 0), (9, 0), (10, 0), (10, 3)})
"""Compute capabilities of the GPUs that contain memory errors: A30 and A100, H100, B200 and B300 with their relatives.

NVIDIA's guide to GPU memory errors has the table; GPUs with GDDR memory remap rows too, but use them until the reset.
"""


def take(answers: calls.Answers, uuid: str) -> probes.Reading:
    """Return the GPU's own readings. Its NVLinks are evaluated by comparison with those of other GPUs."""
    ask = answers.ask
    remap = ask("nvmlDeviceGetRemappedRows") or (None,) * 4
    retired = ask("nvmlDeviceGetRetiredPagesPendingStatus")
    total, used, reserved = _memory(answers)
    use = ask("nvmlDeviceGetUtilizationRates")
    fields = ask("nvmlDeviceGetFieldValues", list(FIELDS)) or ()
    values = {field.fieldId: field.value for field in fields if field.nvmlReturn == pynvml.NVML_SUCCESS}
    recovery, hot, sent, received, out, into = (values.get(number) for number, _ in FIELDS)
    linked_at = max((field.timestamp for field in fields if field.scopeId == ALL_LINKS), default=0)
    fabric = fabrics.read(answers)
    capability = ask("nvmlDeviceGetCudaComputeCapability")
    modes = ask("nvmlDeviceGetMigMode") or (None, None)
    return probes.Reading(
        uuid,
        ecc_corrected=ask("nvmlDeviceGetTotalEccErrors", 0, 0),
        ecc_uncorrected=ask("nvmlDeviceGetTotalEccErrors", 1, 0),
        contains_errors=None if capability is None else tuple(capability) in CONTAINING,
        remap_corrected=remap[0],
        remap_uncorrected=remap[1],
        remap_pending=_flag(remap[2]),
        remap_failed=_flag(remap[3]),
        retired_pages_pending=_flag(retired),
        recovery_action=int(recovery.uiVal) if recovery else None,
        fabric_state=fabric.state if fabric else None,
        fabric_status=fabric.status if fabric else None,
        fabric_health=fabric.health if fabric else None,
        fabric_mask=fabric.mask if fabric else None,
        clock_reasons=ask("nvmlDeviceGetCurrentClocksEventReasons"),
        memory_total=total,
        memory_used=used,
        memory_reserved=reserved,
        utilization=int(use.gpu) if use else None,
        memory_utilization=int(use.memory) if use else None,
        power_mw=ask("nvmlDeviceGetPowerUsage"),
        temperature=ask("nvmlDeviceGetTemperature", pynvml.NVML_TEMPERATURE_GPU),
        processes=tuple(_process(row) for row in ask("nvmlDeviceGetComputeRunningProcesses_v3") or ()),
        parts=tuple(_parts(answers, ask("nvmlDeviceGetMaxMigDeviceCount") or 0)),
        sm_mhz=ask("nvmlDeviceGetClockInfo", pynvml.NVML_CLOCK_SM),
        memory_mhz=ask("nvmlDeviceGetClockInfo", pynvml.NVML_CLOCK_MEM),
        memory_temperature=int(hot.uiVal) if hot else None,
        energy_mj=ask("nvmlDeviceGetTotalEnergyConsumption"),
        pcie_replays=ask("nvmlDeviceGetPcieReplayCounter"),
        pcie_tx=ask("nvmlDeviceGetPcieThroughput", pynvml.NVML_PCIE_UTIL_TX_BYTES),
        pcie_rx=ask("nvmlDeviceGetPcieThroughput", pynvml.NVML_PCIE_UTIL_RX_BYTES),
        pcie_tx_bytes=int(sent.ullVal) if sent else None,
        pcie_rx_bytes=int(received.ullVal) if received else None,
        encoder_utilization=(ask("nvmlDeviceGetEncoderUtilization") or (None,))[0],
        decoder_utilization=(ask("nvmlDeviceGetDecoderUtilization") or (None,))[0],
        nvlink_kib=int(out.ullVal) + int(into.ullVal) if out and into else None,
        nvlink_at_us=int(linked_at) or time.time_ns() // 1000,
        vgpu_licensed=_licensed(ask("nvmlDeviceGetGridLicensableFeatures")),
        mig_mode=_flag(modes[0]),
        mig_pending=_flag(modes[1]),
    )


def _flag(value: int | None) -> bool | None:
    return None if value is None else bool(value)


def _memory(answers: calls.Answers) -> tuple[int | None, int | None, int | None]:
    """Return total, used and reserved bytes.

    Only the second version of the structure keeps the reserved part out of the used one, as DCGM reports it.
    """
    memory = answers.ask("nvmlDeviceGetMemoryInfo", pynvml.nvmlMemory_v2)
    if memory is not None:
        return int(memory.total), int(memory.used), int(memory.reserved)
    memory = answers.ask("nvmlDeviceGetMemoryInfo")
    return (None, None, None) if memory is None else (int(memory.total), int(memory.used), None)


def _licensed(licences: Any) -> bool | None:
    """Return whether a vGPU is licensed, as DCGM reports it: not, where the system asks for no licences."""
    if licences is None:
        return None
    if not licences.isGridLicenseSupported:
        return False
    rows = licences.gridLicensableFeatures[: licences.licensableFeaturesCount]
    code = pynvml.NVML_GRID_LICENSE_FEATURE_CODE_VGPU
    return next((bool(row.featureState) for row in rows if row.featureCode == code), None)


def _parts(answers: calls.Answers, count: int) -> Iterator[tuple[int, int, int]]:
    """Yield GPU instance, bytes used and bytes in all of each MIG device, which its own handle has."""
    for index in range(count):
        part = calls.optional(lambda index=index: _part(answers.handle, index), None)  # type: ignore[misc]
        if part is not None:
            yield part


def _part(handle: Any, index: int) -> tuple[int, int, int]:
    device = pynvml.nvmlDeviceGetMigDeviceHandleByIndex(handle, index)
    memory = pynvml.nvmlDeviceGetMemoryInfo(device)
    return int(pynvml.nvmlDeviceGetGpuInstanceId(device)), int(memory.used), int(memory.total)


def _process(row: Any) -> tuple[int, int, int]:
    instance = row.gpuInstanceId if row.gpuInstanceId not in (None, event_sets.WHOLE) else -1
    return int(row.pid), int(row.usedGpuMemory or 0), int(instance)
