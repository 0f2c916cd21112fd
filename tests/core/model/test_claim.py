"""The names of devices, and allocations that name none."""

from dataclasses import replace

import pytest
from hypothesis import given

from scheduler.core.model import claims, nodes
from scheduler.core.model.machine_models import catalog
from tests.core.model import strategies


@given(strategies.topologies())
def test_device_names_are_unique(machine: nodes.NodeTopology) -> None:
    parts = sum(len(list(claims.possible_mig_partitions(gpu))) for gpu in machine.gpus)
    expected = len(machine.gpus) + parts + len(machine.nics) + len(machine.accelerators)
    assert len(claims.devices_by_name(machine)) == expected


def test_unknown_devices_pools_and_partitions_are_refused() -> None:
    machine = catalog.build_node_of_model("hgx-h100", "n")
    for pool, name in (("n", "gpu-8"), ("m", "gpu-0")):
        with pytest.raises(claims.ClaimError, match=f"node n has no device {pool}/{name}"):
            claims.devices_from_allocations(machine, [claims.Allocation(claims.DRIVER, pool, name, "gpus")])
    cut = replace(machine, gpus=tuple(replace(gpu, mig_enabled=True) for gpu in machine.gpus))
    with pytest.raises(claims.ClaimError, match=r"GPU 2 of node n has no partition 1g\.10gb at 0x3"):
        claims.find_partition(cut, 2, "1g.10gb", 0b11)
