"""A maintenance window on a full rack, as an administrator opens it with kubectl."""

import asyncio
import json
import time

import pytest

from scheduler.common.apiserver import errors, paths, timestamps
from scheduler.core.model import names
from tests.live import sites, teams, work
from tests.patience import patient

RESERVATIONS = paths.of(names.API_VERSION, "reservations")


def job(name):
    """Return a Job that fills a rack, and whose evicted pods come back at once."""
    [example] = sites.manifest("examples/job.yaml")
    made = work.job(name, 4, notes=work.IN_ONE_RACK)
    made["spec"] |= {"backoffLimitPerIndex": 6, "podFailurePolicy": example["spec"]["podFailurePolicy"]}
    return made


def uids(pods):
    return [pod["metadata"]["uid"] for pod in pods]


async def test_a_maintenance_window_empties_its_rack_under_load(team: teams.Team) -> None:
    def kubectl(*words, **options):
        return asyncio.to_thread(team.site.home.kubectl, *words, **options)

    await team.apply(job("inside"), job("outside"))
    inside, outside = await team.planned("job-inside", 4), await team.planned("job-outside", 4)
    [rack] = await team.racks(inside)
    window, _ = sites.manifest("examples/reservations.yaml")
    del window["spec"]["timeZone"]
    window["spec"] |= {"domains": [rack], "start": timestamps.timestamp(time.time() + 3600)}
    name = f"reservations.muster.dev/{window['metadata']['name']}"

    with pytest.raises(errors.ApiError, match=r"spec\.duration.*write a duration with units"):
        await team.api.create(RESERVATIONS, window | {"spec": window["spec"] | {"duration": "4"}})
    await kubectl("apply", "-f", "-", stdin=json.dumps(window))
    try:
        await kubectl("wait", name, "--for=condition=Accepted", f"--timeout={patient(20):.0f}s")
        assert "Scheduled" in await kubectl("get", name)
        assert uids(await team.planned("job-inside", 4)) == uids(inside), "it runs on until the start"

        window["spec"]["start"] = timestamps.timestamp(time.time() + 1)
        await kubectl("apply", "-f", "-", stdin=json.dumps(window))
        await team.event_note("Job/inside", "GangEvicted", "Reservation rack-1-service has started")
        await kubectl("wait", name, "--for=condition=Ready", f"--timeout={patient(30):.0f}s")
        status = json.loads(await kubectl("get", name, "-o", "json"))["status"]
        assert status["nodes"] == sorted(pod["spec"]["nodeName"] for pod in inside)
        assert not [
            pod for pod in await team.pods() if teams.alive(pod) and pod["spec"].get("nodeName") in status["nodes"]
        ]
        await team.event_note("Job/inside", "GangWaiting", f"holds 4 nodes for maintenance until {status['end']}")
    finally:
        await kubectl("delete", name)
    assert await team.racks(await team.planned("job-inside", 4)) == {rack}
    assert uids(await team.planned("job-outside", 4)) == uids(outside)
