"""A fact that cannot be read never costs the device: each optional call fails in turn, with each code that the library has."""

import contextlib
from collections.abc import Callable
from dataclasses import replace

import pynvml
import pytest

from dra_driver.claims import prepared_claims
from dra_driver.device_sharing import mig_instances
from dra_driver.probe import probes
from tests.driver.hardware import library, machine
from tests.support.probe_rigs import (
    Rig,
    host_files,  # noqa: F401  a fixture
    names,
    rig,  # noqa: F401  a fixture
    sick,
)

CODES = tuple(value for name, value in vars(pynvml).items() if name.startswith("NVML_ERROR_"))
NEEDED = {"nvmlInitWithFlags", "nvmlShutdown", "nvmlErrorString", "nvmlDeviceGetCount_v2", "nvmlDeviceGetHandleByIndex_v2",
          "nvmlDeviceGetUUID", "nvmlDeviceGetPciInfo_v3"}  # fmt: skip
"""Without these there is no device to speak of."""
EVENTS = {"nvmlEventSetCreate", "nvmlEventSetFree", "nvmlEventSetWait_v2", "nvmlDeviceGetSupportedEventTypes",
          "nvmlDeviceRegisterEvents"}  # fmt: skip
UNNEEDED = {"nvmlDeviceGetVirtualizationMode", "nvmlDeviceGetMaxMigDeviceCount"}
"""For a partition."""


def test_all_codes_are_tried() -> None:
    assert {*range(1, 30), 999} - {5, 8, 11, 14, 17, 20, 21, 22} <= set(CODES)


def called(node: Rig) -> set[str]:
    """Return the functions of the library that discovery, readings and events call."""
    node.probe.discover()
    node.polled()
    node.probe.wait(0)
    node.probe._events.close()
    return set(pynvml._nvmlGetFunctionPointer_cache) - NEEDED


def facts(seen: probes.Discovered) -> list[tuple[object, ...]]:
    """Return what the devices in the slices are made from."""
    return [(gpu.name, gpu.uuid, gpu.pci_bus_id, gpu.mig_enabled, gpu.model.mig) for gpu in seen.topology.gpus]


@pytest.mark.parametrize("branch", library.BRANCHES)
def test_no_optional_call_costs_a_device(branch: int, rig: Callable[..., Rig]) -> None:  # noqa: F811
    """One GPU is in MIG mode, and all have NVLinks and a fabric. The newest branch has the others' calls, and tries all codes."""
    node = rig("hgx-h100", branch, range(1), count=3)
    whole, healthy = facts(node.probe.discover()), node.polled()
    functions = called(node)
    assert len(functions) > 35 and functions >= EVENTS
    codes = {*range(1, 31), 999, *CODES} if branch == library.BRANCHES[-1] else {2, 3, 9, 15, 25, 999}
    for function in sorted(functions):
        for code in codes:
            machine.clear(node.path)
            machine.rule(node.path, function, code=code)
            if function in EVENTS:
                events_fail(node, code)
                continue
            assert facts(node.probe.discover()) == whole, (function, code)
            assert sick(node.polled(healthy)) == {}, (function, code)


def events_fail(node: Rig, code: int) -> None:
    """Events may fail, but not the session; and they come again."""
    node.probe._events.close()
    assert not ends_session(node), code
    machine.clear(node.path)
    node.probe._events.close()
    node.probe.wait(0)
    machine.xid(node.path, 2, 31)
    assert [event.data for event in node.probe.wait(5)] == [31], code


def ends_session(node: Rig) -> bool:
    try:
        node.probe.wait(0)
    except probes.SessionEnded:
        return True
    except mig_instances.HardwareError:
        return False
    return False


def test_a_partition_is_made_and_removed_once_the_call_that_failed_works(rig: Callable[..., Rig]) -> None:  # noqa: F811
    """Whatever call fails, the kubelet hears why; nothing is left half made, and facts that no program needs refuse nothing."""
    node = rig("hgx-h100", 580, range(1), count=2)
    uuid, place = node.machine.gpus[0].uuid, prepared_claims.Partition("3g.40gb", 9, 4, 4)
    mig_instances.ensure(node.probe, uuid, place)
    mig_instances.destroy(node.probe, uuid, place)
    functions = set(pynvml._nvmlGetFunctionPointer_cache) - {"nvmlErrorString"}
    assert len(functions) > 15 and functions >= UNNEEDED
    for function in sorted(functions):
        for code in (3, 15, 999):
            for change in (mig_instances.ensure, mig_instances.destroy):
                machine.rule(node.path, function, code=code)
                with (
                    contextlib.nullcontext()
                    if function in UNNEEDED
                    else contextlib.suppress(mig_instances.HardwareError)
                ):
                    change(node.probe, uuid, place)
                machine.clear(node.path)
                change(node.probe, uuid, place)
                left = [(made.start, bool(made.uuid)) for made in node.probe.instances(uuid)]
                assert left == ([(4, True)] if change is mig_instances.ensure else []), (function, code)


@pytest.mark.parametrize("code", sorted({*range(1, 31), 999}))
def test_what_one_gpu_does_not_say_others_say_for_it(code: int, rig: Callable[..., Rig]) -> None:  # noqa: F811
    """At the very first discovery, when nothing is known from before."""
    node = rig("dgx-a100", 580, range(2))
    for function in ("nvmlDeviceGetMemoryInfo", "nvmlDeviceGetGpuInstancePossiblePlacements_v2", "nvmlDeviceGetArchitecture",
                     "nvmlDeviceGetCudaComputeCapability", "nvmlDeviceGetBrand"):  # fmt: skip
        machine.rule(node.path, function, code=code, gpu=0)
    seen = node.probe.discover()
    assert {gpu.model for gpu in seen.topology.gpus} == {replace(gpu.model) for gpu in node.machine.gpus}
    assert names(seen) == names(probes.Discovered(node.machine))


def test_a_lost_gpu_is_told_from_one_call_that_says_so(rig: Callable[..., Rig]) -> None:  # noqa: F811
    """Once attached, a GPU may still be found by its number when everything else says that it is lost."""
    node = rig("dgx-a100", 580)
    node.probe.discover()
    uuid = node.machine.gpus[3].uuid
    machine.rule(node.path, "nvmlDeviceGetPowerUsage", code=15, gpu=3)
    seen = node.probe.reading(uuid)
    assert not seen.lost and set(seen.failing) == {"nvmlDeviceGetPowerUsage"}
    machine.clear(node.path)
    for function in called(node) - EVENTS:
        if function.startswith("nvmlDevice"):
            machine.rule(node.path, function, code=15, gpu=3)
    assert node.probe.reading(uuid).lost
    assert sick(node.polled()) == {uuid: ["gpu-lost"]}
