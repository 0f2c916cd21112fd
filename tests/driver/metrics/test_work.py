"""The counters of the driver's own work, and what it keeps in memory for metrics."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dra_driver import app
from dra_driver.claim_lifecycle import claims_api
from dra_driver.claims import allocated_claims, checkpoints
from dra_driver.device_sharing import mig_instances
from dra_driver.health import kept, source, taints, watcher
from dra_driver.metrics import rows, users, work
from dra_driver.probe import probes
from dra_driver.publish import publisher
from scheduler.core.model import nodes
from tests.driver import conftest, host, objects
from tests.driver.metrics import samples
from tests.driver.metrics.samples import background
from tests.driver.publish.slice_api import Api
from tests.patience import until
from tests.support.driver_readings import MACHINE, entry, pod, text, whole


class Slow:
    """A plugin context, and a state that is cancelled or fails."""

    def time_remaining(self) -> float:
        return 10.0


async def test_calls_are_counted_by_code_and_claims_by_result(make_node: Callable[..., conftest.Node]) -> None:
    node = make_node()
    running = node.instance()
    measured = work.WorkMetrics()
    running.plugin = work.Plugin(running.state, measured, prepared_claim=lambda entry: None, ended=measured.ended)
    await running.start()
    good = node.claims.add(objects.claim(1, "gpu-0"))
    bad = allocated_claims.Reference("default", "none", allocated_claims.ClaimUid(objects.uid(9)))
    async with node.kubelet() as calls:
        await calls.prepare(good, bad)
        await calls.prepare(good)
        await calls.unprepare(good)
    await running.stop()

    async def give_up(*_: object) -> Any:
        raise asyncio.CancelledError

    async def break_down(*_: object) -> Any:
        raise KeyError("defect")

    for broken, error in ((give_up, asyncio.CancelledError), (break_down, KeyError)):
        running.plugin.prepare = broken
        with pytest.raises(error):
            await running.plugin.serve("prepare", Slow(), [])
    said = measured.registry.get_sample_value
    method = {"method": "NodePrepareResources"}
    codes = {
        code: said("muster_dra_grpc_requests_total", method | {"code": code}) for code in ("OK", "CANCELLED", "UNKNOWN")
    }
    assert codes == {"OK": 2, "CANCELLED": 1, "UNKNOWN": 1}
    assert said("muster_dra_grpc_request_duration_seconds_count", method) == 4
    assert said("muster_dra_claims_total", method | {"result": "ok"}) == 2
    assert said("muster_dra_claims_total", method | {"result": "failed"}) == 1
    assert said("muster_dra_claims_total", {"method": "NodeUnprepareResources", "result": "ok"}) == 1
    assert said("muster_dra_grpc_requests_inflight", method) == 0


async def test_publications_are_timed_by_result() -> None:
    measured, api = work.WorkMetrics(), Api()
    made = work.Publisher(api, "n1", host.DRIVER, measured)
    made.want(publisher.NodeState(host.machine(name="n1")))
    await made.publish()
    api.conflicts = 100
    made.want(publisher.NodeState(host.machine("dgx-1v", name="n1")))
    with pytest.raises(TimeoutError):
        await made.publish()
    counted = {
        result: measured.registry.get_sample_value("muster_dra_publish_duration_seconds_count", {"result": result})
        for result in ("ok", "failed")
    }
    assert counted == {"ok": 1, "failed": 1}


async def test_told_claims_are_forgotten_with_the_unprepare(tmp_path: Path) -> None:
    class Counting:
        def __init__(self) -> None:
            self.applied: list[str] = []

        async def get(self, path: str) -> dict[str, Any]:
            return {"metadata": {"uid": f"uid-{path[-1]}"}}

        async def apply(self, path: str, obj: Any, manager: str) -> None:
            self.applied.append(obj["metadata"]["uid"])

    api, (first, two) = Counting(), (entry(1, whole(0)), entry(2, whole(1)))
    status = claims_api.StatusWriter(api, host.DRIVER, host.Here(host.machine()))
    for each in (first, two):
        status.update(each)
    store = checkpoints.Store(tmp_path)
    await store.change(lambda checkpoint: checkpoint.having(two))
    app._forget(status, store)
    assert set(status._written) == {"uid-2"}
    async with background(status.run):
        await until(lambda: api.applied)
        await asyncio.sleep(0.05)
    assert api.applied == ["uid-2"], "the status of a claim that is gone is not written"
    store.path.write_bytes(b"{")
    app._forget(status, store)
    assert set(status._written) == {"uid-2"}


async def test_the_watcher_keeps_mig_instances_and_last_xids(tmp_path: Path) -> None:
    class Cut:
        made: list[mig_instances.Instance] | None = None

        def reading(self, gpu_uuid: str) -> probes.Reading:
            return probes.Reading(gpu_uuid)

        def instances(self, gpu_uuid: str) -> list[mig_instances.Instance]:
            if self.made is None:
                raise mig_instances.HardwareError("instances: Unknown Error")
            return self.made

    machine = host.machine(mig_gpus=(2,))
    uuid, probe = machine.gpus[2].uuid, Cut()

    def opened() -> watcher.HealthWatcher:
        faults, times = kept.Faults(tmp_path / "faults.json", "b"), taints.Times(tmp_path / "taints.json")
        return watcher.HealthWatcher(probe, machine, source.Source("node-a"), watcher.HealthFiles(faults, times))

    watched, instance = opened(), mig_instances.Instance(machine.gpus[2].uuid, 14, 0, 2, 3, 0, "MIG-1")
    await watched.start()
    assert watched.instances[uuid] == () and watched.instances[machine.gpus[0].uuid] == ()
    probe.made = [instance]
    await watched.poll()
    probe.made = None
    await watched.poll()
    assert watched.instances[uuid] == (instance,), "a call that fails leaves what is known"
    for number in (79, 31):
        watched._take([probes.Event(uuid, "xid", number)])
    assert watched.xids == {uuid: 31}
    await watched._publish()
    assert opened().xids == {uuid: 79}, "of those before a restart the worst is known"


async def test_a_gpu_that_discovery_finds_no_more_is_told_as_lost_until_it_is_back(tmp_path: Path) -> None:
    class Quiet:
        def reading(self, gpu_uuid: str) -> probes.Reading:
            return probes.Reading(gpu_uuid, temperature=40, recovery_action=0)

    machine = host.machine()
    gone = machine.gpus[0]
    rest = tuple(replace(gpu, index=i, device_name=gpu.name) for i, gpu in enumerate(machine.gpus[1:]))
    less = replace(machine, gpus=rest, nvlinks=())
    faults, times = kept.Faults(tmp_path / "faults.json", "b"), taints.Times(tmp_path / "taints.json")
    watched = watcher.HealthWatcher(Quiet(), machine, source.Source("node-a"), watcher.HealthFiles(faults, times))
    await watched.start()

    def exported(node: nodes.NodeTopology) -> str:
        seen = rows.NodeReadings(
            probes.Discovered(node),
            watched.readings,
            watched.known,
            watched.instances,
            missing_gpus=watched.missing_gpus,
        )
        return text(seen)

    for _ in range(2):
        watched.update_devices(less)
        await watched.poll()
        said = exported(less)
        assert samples.value(said, "hw_status", hw_id=gone.uuid, hw_state="failed") == 1
        ((labels, _),) = samples.samples(said, "muster_gpu_fault")
        assert (labels["kind"], labels["gpu"]) == ("gpu-lost", "0")
        uuids = {each["gpu"]: each["UUID"] for each, _ in samples.samples(said, "DCGM_FI_DEV_GPU_TEMP")}
        assert uuids == {str(i): machine.gpus[i].uuid for i in range(1, 8)}, "numbers stay"
    watched.update_devices(machine)
    await watched.poll()
    assert (
        samples.value(exported(machine), "hw_status", hw_id=gone.uuid, hw_state="ok") == 1 and not watched.missing_gpus
    )


async def test_the_kubelet_is_asked_seldom_and_may_be_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lister = samples.Lister([pod("train-0", "claim-1", "gpu-0")])
    socket = tmp_path / "k.sock"
    asked = users.Kubelet(socket, host.DRIVER)
    assert await asked.containers() == {}
    device = users.ClaimedDevice("ml", "claim-1", MACHINE.name, "gpu-0")
    monkeypatch.setattr(users, "FRESH_S", 0.0)
    async with samples.kubelet(socket, lister):
        assert await asked.containers() == {device: [users.Container("ml", "train-0", "main")]}
        monkeypatch.setattr(users, "FRESH_S", 60.0)
        for _ in range(5):
            await asked.containers()
        assert lister.asked == 1
        assert await asked.claims() == {("ml", "claim-1")}
    assert await asked.claims() is None, "what it said earlier does not count"
    monkeypatch.setattr(users, "FRESH_S", 0.0)
    assert device in await asked.containers(), "a kubelet that restarts changes nothing"
    monkeypatch.setattr(users, "KEEP_S", 0.0)
    assert await asked.containers() == {}
