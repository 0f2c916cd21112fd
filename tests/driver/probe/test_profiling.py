"""The DCGM_FI_PROF_* series come from GPM, for GPUs and for partitions, and no sample outlives its use."""

import ctypes
from collections.abc import Callable

import pynvml
import pytest

from dra_driver.metrics import rows
from dra_driver.probe import profiling
from tests.driver.hardware import machine, state
from tests.driver.metrics import samples
from tests.support import driver_readings
from tests.support.probe_rigs import (
    Rig,
    host_files,  # noqa: F401  a fixture
    rig,  # noqa: F401  a fixture
)

NAMES = ("GR_ENGINE_ACTIVE", "PIPE_TENSOR_ACTIVE", "DRAM_ACTIVE", "PCIE_TX_BYTES", "PCIE_RX_BYTES")


@pytest.fixture
def node(rig: Callable[..., Rig], monkeypatch: pytest.MonkeyPatch) -> Rig:  # noqa: F811
    """GPU 0 is in MIG mode, and GPU 1 is not."""
    monkeypatch.setattr(profiling, "MIN_INTERVAL_S", 0)
    return rig("hgx-h100", 580, range(1), count=2)


def exported(node: Rig, gpu: int) -> dict[tuple[str, str], float]:
    """Read a GPU, and return its values by name and partition."""
    uuid = node.machine.gpus[gpu].uuid
    found, reading = node.probe.discover(), node.probe.reading(uuid)
    assert not reading.failing
    instances = {uuid: node.probe.instances(uuid)} if reading.mig_mode else {}
    text = driver_readings.text(rows.NodeReadings(found, {uuid: reading}, instances=instances))
    return {
        (name, labels.get("GPU_I_ID", "")): round(value, 6)
        for name in NAMES
        for labels, value in samples.samples(text, f"DCGM_FI_PROF_{name}")
    }


def allocated() -> int:
    return ctypes.c_int.in_dll(pynvml.nvmlLib, "gpm_samples").value


def test_a_gpu_reports_the_time_between_two_readings(node: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    machine.change(node.path, 1, gpu_percent=40, memory_percent=25, pcie_tx=1024, pcie_rx=3072)
    assert not exported(node, 1)
    machine.change(node.path, 1, gpu_percent=80)
    wanted = [0.6, 0.3, 0.25, 1 << 20, 3 << 20]
    assert list(exported(node, 1).values()) == wanted
    monkeypatch.setattr(profiling, "MIN_INTERVAL_S", 3600)
    assert list(exported(node, 1).values()) == wanted, "too soon for another sample"


def test_each_partition_has_its_own_activity_and_inherits_none(node: Rig) -> None:
    probe, uuid = node.probe, node.machine.gpus[0].uuid
    busy, idle = (probe.create_compute_instance(probe.create_gpu_instance(uuid, 19, start)) for start in (0, 1))
    with state.changed(node.path) as mock:
        mock.gpu[0].gpu_percent, mock.gpu[0].processes, mock.gpu[0].process[0].gi = 70, 1, busy.gpu_instance
    exported(node, 0)
    active = {part: value for (name, part), value in exported(node, 0).items() if name == NAMES[0]}
    assert active == {str(busy.gpu_instance): 0.7, str(idle.gpu_instance): 0}
    probe.destroy_compute_instance(idle)
    probe.destroy_gpu_instance(idle)
    assert probe.create_compute_instance(probe.create_gpu_instance(uuid, 19, 2)).gpu_instance == idle.gpu_instance
    assert (NAMES[0], str(idle.gpu_instance)) not in exported(node, 0)


@pytest.mark.parametrize("call", ["QueryDeviceSupport", "SampleAlloc", "SampleGet", "MetricsGet"])
def test_a_failing_call_costs_only_these_series(node: Rig, call: str) -> None:
    before = allocated()
    exported(node, 1)
    machine.rule(node.path, f"nvmlGpm{call}", code=pynvml.NVML_ERROR_UNKNOWN)
    assert not exported(node, 1)
    machine.clear(node.path)
    exported(node, 1)
    assert exported(node, 1) and allocated() == before + 1


def test_no_sample_is_kept_while_the_gpus_are_released(node: Rig) -> None:
    before = allocated()
    exported(node, 1)
    node.probe.detach([node.machine.gpus[1].uuid])
    node.probe.wait(0)
    assert not exported(node, 1) and allocated() == before
    node.probe.detach([])
    node.probe.wait(0)
    assert not exported(node, 1) and exported(node, 1)


def test_an_a100_has_none(node: Rig) -> None:
    machine.change(node.path, 1, architecture=pynvml.NVML_DEVICE_ARCH_AMPERE)
    assert not exported(node, 1) and not exported(node, 1)
