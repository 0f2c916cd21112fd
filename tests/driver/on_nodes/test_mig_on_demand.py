"""On a real kubelet, one H100 node serves partitions, then all its GPUs, then partitions again."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.core.model import names
from tests.driver.hardware import machine, state
from tests.driver.on_nodes import inside, live, setups
from tests.testbed import clusters, fixtures

pytestmark = [pytest.mark.slow, pytest.mark.testbed]

SMALL = live.request("mig.muster.dev", f"device.attributes['{live.DRIVER}'].profile == '1g.10gb'")
EIGHT = live.request("nvlink.muster.dev", count=8, constraint=f"{live.DRIVER}/nvlinkIsland")


@pytest.fixture
def driver(real_nodes: clusters.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[live.Driver]:
    monkeypatch.setenv("MUSTER_MIG_ON_DEMAND", "true")
    made = setups.driver_on(real_nodes, "real-1", "hgx-h100", tmp_path / "node")
    made.arrive(180)
    yield made
    made.leave()


@pytest.fixture(params=["muster", "kube-scheduler"])
def gates(
    request: pytest.FixtureRequest, real_nodes: clusters.Cluster, tmp_path: Path
) -> Iterator[list[dict[str, str]]]:
    """The scheduling gates of pods, with Muster's scheduler running if it allocates their claims."""
    if request.param != "muster":
        yield []
        return
    for name in ("crd.yaml", "document-crds.yaml"):
        real_nodes.kubectl(
            "apply", "--server-side", "--force-conflicts", "-f", str(live.DEPLOY.with_name("scheduler") / name)
        )
    command = [Path(sys.executable).with_name("muster-scheduler"), "run", f"--kubeconfig={real_nodes.kubeconfig}"]
    command += ["--no-leader-elect", "--host=127.0.0.1", "--port=0"]
    with (tmp_path / "scheduler.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as scheduler:
        yield [{"name": names.GATE}]
        scheduler.kill()


def in_mig_mode(driver: live.Driver) -> int:
    with state.changed(driver.state) as nvml:
        return sum(gpu.mig_current for gpu in nvml.gpu)


def test_partitions_then_eight_gpus_then_partitions(
    driver: live.Driver, gates: list[dict[str, str]], space: fixtures.Space
) -> None:
    def submit(spec: dict, *pods: str) -> None:
        live.create(
            space,
            *(live.claim(name, spec) for name in pods),
            *(live.pod(driver, name, name, schedulingGates=gates) for name in pods),
        )

    def have_partitions(pods: list[str]) -> None:
        live.running(space, *pods, deadline_s=240)
        seen = {live.report(driver.node, space, name)["env"]["MUSTER_DEVICES_GPU"] for name in pods}
        assert seen == live.instances(driver).keys() and len(seen) == 7 and in_mig_mode(driver) == 1

    first, second = ([f"{name}-{number}" for number in range(7)] for name in ("first", "second"))
    submit(SMALL, *first)
    have_partitions(first)
    published = driver.slices()
    submit(EIGHT, "eight")
    live.delete(space, *first)
    live.running(space, "eight", deadline_s=240)
    gpus = inside.check(live.report(driver.node, space, "eight"), driver, live.claim_object(space, "eight"))
    assert sorted(gpus) == [gpu.uuid for gpu in driver.machine.gpus] and not in_mig_mode(driver)
    submit(SMALL, *second)
    live.delete(space, "eight")
    have_partitions(second)
    live.delete(space, *second)
    assert not live.instances(driver) and driver.slices() == published
    assert not any(call["failed"] for call in driver.calls("", "prepare"))


def test_a_refusal_is_on_the_claim_until_the_gpu_is_free(driver: live.Driver, space: fixtures.Space) -> None:
    def reasons() -> list[str]:
        return [row["conditions"][0]["reason"] for row in live.claim_status(space, "small").get("devices", ())]

    for gpu in range(8):
        machine.change(driver.state, gpu, processes=1)
    live.create(space, live.claim("small", SMALL), live.pod(driver, "small", "small"))
    live.wait("the refusal", lambda: reasons() == ["Refused"], 120)
    assert not in_mig_mode(driver)
    for gpu in range(8):
        machine.change(driver.state, gpu, processes=0)
    driver.node.restart_kubelet()  # it tries again at once then
    live.running(space, "small", deadline_s=240)
    live.wait("the report", lambda: reasons() == ["Prepared"])
    live.delete(space, "small")
