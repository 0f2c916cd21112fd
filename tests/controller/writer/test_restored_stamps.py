"""Objects from the backup of another cluster bear terms that no leader of this one has had."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.writer import fenced_client, lease, plan_writer, recovery
from scheduler.core.model import names
from tests.controller.writer import writing
from tests.patience import patient
from tests.support import live

LEASES = paths.of("coordination.k8s.io/v1", "leases", "default")
CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")
PODS = paths.of("v1", "pods", "default")


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[writing.Site]:
    async with writing.site(tmp_path) as site:
        yield site


async def stamp(site: writing.Site, term: int, *collections: str) -> None:
    for path in collections:
        for item in (await site.home.api.list(path))[0]:
            change = {"metadata": {"annotations": {names.TERM: str(term)}}}
            await site.home.api.patch(f"{path}/{item['metadata']['name']}", change)


async def elected(site: writing.Site) -> plan_writer.PlanWriter:
    """Return the writer of the first leader, whose clock never says that its term has ended."""
    candidate = lease.Lease(site.home.api, "default", "muster", "first")
    return plan_writer.PlanWriter(
        site.api, await candidate.acquire(), live.device_class, is_latest_term=candidate.latest
    )


async def take_over(site: writing.Site) -> None:
    await site.home.api.patch(f"{LEASES}/muster", {"spec": {"holderIdentity": "second", "leaseTransitions": 2}})


@pytest.mark.parametrize("elect", [True, False], ids=["election", "alone"])
@pytest.mark.parametrize("restored", ["claims", "record"])
async def test_a_restored_gang_starts(site: writing.Site, restored: str, elect: bool) -> None:
    if restored == "record":
        gone = tuple(
            writing.plans.PlannedPod(pod.rank, pod.role, pod.name, f"former-{pod.rank}", pod.node, ())
            for pod in site.plan.pods
        )
        await site.writer(99).records.write(writing.GANG, writing.plans.Plan(writing.GANG.identity, gone, 1))
    await site.home.api.delete(f"{PODS}/w-2", grace_s=0)
    await site.home.start(leader_elect=elect, namespace="default")

    async def leads() -> bool:
        return site.home.scheduler is not None and site.home.scheduler.leading

    await site.home.until(leads)
    if restored == "claims":  # a new leader would stamp them itself
        await stamp(site, 99, CLAIMS)
    await site.home.create(live.pod("w-2", "train", 3))
    await site.home.bound(*writing.MEMBERS)
    await site.whole()


async def test_pods_and_claims_that_are_restored_beside_a_leader_are_written(site: writing.Site) -> None:
    writer = await elected(site)
    await stamp(site, 99, CLAIMS, PODS)
    await writer.start_gang(writing.GANG, site.plan, None)
    await site.whole()


@pytest.mark.parametrize("why", ["taken over", "deleted", "no answer"])
async def test_a_later_stamp_stops_a_leader_unless_the_lease_reports_that_it_is_the_latest(
    site: writing.Site, why: str
) -> None:
    async def silent(_: int) -> bool:
        raise TimeoutError

    writer = await elected(site)
    await stamp(site, 2, CLAIMS)
    if why == "taken over":
        await take_over(site)
    elif why == "deleted":
        await site.home.api.delete(f"{LEASES}/muster")
    else:
        writer.fenced.is_latest_term, writer.fenced.retry_timeout_s = silent, 0.0
    with pytest.raises(fenced_client.Fenced):
        await writer.claims.allocate_all(site.plan, site.plan.pods)
    assert await site.home.claims() == {}


@pytest.mark.parametrize("late", ["/resourceclaims/", "/pods/"])
async def test_a_successor_whose_term_is_on_restored_objects_still_refuses_late_writes(
    site: writing.Site, late: str
) -> None:
    """The first leader has found the stamps to be foreign, and is paused before it writes."""
    writer, held, waiting = await elected(site), asyncio.Event(), []
    await stamp(site, 2, CLAIMS, PODS)

    async def stop(_: int, method: str, path: str) -> None:
        if method == "PUT" and late in path and not held.is_set():
            waiting.append(path)
            await writing.pause(held, asyncio.Event())

    async def paused() -> bool:
        return len(waiting) == len(writing.MEMBERS)

    site.api.before = stop
    old = asyncio.create_task(writer.start_gang(writing.GANG, site.plan, None))
    await site.home.until(paused)
    await take_over(site)
    await site.home.api.delete(f"{PODS}/w-1", grace_s=0)
    assert await recovery.recover_unfinished_plans(site.writer(2, site.home.api)) == 1
    held.set()
    async with asyncio.timeout(patient(10)):
        await asyncio.gather(old, return_exceptions=True)
    await site.absent()
