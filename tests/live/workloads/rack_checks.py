"""Checks that a gang runs in one rack."""

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import teams

EIGHT = [f"gpu-{i}" for i in range(8)]


async def lands_in_one_rack(team: teams.Team, placement: str, count: int = 4) -> list[JsonDict]:
    """Check what a gang of pods with eight GPUs each has come to: one rack, and the planned devices in each claim."""
    pods = await team.planned(placement, count)
    assert len(await team.racks(pods)) == 1
    assert len({pod["spec"]["nodeName"] for pod in pods}) == count
    devices = await team.devices()
    for pod in pods:
        assert sorted(devices[pod["metadata"]["name"]]) == [f"{pod['spec']['nodeName']}/{gpu}" for gpu in EIGHT]
    return pods
