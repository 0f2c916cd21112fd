"""Gangs on real kubelets whose GPUs come from NVIDIA's device plugin, and whose labels from GPU Feature Discovery."""

import json

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.driver.hardware import machine
from tests.live import sites, teams
from tests.testbed import bodies
from tests.testbed.parts.nvidia_plugin import NvidiaPlugin

GPU, SMALL, LARGE = "nvidia.com/gpu", "nvidia.com/mig-1g.10gb", "nvidia.com/mig-3g.40gb"

type NvidiaSite = tuple[sites.Site, dict[str, NvidiaPlugin]]


def gang(name: str, *limits: dict[str, int]) -> list[JsonDict]:
    pods = [bodies.pod(f"{name}-{number}") for number in range(len(limits))]
    for pod, own in zip(pods, limits, strict=True):
        pod["metadata"]["annotations"] = {names.GANG_NAME: name, names.GANG_SIZE: str(len(pods))}
        pod["spec"]["containers"][0]["resources"] = {"limits": own}
    return pods


async def visible_devices(team: teams.Team, pods: list[JsonDict]) -> set[str]:
    """Wait until the containers run, and return the UUIDs that the plugin gave them."""

    async def reports() -> list[str]:
        named, nodes = (pod["metadata"]["name"] for pod in pods), team.site.home.nodes.values()
        logs = ["".join(node.pod_log(team.name, name) for node in nodes) for name in named]
        return logs if all(logs) else []

    environments = (json.loads(log.splitlines()[0])["env"] for log in await team.until(reports, 60))
    return {uuid for env in environments for uuid in env["NVIDIA_VISIBLE_DEVICES"].split(",")}


async def waits_whole(team: teams.Team, name: str) -> None:
    await team.phase(f"gang-{name}", "Waiting")
    own = (pod for pod in await team.pods() if pod["metadata"]["name"].startswith(name))
    assert [pod["spec"].get("schedulingGates") for pod in own] == [[{"name": names.GATE}]] * 2


async def test_gangs_take_turns_on_whole_gpus(nvidia_team: teams.Team, nvidia_site: NvidiaSite) -> None:
    team, (site, plugins) = nvidia_team, nvidia_site
    first, second = (gang(name, {GPU: 4}, {GPU: 4}) for name in ("first", "second"))
    await team.create(first)
    assert await visible_devices(team, first) == {gpu.uuid for gpu in plugins["real-0"].hardware.gpus}
    assert f"{GPU}:H100-SXM5-80GB" in site.get("/metrics")
    await team.create(second)
    await waits_whole(team, "second")
    for pod in first:
        await team.delete("v1", "pods", pod["metadata"]["name"])
    assert len(await visible_devices(team, second)) == 8


async def test_a_gang_runs_on_mixed_mig_devices(nvidia_team: teams.Team, nvidia_site: NvidiaSite) -> None:
    team, (_, plugins) = nvidia_team, nvidia_site
    assert plugins["real-1"].allocatable() == {GPU: 7, LARGE: 1, SMALL: 3}
    mixed = gang("mixed", {LARGE: 1}, {SMALL: 1}, {SMALL: 1}, {GPU: 1})
    await team.create(mixed)
    assert sorted(uuid[:3] for uuid in await visible_devices(team, mixed)) == ["GPU", "MIG", "MIG", "MIG"]
    await team.create(gang("pair", {SMALL: 1}, {SMALL: 1}))
    await waits_whole(team, "pair")


async def test_a_gpu_with_an_xid_is_not_planned(nvidia_team: teams.Team, nvidia_site: NvidiaSite) -> None:
    team, plugin = nvidia_team, nvidia_site[1]["real-0"]

    async def has_lost_a_gpu() -> bool:
        return plugin.allocatable() == {GPU: 7}

    pods = gang("train", {GPU: 8}, {GPU: 7})
    machine.xid(plugin.state, 0, 79)
    try:
        await team.until(has_lost_a_gpu, 60)
        await team.create(pods)
        await waits_whole(team, "train")
    finally:
        plugin.stop()
        plugin.start()
    assert len(await visible_devices(team, pods)) == 15


async def test_an_xid_reaches_the_status_of_the_gang(nvidia_team: teams.Team, nvidia_site: NvidiaSite) -> None:
    team, plugin = nvidia_team, nvidia_site[1]["real-0"]

    async def names_the_gpu() -> str:
        message = (await team.placement("gang-train"))["status"].get("message", "")
        return message if plugin.hardware.gpus[3].uuid in message else ""

    async def has_an_event() -> bool:
        return "GangUnhealthy" in team.kubectl("get", "events")

    pods = gang("train", {GPU: 8}, {GPU: 7})
    await team.create(pods)
    await visible_devices(team, pods)
    machine.xid(plugin.state, 3, 79)
    try:
        assert "pod train-0 on node real-0" in await team.until(names_the_gpu, 60)
        await team.until(has_an_event)
    finally:
        plugin.stop()
        plugin.start()
