"""Kueue's real controller asks Muster's check: pods come to kept devices, wait with a reason, or never come."""

from typing import Any

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import queues, racks, teams, work
from tests.live.workloads import rack_checks
from tests.testbed.controllers import kueue, manifests

CHECK = "muster-placement"
RETRY_S = 30
"""After which Muster lets Kueue ask again."""


async def submit(team: teams.Team, pods: int, required: str = CHECK) -> None:
    """Apply a JobSet of pods of eight GPUs in one rack to a queue of the team that requires a check."""
    quota: dict[str, str | int] = {"cpu": 64, "memory": "64Gi", "muster.dev/gpu": 40}
    objects = [kueue.flavor(team.name), kueue.cluster_queue_of(team.name, quota, required)]
    await manifests.apply(team.api, [*objects, kueue.local_queue(team.name, "main", team.name)])
    await team.apply(work.jobset("train", {"workers": work.job_spec(pods, notes=work.IN_ONE_RACK)}, queue="main"))


async def check(team: teams.Team, state: str, within_s: float = teams.WAIT_S) -> tuple[JsonDict, JsonDict]:
    """Wait until our check of the one Workload is in a state; returns it and the Workload."""

    async def ask() -> Any:
        for workload in await team.list(kueue.VERSION, "workloads"):
            for entry in workload.get("status", {}).get("admissionChecks") or ():
                if entry["name"] in (CHECK, queues.RETRYING) and entry["state"] == state:
                    return entry, workload
        return None

    pair: tuple[JsonDict, JsonDict] = await team.until(ask, within_s)
    return pair


@pytest.mark.proof
async def test_a_jobset_that_kueue_admits_lands_in_one_rack(team: teams.Team) -> None:
    """The pods come to the devices that were kept for them."""
    await submit(team, 4)
    pods = await rack_checks.lands_in_one_rack(team, "jobset-train")
    entry, _ = await check(team, "Ready")
    assert "4 pods on 4 nodes in rack" in entry["message"]
    assert {pod["metadata"]["labels"][names.GANG] for pod in pods} == {"jobset-train"}


async def test_a_jobset_without_capacity_is_told_what_is_missing_and_runs_later(team: teams.Team) -> None:
    async with racks.cordoned(team, "e2e-b00-r00", 1) as [node], racks.cordoned(team, "e2e-b00-r01", 2) as others:
        await submit(team, 4, await queues.retrying_check(team))
        entry, _ = await check(team, "Retry")
        text = f"NoDomainLargeEnough: JobSet {team.name}/train is waiting: {racks.three_cordoned(node, *others)}"
        assert entry["message"].startswith(text)
        status = (await team.phase("jobset-train", "Waiting"))["status"]
        assert f"{status['reason']}: {status['message']}".startswith(text)
        assert (await team.event_note("JobSet/train", "GangWaiting")).startswith(text)
        assert await team.pods() == [] and await team.devices() == {}
        await racks.cordon(team, node, False)
        await check(team, "Ready", RETRY_S + 2 * teams.WAIT_S)
        assert await team.racks(await rack_checks.lands_in_one_rack(team, "jobset-train")) == {"e2e-b00-r00"}


async def test_a_jobset_that_never_fits_is_told_so_and_stays_active(team: teams.Team) -> None:
    """Kueue would set a rejected Workload aside for good, though nodes may come."""
    await submit(team, 5, await queues.retrying_check(team))
    nearest = f"the closest fit is {racks.RACK}, which lacks capacity for 1 pod"
    text = f"NoDomainLargeEnough: no rack can hold JobSet {team.name}/train even when empty; {nearest}"

    async def retried() -> list[str]:
        """Return what our check says of Workloads that Kueue will try again."""
        workloads = await team.list(kueue.VERSION, "workloads")
        active = [workload for workload in workloads if workload["spec"].get("active") is not False]
        checks = [check for workload in active for check in workload.get("status", {}).get("admissionChecks") or ()]
        return [check["message"] for check in checks if check["state"] == "Retry"]

    assert text in (await team.until(retried))[0]
    assert await team.pods() == [] and await team.devices() == {}
    await team.apply(work.job("small", 1, "one", labels={work.QUEUE_LABEL: "main"}))
    await team.phase("job-small", "Running")  # the JobSet would need all of the quota
