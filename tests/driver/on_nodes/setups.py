"""The driver on a real node, with the classes, selectors and pods that several tests use."""

import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import library, sysfs
from tests.driver.on_nodes import inside, live, mps_control
from tests.testbed import bodies, clusters, fixtures

WHOLE = "live-gpu"
GPU = f"device.attributes['{live.DRIVER}'].type == 'gpu'"
SLICE = f"device.attributes['{live.DRIVER}'].type == 'mig' && device.attributes['{live.DRIVER}'].profile == '2g.20gb'"
MILLI_500 = {"requests": {"milli": "500"}}
USERS = {"user-1000": 1000, "user-2000": 2000}
MPS = {"apiVersion": f"{live.DRIVER}/v1alpha1", "kind": "GpuConfig", "sharing": {"strategy": "MPS"}}


def driver_on(
    home: clusters.Cluster,
    name: str,
    kind: str,
    folder: Path,
    mig_gpus: tuple[int, ...] = (),
    branch: int = library.BRANCH,
) -> live.Driver:
    """Return a driver that has the rights of its account on its node and no others."""
    built = catalog.build_node_of_model(kind, name)
    gpus = tuple(replace(gpu, mig_enabled=gpu.index in mig_gpus) for gpu in built.gpus)
    made = live.Driver(home, home.nodes[name], replace(built, gpus=gpus), folder, branch=branch)
    made.kubeconfig = live.account(home, name, folder)
    return made


@pytest.fixture
def dgx(hgx: live.Driver, real_nodes: clusters.Cluster, tmp_path: Path) -> Iterator[live.Driver]:
    """The driver on ``real-1``, a DGX-1V."""
    driver = driver_on(real_nodes, "real-1", "dgx-1v", tmp_path / "dgx")
    driver.arrive()
    yield driver
    driver.leave()


def pods_of_two_users(driver: live.Driver) -> Iterator[JsonDict]:
    """Yield claims for halves of one GPU with MPS, and a pod for each."""
    half = live.request(WHOLE, f"{GPU} && device.attributes['{live.DRIVER}'].index == 6", capacity=MILLI_500)
    half["devices"]["config"] = [{"requests": ["gpu"], "opaque": {"driver": live.DRIVER, "parameters": MPS}}]
    for name, user in USERS.items():
        yield live.claim(name, half)
        context = {"runAsUser": user, "runAsGroup": user}
        yield bodies.pod(name, ["run"], driver.node.name, claims=[name], securityContext=context)


def served_together(driver: live.Driver, space: fixtures.Space) -> None:
    """Look from inside the containers of both users."""
    live.running(space, *USERS)
    for name, user in USERS.items():
        seen = live.report(driver.node, space, name)
        assert (seen["user"], seen["mps"]) == (user, "served")
        assert inside.check(seen, driver, live.claim_object(space, name)) == [driver.machine.gpus[6].uuid]
        assert seen["env"]["CUDA_MPS_ACTIVE_THREAD_PERCENTAGE"] == "50"


def install_mps(root: Path) -> None:
    """Put programs of the GPU driver below its root, and let all users open its nodes, as NVIDIA's driver does."""
    control = f"#!{sys.executable}\n{Path(mps_control.__file__).read_text()}"
    for name, text in ((inside.MPS_CONTROL, control), (sysfs.PROGRAM, "#!/bin/sh\n")):
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    for node in (root / "dev").glob("nvidia*"):
        node.chmod(0o666)


def rights_were_enough(home: clusters.Cluster) -> None:
    assert home.control.audit is not None
    calls = list(home.control.audit.calls())
    assert {"resourceslices", "resourceclaims", "resourceclaims/status", "nodes"} <= {call.resource for call in calls}
    assert [call for call in calls if not call.allowed or call.code == 403] == []
