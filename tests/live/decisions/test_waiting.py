"""What has no room is given the reason, and starts by itself; strangers are kept off the devices that Muster owns."""

import asyncio
import contextlib
import functools
import json
import statistics
import time
from collections.abc import AsyncIterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents.kinds import scoring
from scheduler.core.model import names
from tests.live import allocations, sightings, sites, teams, work
from tests.live.racks import cordon, cordoned, fifth_machine, three_cordoned, writers
from tests.patience import patient
from tests.support import live

TOLD_S = 1.0
"""From the creation of a gang's last pod until its placement and an Event say why it does not run."""


STOCK, GANGS = 24, 10
"""Stock pods of one GPU, gangs of two pods of two: 64 of 80 GPUs."""


@pytest.mark.proof
@pytest.mark.floor
async def test_gangs_without_capacity_read_why_within_a_second_and_start_when_there_is(team: teams.Team) -> None:
    def why(kind: str, name: str) -> str:
        cause = three_cordoned(node, *others)
        return (
            f"NoDomainLargeEnough: {kind} {team.name}/{name} is waiting: {cause} (kubectl muster explain shows 1 more "
            "cause)"
        )

    took = {}
    async with cordoned(team, "e2e-b00-r00", 1) as [node], cordoned(team, "e2e-b00-r01", 2) as others:
        async with sightings.Sightings.watching(team.api, team.name) as seen:
            for name in ("a", "b", "c"):
                began = await last_made(team, work.gang(name, 4, notes=work.IN_ONE_RACK))
                text = why("gang", f"gang-{name}")
                took[name] = (
                    await seen_in(team, seen, f"gang-{name}", f"Pod/{name}-3", ("Waiting", "GangWaiting"), text) - began
                )
            await team.apply(work.jobset("set", {"workers": work.job_spec(4, notes=work.IN_ONE_RACK)}))
            at = await seen_in(team, seen, "jobset-set", "JobSet/set", ("Waiting", "GangWaiting"), why("JobSet", "set"))
            took["set"] = at - seen.came("set-")
        in_time(took)
        assert await team.devices() == {}
        await cordon(team, node, False)
        assert await team.racks(await team.planned("gang-a", 4)) == {"e2e-b00-r00"}
        assert len(await team.devices()) == 4, "the others wait whole"


async def test_gangs_that_never_fit_are_rejected_within_a_second(team: teams.Team) -> None:
    took = {}
    async with sightings.Sightings.watching(team.api, team.name) as seen:
        for size in (11, 12, 13):
            name, placement = f"h{size}", f"gang-h{size}"
            began = await last_made(team, work.gang(name, size))
            lacks = f"lacks {8 * size - 80} GPUs on the nodes that it may use, even when empty"
            text = f"GangLargerThanCluster: gang {team.name}/{placement} {lacks}; request fewer GPUs, or add nodes"
            took[name] = (
                await seen_in(team, seen, placement, f"Pod/{name}-0", ("Rejected", "GangRejected"), text) - began
            )
            assert (await team.placement(placement))["status"]["reason"] == "GangLargerThanCluster"
    in_time(took)
    assert await team.devices() == {}


async def test_a_gang_that_was_rejected_runs_when_a_machine_is_added(team: teams.Team) -> None:
    await team.apply(work.jobset("five", {"workers": work.job_spec(5, notes=work.IN_ONE_RACK)}))
    placement = await team.phase("jobset-five", "Rejected")
    assert "every rack has too few usable GPUs for all its pods" in placement["status"]["message"]
    async with fifth_machine(team):
        assert await team.racks(await team.planned("jobset-five", 5)) == {"e2e-b00-r00"}
        await team.empty()


async def test_a_gang_goes_elsewhere_when_a_device_cannot_be_attached(team: teams.Team) -> None:
    """kube-scheduler waits for the conditions of all devices; Muster has the gang made anew when one fails."""
    if team.site.home.kubernetes.minor < 36:
        pytest.skip("the API server drops binding conditions")
    async with attachable(team):
        await team.apply(work.jobset("set", {"workers": work.job_spec(2)}))
        text = "kube-scheduler is waiting for the driver to attach"
        await team.event_note("JobSet/set", "GangNotBound", text)
        first, second = await team.list(paths.RESOURCE, "resourceclaims")
        await report(team, first, "attached")
        await report(team, second, "failed")
        await team.event_note("JobSet/set", "GangNotBound", "can't be attached: failed: no port is free")
        old = {first["metadata"]["uid"], second["metadata"]["uid"]}

        async def attached() -> bool:
            claims = [
                claim
                for claim in await team.list(paths.RESOURCE, "resourceclaims")
                if claim["metadata"]["uid"] not in old and teams.allocated(claim)
            ]
            for claim in claims:
                await report(team, claim, "attached")
            return len(claims) == 2

        await team.until(attached, 60)
        nodes = {pod["spec"]["nodeName"] for pod in await team.planned("jobset-set", 2)}
        assert second["status"]["allocation"]["devices"]["results"][0]["pool"] not in nodes
        await team.empty()


@contextlib.asynccontextmanager
async def attachable(team: teams.Team) -> AsyncIterator[None]:
    """Publish all devices as those that a driver has to attach to their nodes first."""
    conditions = {"bindingConditions": ["attached"], "bindingFailureConditions": ["failed"]}
    await publish(team, conditions)
    try:
        yield
    finally:
        await publish(team, dict.fromkeys(conditions))


async def publish(team: teams.Team, fields: JsonDict) -> None:
    """Give all devices some fields."""
    collection = paths.of(paths.RESOURCE, "resourceslices")
    for item in (await team.api.list(collection))[0]:
        for device in item["spec"].get("devices") or ():
            device |= fields
        await team.api.replace(f"{collection}/{item['metadata']['name']}", item)


async def report(team: teams.Team, claim: JsonDict, kind: str) -> None:
    """Set a condition of all devices of a claim, as their driver does."""
    said = {
        "type": kind,
        "status": "True",
        "reason": "Fabric",
        "message": "no port is free" if kind == "failed" else "",
    }
    said["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    names_of = ("driver", "pool", "device", "shareID")
    rows = claim["status"]["allocation"]["devices"]["results"]
    devices = [{key: row[key] for key in names_of if key in row} | {"conditions": [said]} for row in rows]
    path = team.path(paths.RESOURCE, "resourceclaims", claim["metadata"]["name"], "status")
    await team.api.patch(path, {"status": {"devices": devices}})


async def last_made(team: teams.Team, gang: list[JsonDict]) -> float:
    """Create a gang and return when its last pod was asked for."""
    *first, last = gang
    await team.create(first)
    began = time.monotonic()
    await team.create([last])
    return began


async def seen_in(
    team: teams.Team, seen: sightings.Sightings, placement: str, about: str, words: tuple[str, str], text: str
) -> float:
    """Wait until placement and Event of a gang say why, check that both say it so, and return when that was."""
    phase, reason = words

    async def ask() -> tuple[tuple[float, str], tuple[float, str]] | None:
        sightings = seen.status(placement, phase), seen.event(about, reason)
        return sightings if all(note for _, note in sightings) else None

    (status_at, message), (event_at, note) = await team.until(ask)
    assert message == note.partition(": ")[2]
    assert note == text
    return max(float(status_at), float(event_at))


def in_time(took: dict[str, float]) -> None:
    """Print the seconds that gangs waited for a reason, and hold their median to the bound."""
    print(
        json.dumps(
            {"seconds until placement and Event say why": {name: round(seconds, 3) for name, seconds in took.items()}}
        )
    )
    assert statistics.median(took.values()) < patient(TOLD_S), took


async def test_two_gangs_that_fit_alone_run_one_after_the_other(team: teams.Team) -> None:
    await team.create([*work.gang("one", 5), *work.gang("two", 5)])
    first = await team.bound_of("one", "two")
    other = "two" if first == "one" else "one"
    placement = await team.phase(f"gang-{other}", "Waiting")
    assert placement["status"]["message"]
    await team.passed_over(*(f"{other}-{i}" for i in range(5)))
    for i in range(5):
        await team.api.delete(team.path("v1", "pods", f"{first}-{i}"), grace_s=0)
    await team.phase(f"gang-{other}", "Running")
    await team.bound(5)


@pytest.mark.parametrize("up", [True, False], ids=["up", "down"])
async def test_stock_pods_that_come_with_gangs_never_take_an_owned_device(team: teams.Team, up: bool) -> None:
    """Nothing gates those pods, and their claims are plain: the taint alone keeps kube-scheduler off the devices."""
    if not team.site.tainted:
        pytest.skip("no device taints before 1.36: only the gate protects the devices there")
    stock = [work.pod(f"stock-{i}", "one") for i in range(STOCK)]
    gangs = [pod for i in range(GANGS) for pod in work.gang(f"g{i}", 2, "two")]
    async with (
        teams.Team.open(team.site, team.api, managed=False) as other,
        allocations.Allocations.watching(team.api) as story,
    ):
        if not up:
            team.site.stop_muster()
        try:
            await asyncio.gather(*(other.create([pod]) for pod in stock), *(team.create([pod]) for pod in gangs))
            if not up:
                await team.until(lambda: refused_by_stock(other, team))
                assert await other.devices() == await team.devices() == {}
        finally:
            if not up:
                team.site.start_muster()
        await other.bound(STOCK)
        await team.bound(2 * GANGS)
        assert len(await other.devices()) == STOCK and len(await team.devices()) == 2 * GANGS
        await team.until(lambda: asyncio.sleep(0, len(story.claims) == STOCK + 2 * GANGS))
    faults = list(story.faults())
    assert not faults, faults[:5]


async def refused_by_stock(*involved: teams.Team) -> bool:
    """Return whether kube-scheduler has said of every pod that it can't allocate its claims."""
    refusals = [cannot(pod) for team in involved for pod in await team.pods()]
    return len(refusals) == STOCK + 2 * GANGS and all(refusals)


def cannot(pod: JsonDict) -> bool:
    said = [
        condition.get("message", "")
        for condition in pod["status"].get("conditions") or ()
        if condition["type"] == "PodScheduled"
    ]
    return any("cannot allocate all claims" in text for text in said)


async def counts_as_used(site: sites.Site, gpus: int) -> bool:
    """Return whether Muster knows of exactly so many GPUs in use."""
    states = (sample for sample in await asyncio.to_thread(site.metrics) if sample.name == "muster_gpus")
    used = [sample.value for sample in states if sample.labels["state"] == "used"]
    return bool(used) and sum(used) == gpus


@contextlib.asynccontextmanager
async def expecting_whole_nodes(team: teams.Team) -> AsyncIterator[None]:
    """Replace the mix that earlier tests have taught Muster. If that has pairs of GPUs, a pair stays free on each node."""
    spec = {"appliesTo": {"cluster": True}, "expectedPods": [{"count": 1, "gpus": 8}]}
    item = {"apiVersion": names.API_VERSION, "kind": "ScoringPolicy", "metadata": {"name": team.name}, "spec": spec}
    path = scoring.KIND.resource.path(team.name)
    await team.api.create(scoring.KIND.resource.path(), item)
    try:
        assert (await team.verdict(path))["status"] == "True"
        yield
    finally:
        await team.api.delete(path)


@pytest.mark.floor
async def test_plain_pods_go_where_the_extender_scores_best(team: teams.Team) -> None:
    """Their claims tolerate our taint, so kube-scheduler gives the devices; it packs them only because we say so.

    Before 1.36 there is neither taint nor toleration: whoever of the two is first gives the devices, on the same node.
    """
    tolerating = [{"key": names.OWNED, "operator": "Exists", "effect": "NoSchedule"}]
    async with expecting_whole_nodes(team), teams.Team.open(team.site, team.api, managed=False) as other:
        await other.apply(live.template("free", 1, **({"tolerations": tolerating} if team.site.tainted else {})))
        for i in range(4):
            await team.until(functools.partial(counts_as_used, team.site, i))  # Muster may lag behind the test
            await other.create([work.pod(f"p-{i}", "free")])
            await other.bound(i + 1)
        assert len({pod["spec"]["nodeName"] for pod in await other.pods()}) == 1
        wrote = await writers(other)
        assert wrote == {"kube-scheduler"} if team.site.tainted else wrote <= {"kube-scheduler", "muster"}
        devices = [row for rows in (await other.devices()).values() for row in rows]
        assert len(set(devices)) == 4


async def test_a_launcher_and_its_workers_wait_for_each_other(team: teams.Team) -> None:
    await team.create(work.gang("first", 8))
    await team.bound(8)
    launcher = work.job_spec(1)
    spec = launcher["template"]["spec"]
    del spec["resourceClaims"], spec["containers"][0]["resources"]["claims"]
    spec["nodeSelector"] = {"example.com/launchers": team.name}
    await team.apply(work.jobset("train", {"launcher": launcher, "workers": work.job_spec(2)}))
    await team.phase("jobset-train", "Waiting")

    async def gated() -> list[bool]:
        own = sorted((pod["metadata"]["name"], pod) for pod in await team.pods())
        return [bool(pod["spec"].get("schedulingGates")) for name, pod in own if name.startswith("train")]

    assert await gated() == [True, True, True]
    for pod in await team.pods():
        if pod["metadata"]["name"].startswith("first"):
            await team.delete("v1", "pods", pod["metadata"]["name"])
    await team.event_note("JobSet/train", "GangIncomplete", "capacity for pod train-launcher")
    assert await gated() == [False, True, True]
    node = (await team.nodes())[0]["metadata"]["name"]
    team.site.home.kubectl("label", "node", node, f"example.com/launchers={team.name}", "--overwrite")
    await team.bound(3)
