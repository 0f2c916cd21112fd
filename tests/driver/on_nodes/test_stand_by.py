"""The whole driver beside other owners, on a small API server: it stands by, takes over and gives way without a restart."""

import asyncio
import shutil
import urllib.request
from pathlib import Path

import pytest

from dra_driver import offers, ownership, ownership_observer
from scheduler.common.apiserver import paths
from scheduler.core.model import names, other_owners
from tests.driver import victim
from tests.driver.hardware import machine, state
from tests.driver.on_nodes import live
from tests.patience import until
from tests.testbed import bodies
from tests.testbed.machine import ports

pytestmark = pytest.mark.slow

NODE = paths.of("v1", "nodes", name=victim.NODE)
PODS = paths.of("v1", "pods", "default")
MIG, NVIDIA = "nvidia.com/mig-3g.40gb", "gpu.nvidia.com"


@pytest.fixture
async def server(short_folder):
    async with victim.serving(short_folder) as made:
        yield made


@pytest.fixture
def driver(short_folder, server, starter):
    with victim.victim(short_folder / "d", server.kubeconfig, starter) as made:
        yield made


async def plugin_serves(api, count):
    amounts = {MIG: str(count)}
    await api.patch(f"{NODE}/status", {"status": {"capacity": amounts, "allocatable": amounts}})


async def devices(api):
    """Return the taint keys of Muster's devices by name; None without a slice."""
    items, _ = await api.list(live.SLICES, fieldSelector=f"spec.driver={live.DRIVER}")
    entries = [entry for item in items for entry in item["spec"].get("devices") or ()]
    return {entry["name"]: [taint["key"] for taint in entry.get("taints", ())] for entry in entries} if items else None


async def is_withdrawn(api):
    return await devices(api) is None


async def foreign_instance(driver, server):
    """Leave an instance at slices 4 to 7 of which the driver has no record."""
    assert await driver.come_up()
    async with victim.calling(driver) as calls:
        assert await victim.prepared(calls, server.claims["overlaps"]) == [""]
    await until(lambda: devices(server.api))
    driver.kill()
    for folder in (driver.plugins, driver.node.cdi):
        shutil.rmtree(folder)
    return driver.made()


async def get(port, path):
    return await asyncio.to_thread(_get, port, path)


def _get(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as answer:
            return answer.read().decode()
    except OSError:
        return ""


async def test_a_node_moves_from_the_device_plugin_to_muster_and_back(driver, server):
    api, (port,) = server.api, ports.free(1)
    foreign = await foreign_instance(driver, server)
    await plugin_serves(api, 1)
    user = bodies.pod("user", node=victim.NODE)
    user["spec"]["nodeName"] = victim.NODE
    user["spec"]["containers"][0]["resources"] = {"limits": {MIG: "1"}}
    await api.create(PODS, user)

    assert await driver.come_up("", f"--http=127.0.0.1:{port}")
    await until(lambda: is_withdrawn(api))
    assert MIG in (await until(lambda: server.events("StandingBy")))[0]
    async with victim.calling(driver) as calls:
        await until(lambda: get(port, "/readyz"))
        assert "muster_dra_standing_by 1.0" in await get(port, "/metrics")
        (error,) = await victim.prepared(calls, server.claims["whole"])
        assert "stands by" in error and "default/user" not in error  # The claim's user may read it.

        await api.patch(NODE, {"metadata": {"labels": {other_owners.DEPLOY_PLUGIN: "false"}}})
        await plugin_serves(api, 0)
        await until(lambda: any_without(server, MIG))
        assert await is_withdrawn(api) and not await server.events("TookOver")
        await api.patch(f"{PODS}/user/status", {"status": {"phase": "Succeeded"}})
        offered = await until(lambda: with_device(api, "gpu-7"))
        taint = [offers.FOREIGN_MIG["key"]]
        assert [offered[name] for name in ("gpu-7", "gpu-7-mig-1g10gb-19-6", "gpu-7-mig-3g40gb-9-0")] == [
            taint,
            taint,
            [],
        ]
        await until(lambda: server.events("TookOver"))
        await until(lambda: server.events("ForeignMigInstances"))
        assert await victim.prepared(calls, server.claims["whole"]) == [""]
        assert driver.made() == foreign

        await api.patch(NODE, {"metadata": {"annotations": {ownership.ADOPT_MIG_INSTANCES: "true"}}})
        await until(lambda: server.events("MigInstanceRemoved"))
        assert not driver.made()
        await until(lambda: is_untainted(api, "gpu-7"))

        await api.create(live.SLICES, bodies.resource_slice("theirs", NVIDIA, victim.NODE, ["gpu-0"]))
        await until(lambda: is_withdrawn(api))
        assert await victim.prepared(calls, server.claims["whole"]) == [""]
        assert NVIDIA in (await victim.prepared(calls, server.claims["cut"]))[0]
        assert set((await calls.unprepare(server.claims["whole"])).values()) == {""}


def sessions(driver):
    """Return how many sessions the running driver has with NVML."""
    with state.changed(driver.state) as nvml:
        return sum(client.pid == driver.running[""].pid for client in nvml.client)


def has_loaded_nvml(driver):
    return "libnvidia-ml" in Path(f"/proc/{driver.running[''].pid}/maps").read_text()


async def hand_over(api):
    await api.patch(NODE, {"metadata": {"labels": {other_owners.DEPLOY_PLUGIN: "false"}}})
    await plugin_serves(api, 0)


async def test_the_gpus_are_open_only_while_the_node_is_musters_or_has_its_claims(driver, server):
    api, (port,) = server.api, ports.free(1)
    await plugin_serves(api, 1)
    assert await driver.come_up("", f"--http=127.0.0.1:{port}")
    async with victim.calling(driver) as calls:
        await until(lambda: get(port, "/readyz"))
        assert not has_loaded_nvml(driver)

        await hand_over(api)
        await until(lambda: with_device(api, "gpu-0"))
        await until(lambda: machine.clients(driver.state, 3))
        assert await victim.prepared(calls, server.claims["whole"]) == [""]

        await plugin_serves(api, 1)
        await until(lambda: is_withdrawn(api))
        assert await victim.prepared(calls, server.claims["whole"]) == [""]
        assert sessions(driver)
        assert set((await calls.unprepare(server.claims["whole"])).values()) == {""}
        await until(lambda: not sessions(driver))
        machine.set_mig_mode(driver.state, 3, True)
        machine.reset(driver.state, 3)
        assert "stands by" in (await victim.prepared(calls, server.claims["whole"]))[0]
        assert await get(port, "/readyz") and "GPU-" not in await get(port, "/metrics")
        assert not sessions(driver)

        await plugin_serves(api, 0)
        offered = await until(lambda: with_device(api, "gpu-3-mig-3g40gb-9-0"))
        assert not any(offered.values())
        await until(lambda: machine.clients(driver.state, 0))
        machine.xid(driver.state, 0, 79)
        await until(lambda: is_tainted(api, "gpu-0"))
    assert driver.code is None and not await server.events("HardwareFailed")


async def test_a_missing_gpu_driver_is_reported_only_on_musters_own_node(driver, server):
    api, (port,) = server.api, ports.free(1)
    machine.rule(driver.state, "nvmlInitWithFlags", code=9)
    await plugin_serves(api, 1)
    assert await driver.come_up("", f"--http=127.0.0.1:{port}")
    async with victim.calling(driver):
        await until(lambda: get(port, "/readyz"))
        assert "HardwareFailed" not in driver.log_text()
        await hand_over(api)
        assert "Driver Not Loaded" in (await until(lambda: server.events("HardwareFailed")))[0]


async def is_tainted(api, name):
    return not await is_untainted(api, name)


async def any_without(server, text):
    return any(text not in message for message in await server.events("StandingBy"))


async def with_device(api, name):
    found = await devices(api) or {}
    return found if name in found else None


async def is_untainted(api, name):
    return (await devices(api)).get(name) == []


async def test_the_claim_of_another_driver_counts_while_its_pod_is_on_the_node(server):
    api, where = server.api, paths.of(paths.RESOURCE, "resourceclaims", "default")
    made = await api.create(where, bodies.claim("theirs", "gpu", 1))
    row = {"request": "gpu", "driver": NVIDIA, "pool": victim.NODE, "device": "gpu-0"}
    await api.replace(f"{where}/theirs/status", made | {"status": {"allocation": {"devices": {"results": [row]}}}})
    for name, claim, node in (
        ("ours", "whole", victim.NODE),
        ("far", "theirs", "other"),
        ("near", "theirs", victim.NODE),
    ):
        assert not (await ownership_observer.observe(api, victim.NODE)).stands_by
        pod = bodies.pod(name, claims=[claim])
        pod["spec"]["nodeName"] = node
        await api.create(PODS, pod)
    decision = await ownership_observer.observe(api, victim.NODE)
    assert decision.causes == (ownership.Cause(ownership.Kind.PODS, NVIDIA, ("default/near",)),)


async def test_an_unknown_node_is_not_taken_for_a_free_one(server):
    decision = await ownership_observer.observe(server.api, "misspelled")
    assert not decision.known and "--node-name" in decision.reason


async def test_the_driver_follows_the_rails_annotation_of_its_node_and_reports_a_wrong_name(server, driver):
    async def has_rails(wanted):
        items, _ = await server.api.list(live.SLICES)
        every = (entry["attributes"] for item in items for entry in item["spec"].get("devices") or ())
        return wanted == [own["interface"]["string"] for own in every if own.get("network") == {"string": "rail"}]

    async def warnings():
        items, _ = await server.api.list(paths.of("v1", "events"))
        return [event["message"] for event in items if event["reason"] == "RailsNotFound"]

    first, second, *_ = (nic.name for nic in driver.machine.nics)
    await server.api.patch(NODE, {"metadata": {"annotations": {names.RAILS: first}}})
    assert await driver.come_up("", "--discover-s=1"), driver.log_text()
    await until(lambda: has_rails([first]))
    await server.api.patch(NODE, {"metadata": {"annotations": {names.RAILS: f"{second},mistyped"}}})
    await until(lambda: has_rails([second]))
    [message] = await until(warnings)
    assert "No NIC matches mistyped in" in message and message.endswith(second)
