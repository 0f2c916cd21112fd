"""Changes of modes through the stand-in library behave as nvml.h documents them, with every branch."""

import os
from collections.abc import Callable

import pynvml
import pytest

from tests.driver.hardware import library, machine
from tests.support.probe_rigs import (
    Rig,
    host_files,  # noqa: F401  a fixture
    rig,  # noqa: F401  a fixture
)

GPU = 1
PASSTHROUGH = 1


def set_mode(mode: int) -> int:
    """Return the status of the activation."""
    return int(pynvml.nvmlDeviceSetMigMode(pynvml.nvmlDeviceGetHandleByIndex(GPU), mode))


def modes() -> list[int]:
    """Return the mode now, and the pending one."""
    return list(pynvml.nvmlDeviceGetMigMode(pynvml.nvmlDeviceGetHandleByIndex(GPU)))


@pytest.mark.parametrize("branch", library.BRANCHES)
def test_mig_mode_waits_until_nobody_else_uses_the_gpu(branch: int, rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("dgx-a100", branch)
    assert (set_mode(1), modes()) == (pynvml.NVML_SUCCESS, [1, 1])
    node.probe.create_gpu_instance(node.machine.gpus[GPU].uuid, 19, 0)
    with machine.state.changed(node.path) as nvml:
        other = nvml.client[machine.state.MAX_CLIENTS - 1]
        other.pid, other.attached = os.getppid(), 1 << GPU
    assert (set_mode(0), modes()) == (pynvml.NVML_ERROR_IN_USE, [1, 0])
    with machine.state.changed(node.path) as nvml:
        nvml.client[machine.state.MAX_CLIENTS - 1].attached = 0
    assert (set_mode(0), modes()) == (pynvml.NVML_SUCCESS, [0, 0])
    assert (set_mode(1), node.probe.instances(node.machine.gpus[GPU].uuid)) == (pynvml.NVML_SUCCESS, [])


def test_a_virtual_machine_has_to_reboot_for_another_mode(rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("dgx-a100", library.BRANCHES[-1])
    machine.change(node.path, GPU, virtualization=PASSTHROUGH)
    assert pynvml.nvmlDeviceGetVirtualizationMode(pynvml.nvmlDeviceGetHandleByIndex(GPU)) == PASSTHROUGH
    assert (set_mode(1), modes()) == (pynvml.NVML_ERROR_RESET_REQUIRED, [0, 1])


@pytest.mark.parametrize(
    ("kind", "mode", "user", "code"),
    [
        ("dgx-a100", 2, 0, pynvml.NVML_ERROR_INVALID_ARGUMENT),
        ("dgx-1v", 1, 0, pynvml.NVML_ERROR_NOT_SUPPORTED),
        ("dgx-a100", 1, 1, pynvml.NVML_ERROR_NO_PERMISSION),
    ],
)
def test_a_mode_that_cannot_be_is_refused(
    kind: str,
    mode: int,
    user: int,
    code: int,
    rig: Callable[..., Rig],  # noqa: F811
) -> None:
    node = rig(kind, library.BRANCHES[-1])
    if user:
        machine.unprivileged(node.path)
    with pytest.raises(pynvml.NVMLError) as refused:
        set_mode(mode)
    assert refused.value.value == code
