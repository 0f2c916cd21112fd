"""GPUs that do not answer, or no longer say something: they are kept from new work, and no fault ends by silence."""

from collections.abc import Callable
from pathlib import Path

import pynvml
import pytest

from dra_driver.health import model
from dra_driver.probe import probes
from tests.driver import host
from tests.driver.hardware import machine
from tests.support.probe_rigs import (
    Rig,
    host_files,  # noqa: F401  a fixture
    rig,  # noqa: F401  a fixture
)

NEW_BRANCH = 580


def taints(known: dict[str, model.Health]) -> dict[str, list[tuple[str, str]]]:
    """Return kind and effect of each fault, by the last character of the UUID."""
    return {
        uuid[-1]: [(fault.kind, fault.taint[2]) for fault in health.faults.values()]
        for uuid, health in known.items()
        if health.faults
    }


@pytest.mark.parametrize("code", [2, 8, 11, 16, 999])
@pytest.mark.parametrize("function", ["nvmlDeviceGetHandleByIndex_v2", "*"])
def test_a_gpu_that_cannot_be_reached_gets_no_work(
    function: str,
    code: int,
    rig: Callable[..., Rig],  # noqa: F811
) -> None:
    node = rig("hgx-h100", NEW_BRANCH)
    node.probe.discover()
    known = node.polled()
    machine.rule(node.path, function, code=code, gpu=3)
    known = node.polled(known)
    assert taints(known) == {"3": [("unmonitored", "NoSchedule")]}
    uuid = node.machine.gpus[3].uuid
    assert known[uuid].needs_reset == (code == pynvml.NVML_ERROR_RESET_REQUIRED)
    machine.clear(node.path)
    assert taints(node.polled(known)) == {}


BASIC = ("nvmlDeviceGetMemoryInfo", "nvmlDeviceGetMemoryInfo_v2", "nvmlDeviceGetUtilizationRates", "nvmlDeviceGetPowerUsage",
         "nvmlDeviceGetTemperature", "nvmlDeviceGetTemperatureV")  # fmt: skip


@pytest.mark.parametrize(("code", "value"), [(16, "reset-required"), (999, "unreachable"), (15, "unreachable")])
@pytest.mark.parametrize("mig", [range(0), range(8)])
def test_a_gpu_that_is_found_but_says_nothing_of_its_state_gets_no_work(
    mig: range,
    code: int,
    value: str,
    rig: Callable[..., Rig],  # noqa: F811
) -> None:
    """As after XID 62 or 119, also where they happened before the driver's start."""
    node = rig("hgx-h100", NEW_BRANCH, mig)
    for function in BASIC:
        machine.rule(node.path, function, code=code, gpu=3)
    node.probe.discover()
    known = node.polled()
    assert taints(known) == {"3": [("unmonitored", "NoSchedule")]}
    assert known[node.machine.gpus[3].uuid].faults["unmonitored"].value == value
    machine.clear(node.path)
    assert taints(node.polled(known)) == {}


def test_the_end_of_a_required_reset_ends_the_faults_of_events(rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("hgx-h100", NEW_BRANCH)
    uuid = node.machine.gpus[3].uuid
    node.probe.discover()
    known = node.polled()
    known[uuid] = model.event(known[uuid], probes.Event(uuid, "xid", 48), 1.0)
    machine.rule(node.path, "*", code=pynvml.NVML_ERROR_RESET_REQUIRED, gpu=3)
    known = node.polled(known)
    assert len(taints(known)["3"]) == 2
    machine.clear(node.path)
    assert taints(node.polled(known)) == {}


def test_a_gpu_whose_address_is_not_read_again_stays(rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("hgx-h100", NEW_BRANCH)
    before = node.probe.discover().topology
    machine.rule(node.path, "nvmlDeviceGetPciInfo_v3", code=999, gpu=3)
    assert node.probe.discover().topology.gpus == before.gpus


@pytest.mark.parametrize(("kind", "effect"), [("hgx-h100", "NoSchedule"), ("l40s-8", "None")])
def test_gpus_behind_switches_need_their_fabric(kind: str, effect: str, rig: Callable[..., Rig]) -> None:  # noqa: F811
    """Without it every program ends with "system not yet initialized"."""
    node = rig(kind, NEW_BRANCH)
    for gpu in node.machine.gpus:
        machine.change(node.path, gpu.index, fabric_state=2, architecture=9)
    node.probe.discover()
    assert set(map(tuple, taints(node.polled()).values())) == {(("fabric", effect),)}


@pytest.mark.parametrize("fault", ["remap_pending", "remap_failed"])
def test_a_gpu_that_waits_for_a_reset_does_so_with_mig_instances_too(
    fault: str,
    rig: Callable[..., Rig],  # noqa: F811
) -> None:
    node = rig("dgx-a100", NEW_BRANCH, range(1))
    node.probe.discover()
    machine.change(node.path, 0, **{fault: 1})
    known = node.polled()
    uuid = node.machine.gpus[0].uuid
    node.probe.create_compute_instance(node.probe.create_gpu_instance(uuid, 19, 0))
    assert node.probe.reading(uuid).remap_pending is None
    assert taints(node.polled(known)) == taints(known) != {}


def test_a_link_stays_down_while_another_gpu_is_in_mig_mode(rig: Callable[..., Rig]) -> None:  # noqa: F811
    node = rig("hgx-h100", NEW_BRANCH)
    node.probe.discover()
    known = node.polled()
    machine.link(node.path, 2, 4, False)
    known = node.polled(known)
    machine.change(node.path, 7, mig_current=1, mig_pending=1)
    known = node.polled(known)
    assert taints(known) == {"2": [("nvlink", "NoSchedule")]}
    machine.change(node.path, 7, mig_current=0, mig_pending=0)
    machine.link(node.path, 2, 4, True)
    assert taints(node.polled(known)) == {}


@pytest.mark.parametrize(("switches", "effect"), [*((files, "NoSchedule") for files in host.SWITCHES), ({}, "None")])
def test_switches_are_seen_before_any_link_is_up(
    switches: dict[str, str],
    effect: str,
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    """As after a boot at which the fabric manager did not start."""
    node = rig("hgx-h100", NEW_BRANCH, count=2)
    host.with_files(tmp_path / "empty", switches)
    machine.unlink(node.path, 18)
    for gpu in node.machine.gpus:
        machine.change(node.path, gpu.index, fabric_state=2)
    node.probe.discover()
    assert set(map(tuple, taints(node.polled()).values())) == {(("fabric", effect),)}
