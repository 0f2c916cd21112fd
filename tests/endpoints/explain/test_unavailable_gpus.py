"""Only a fault makes a GPU count as failed."""

from types import SimpleNamespace

import pytest

from dra_driver import offers
from scheduler.endpoints.explain import unavailable_gpus
from scheduler.inputs.cluster.machines import own_taints
from scheduler.inputs.objects import resource_slices
from tests.support import catalog_core

XID = resource_slices.DeviceTaint("gpu.muster.dev/xid", "79", "NoSchedule")
FOREIGN_MIG = resource_slices.DeviceTaint(value="", **offers.FOREIGN_MIG)


@pytest.mark.parametrize(
    ("taints", "expected"),
    [
        ([XID], (4, 0, 0)),
        ([own_taints.UNPUBLISHED], (4, 0, 0)),
        ([own_taints.PLUGGED], (0, 4, 0)),
        ([own_taints.CONTESTED], (0, 0, 4)),
        ([own_taints.PASSED, own_taints.RENAMED], (0, 0, 0)),
        ([FOREIGN_MIG], (0, 0, 0)),
        ([FOREIGN_MIG, XID], (4, 0, 0)),
        ([own_taints.CONTESTED, own_taints.PLUGGED], (0, 4, 0)),
        ([XID, own_taints.PLUGGED, own_taints.CONTESTED], (4, 0, 0)),
    ],
)
def test_a_gpu_counts_under_its_first_cause(taints, expected):
    snapshot = catalog_core.core(["hgx-h100"]).snapshot
    tainted = [("n0", "gpu-2", taint) for taint in taints] + [("n0", "nic-0", XID), ("left-out", "gpu-0", XID)]
    found = unavailable_gpus.of(SimpleNamespace(tainted=tainted, closed_gpus_at=()), snapshot)
    assert (found.failed[0], found.held_by_plugin[0], found.held_by_driver[0]) == expected
