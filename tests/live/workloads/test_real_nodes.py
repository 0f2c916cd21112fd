"""A gang on real kubelets and real containers: devices and token go round in the order of the plan."""

import json

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.driver.hardware import machine
from tests.driver.on_nodes import live
from tests.live import sites, teams
from tests.testbed import bodies

SIZE = 4
PORT = 31100
"""Above the ports that the testbed gives its programs, and below those of outgoing connections."""

RANK = {"fieldRef": {"fieldPath": f"metadata.annotations['{names.PLANNED_RANK}']"}}


def ring_pod(index: int, port: int) -> JsonDict:
    """Return a pod that gets its rank from Muster's annotation."""
    pod = bodies.pod(f"w-{index}", ["ring"], template="four")
    pod["metadata"]["annotations"] = {names.GANG_NAME: "ring", names.GANG_SIZE: str(SIZE)}
    env = pod["spec"]["containers"][0]["env"]
    env += [{"name": "RING_RANK", "valueFrom": RANK}, {"name": "RING_SIZE", "value": str(SIZE)}]
    env += [{"name": "RING_PORT", "value": str(port)}]
    return pod


async def test_a_ring_sees_its_devices_and_passes_its_token_in_rank_order(
    real_team: teams.Team, real_site: tuple[sites.Site, dict[str, live.Driver]]
) -> None:
    team, (_, drivers) = real_team, real_site
    await team.create(ring_pod(i, PORT) for i in reversed(range(SIZE)))
    await team.bound_of("ring")
    placement = await team.placement("gang-ring")
    planned = placement["spec"]["plan"]["pods"]
    assert {pod["node"] for pod in planned} == set(drivers)

    async def ended() -> bool:
        phases = {pod["status"].get("phase") for pod in await team.pods()}
        assert "Failed" not in phases
        return phases == {"Succeeded"}

    await team.until(ended, 60)
    token = []
    for pod in planned:
        lines = drivers[pod["node"]].node.pod_log(team.name, pod["name"]).splitlines()
        gpus = {gpu.name: gpu.uuid for gpu in drivers[pod["node"]].machine.gpus}
        [claim] = pod["claims"]
        wanted = [gpus[row["device"]] for row in claim["devices"]]
        env = json.loads(lines[0])["env"]
        assert env["MUSTER_DEVICES_GPUS"].split(",") == wanted, f"{pod['name']} sees other devices, or in another order"
        assert env["RING_RANK"] == str(pod["rank"])
        at = {name: env[f"MUSTER_{name}"] for name in ("GANG", "RANK", "GANG_SIZE")}
        assert at == {"GANG": "gang-ring", "RANK": str(pod["rank"]), "GANG_SIZE": str(SIZE)}, "through the driver"
        if pod["rank"] == 0:
            token = json.loads(lines[1])["ring"]
    order = [f"{pod['rank']}:{pod['name']}" for pod in sorted(planned, key=lambda pod: pod["rank"])]
    assert token == order * 2, "two laps"


async def test_a_gpu_that_becomes_sick_costs_its_pod_the_place_and_the_gang_goes_on(
    real_team: teams.Team, real_site: tuple[sites.Site, dict[str, live.Driver]]
) -> None:
    """The driver sees the XID and taints the GPU, Kubernetes evicts the pod, Muster plans its successor elsewhere."""
    team, (site, drivers) = real_team, real_site
    if not site.tainted:
        pytest.skip("no device taints before 1.36")
    gang = [running_pod(i) for i in range(2)]
    await team.create(gang)
    before = {pod["metadata"]["name"]: pod for pod in await team.planned("gang-two", 2)}
    sick, node = (await team.devices())["w-0"], before["w-0"]["spec"]["nodeName"]
    hurt = drivers[node]
    device = sick[0].partition("/")[2]
    index = next(gpu.index for gpu in hurt.machine.gpus if gpu.name == device)
    machine.change(hurt.state, index, recovery=1)
    machine.xid(hurt.state, index, 79)
    await team.until(lambda: evicted(team, before["w-0"]), 60)
    assert f"{live.DRIVER}/xid" in live.taints(hurt, device)
    await team.create(gang[:1])
    after = {pod["metadata"]["name"]: pod for pod in await team.planned("gang-two", 2)}
    assert after["w-1"]["metadata"]["uid"] == before["w-1"]["metadata"]["uid"], "a pod that ran well was moved"
    assert sick[0] not in (await team.devices())["w-0"]
    assert await team.event_note("Pod/w-0", "DeviceTaintManagerEviction")
    assert (await team.event_note("Pod/w-0", "GangPlanned")).startswith("2 pods on ")
    machine.change(hurt.state, index, recovery=0)  # the next tests of these nodes need all GPUs
    await team.until(lambda: has_recovered(hurt, device), 60)


async def has_recovered(driver: live.Driver, device: str) -> bool:
    return f"{live.DRIVER}/xid" not in live.taints(driver, device)


def running_pod(index: int) -> JsonDict:
    """Return a pod of a gang of two that runs until it is ended."""
    pod = bodies.pod(f"w-{index}", ["run"], template="four")
    pod["metadata"]["annotations"] = {names.GANG_NAME: "two", names.GANG_SIZE: "2"}
    return pod


async def evicted(team: teams.Team, pod: JsonDict) -> bool:
    """Return whether a pod is gone, or has ended; then it is deleted, as its controller would."""
    item = await team.get("v1", "pods", pod["metadata"]["name"])
    if item and item["status"].get("phase") in ("Failed", "Succeeded"):
        await team.api.delete(team.path("v1", "pods", pod["metadata"]["name"]), grace_s=0)
    return item is None
