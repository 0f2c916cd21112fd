"""What happens before, while and after the scheduler is killed."""

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.kueue import admission_check
from scheduler.core.model import names
from tests.live import doomed, teams, work
from tests.support import live
from tests.testbed.controllers import kueue, manifests

type Step = Callable[[teams.Team], Awaitable[Any]]
kept: dict[str, dict[str, str]] = {}
"""UIDs of the pods that ran, by team."""


async def nothing(_: teams.Team) -> None:
    """Do nothing."""


@dataclass(frozen=True, slots=True)
class Scene:
    """What is there `before` the scheduler that is to die, what makes it write, and what holds `after` the next began.

    Attributes
    ----------
    kills : tuple of str
        Fault points, ``point`` or ``point:turn``. A scene without any is for a leader that is only paused.
    first : str
        Where another one dies before it, so that it has something to undo when it starts.
    slow : bool
        The Lease of who died is left to expire.
    """

    kills: tuple[str, ...]
    act: Step
    after: Step
    before: Step = nothing
    options: tuple[str, ...] = ()
    first: str = ""
    slow: bool = False


async def start(team: teams.Team) -> None:
    await team.apply(doomed.jobset("train"))


async def started(team: teams.Team) -> None:
    await doomed.whole(team, count=3)
    placement = await team.phase("jobset-train", "Running", within_s=doomed.PATIENCE_S)
    assert len(placement["spec"]["plan"]["pods"]) == 3


async def runs(team: teams.Team) -> None:
    await start(team)
    await started(team)
    kept[team.name] = {name: pod["metadata"]["uid"] for name, pod in (await doomed.whole(team, count=3)).items()}


async def lose(team: teams.Team) -> None:
    await team.api.delete(team.path("v1", "pods", min(kept[team.name])), grace_s=0)


async def refilled(team: teams.Team) -> None:
    lost, *rest = sorted(kept[team.name])

    async def anew() -> bool:
        return lost not in {pod["metadata"]["name"] for pod in await team.pods()}

    await team.until(anew, doomed.PATIENCE_S)
    await started(team)
    now = {name: pod["metadata"]["uid"] for name, pod in (await doomed.whole(team, count=3)).items()}
    assert {name: now.get(name) for name in rest} == {name: kept[team.name][name] for name in rest}


async def plain_runs(team: teams.Team) -> None:
    await team.create(work.gang("low", 3))
    await doomed.whole(team, count=3)
    await team.phase("gang-low", "Running", within_s=doomed.PATIENCE_S)


async def urgent(team: teams.Team) -> None:
    body = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": team.name}}
    await team.api.create(paths.of(body["apiVersion"], "priorityclasses"), body | {"value": 1000})
    gang = [pod | {"spec": pod["spec"] | {"priorityClassName": team.name}} for pod in work.gang("high", 6)]
    await team.create(gang)


async def high_alone(team: teams.Team) -> None:
    await doomed.whole(team, [f"high-{i}" for i in range(6)])

    async def low_is_gone() -> bool:
        """The nodes of the pod that left first may be enough, so the others can still be on their way."""
        return {pod["metadata"]["name"] for pod in await team.pods()} == {f"high-{i}" for i in range(6)}

    await team.until(low_is_gone, doomed.PATIENCE_S)


async def high_before_train(team: teams.Team) -> None:
    high = [f"high-{i}" for i in range(6)]
    await doomed.whole(team, high)
    await doomed.waits_whole(team, "train", 3)
    for name in high:
        await team.api.delete(team.path("v1", "pods", name), grace_s=0)
    await started(team)


async def cut_off(team: teams.Team) -> None:
    await team.create(work.gang("low", 3))


async def undone(team: teams.Team) -> None:
    async def none() -> bool:
        return not await team.devices()

    await team.until(none, doomed.PATIENCE_S)  # half a gang holds nothing
    await team.create(work.gang("low", 3)[1:2])
    await doomed.whole(team, count=3)


async def queued(team: teams.Team) -> None:
    quota: dict[str, str | int] = {"cpu": 64, "memory": "64Gi", "muster.dev/gpu": 64}
    queue = [kueue.flavor(team.name), kueue.cluster_queue_of(team.name, quota, "muster-placement")]
    await manifests.apply(team.api, [*queue, kueue.local_queue(team.name, "main", team.name)])


async def start_queued(team: teams.Team) -> None:
    roles = {"leader": work.job_spec(1), "workers": work.job_spec(2)}
    await team.apply(work.jobset("train", roles, queue="main"))


async def check(team: teams.Team) -> None:
    await manifests.apply(team.api, [kueue.admission_check(team.name, admission_check.CONTROLLER)])


async def check_active(team: teams.Team) -> None:
    path = paths.of(kueue.VERSION, "admissionchecks", "", team.name)

    async def active() -> bool:
        conditions = (await team.api.get(path)).get("status", {}).get("conditions", [])
        return [condition["status"] for condition in conditions] == ["True"]

    await team.until(active, doomed.PATIENCE_S)
    await team.api.delete(path)


async def stray(team: teams.Team) -> None:
    text = "device.driver == 'other.example.com'"
    own = live.device_class(team.name) | {"spec": {"selectors": [{"cel": {"expression": text}}]}}
    await team.api.create(paths.of(paths.RESOURCE, "deviceclasses"), own)
    await team.apply(live.template("other", 1, team.name))
    await team.create([work.pod("stray", "other", schedulingGates=[{"name": names.GATE}])])


async def stray_free(team: teams.Team) -> None:
    async def free() -> bool:
        [pod] = await team.pods()
        return not pod["spec"].get("schedulingGates")

    await team.until(free, doomed.PATIENCE_S)
    await team.api.delete(paths.of(paths.RESOURCE, "deviceclasses", "", team.name))


SCENES = {
    "start": Scene(("claim-allocated:2",), start, started),
    "expiry": Scene(("pod-released",), start, started, slow=True),
    "refill": Scene(("claim-allocated",), lose, refilled, runs),
    "evict": Scene(("pod-deleted",), urgent, high_alone, plain_runs),
    "evict-jobset": Scene(("job-suspended",), urgent, high_before_train, runs),
    "undo": Scene(("record-cleared",), nothing, undone, cut_off, first="claim-allocated:2"),
    "kueue": Scene(("check-answered",), start_queued, started, queued),
    "check": Scene(("check-activated",), check, check_active),
    "stray": Scene(("gate-dropped",), stray, stray_free),
}


@pytest.fixture
async def clean(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team after whose test its priority class, which is of no namespace, is gone."""
    yield team
    await team.api.delete(
        paths.of("scheduling.k8s.io/v1", "priorityclasses"), fieldSelector=f"metadata.name={team.name}"
    )
