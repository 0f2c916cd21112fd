"""Services and the jobs that compete with them, for either source of GPUs."""

from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import teams, work
from tests.support import live
from tests.testbed.fleet import presets


def template(team: teams.Team, app: str, gpus: int, revision: int = 0, **more: Any) -> JsonDict:
    """Return a pod template that requests GPUs in the way that the site offers them."""
    made = {
        "metadata": {"labels": {"app": app, "revision": str(revision)}},
        "spec": work.spec(teams.COUNTS[gpus], **more),
    }
    if team.site.fleet.driver == presets.DEVICE_PLUGIN:
        del live.on_plugin(made, gpus)["spec"]["containers"][0]["resources"]["claims"]
    return made


async def ready(team: teams.Team, app: str, count: int, revision: int = 0, waiting: int = 0) -> list[JsonDict]:
    """Wait until an app has exactly so many ready and so many unbound pods, all of one revision. Return the former."""

    async def ask() -> tuple[list[JsonDict]] | None:
        pods = [pod for pod in await team.pods() if teams.alive(pod) and pod["metadata"]["labels"].get("app") == app]
        bound = [pod for pod in pods if pod["spec"].get("nodeName")]
        is_updated = all(pod["metadata"]["labels"]["revision"] == str(revision) for pod in pods)
        is_running = all(pod["status"]["phase"] == "Running" for pod in bound)
        return (bound,) if is_updated and is_running and (len(bound), len(pods)) == (count, count + waiting) else None

    return list((await team.until(ask))[0])


async def queue_job(team: teams.Team) -> None:
    """Submit the Job `train` to a full cluster. It takes any GPU that a service gives up, and never ends."""
    job = work.job("train", 1)
    job["spec"]["template"] = template(team, "train", 1, restartPolicy="Never")
    await team.apply(job)

    async def waits() -> bool:
        events = await team.list("v1", "events")
        return any(each["reason"] == "GangWaiting" and "train" in each["involvedObject"]["name"] for each in events)

    await team.until(waits)
