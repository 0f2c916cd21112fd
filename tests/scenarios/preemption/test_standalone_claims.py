"""Pods that name a claim leave it together for a more important gang, or that gang hears who has its GPUs."""

import functools
import itertools
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from tests.support import live
from tests.support.cluster_pods import delete, run
from tests.support.shared_claim_pods import all_bound, share, sharing
from tests.support.statuses import notes

CLAIM = paths.of(paths.RESOURCE, "resourceclaims", "default", "common")


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        await share(cluster)
        await cluster.start()
        yield cluster


def with_priority(pod: dict[str, Any], priority: int) -> dict[str, Any]:
    return pod | {"spec": pod["spec"] | {"priority": priority}}


@pytest.mark.parametrize("first_stays", [True, False])
async def test_replicas_that_share_a_claim_leave_together(home: live.Cluster, first_stays: bool) -> None:
    await run(home, *map(sharing, "cba"))
    if not first_stays:
        await delete(home, "c")
    await home.create(with_priority(live.pod("vip"), 9))
    await home.bound("vip")
    await home.only("vip")
    assert "ResourceClaim" not in " ".join(await home.until(lambda: notes(home, "vip")))


async def test_the_successor_of_an_evicted_pod_does_not_keep_its_claim(home: live.Cluster) -> None:
    slow = sharing("old")
    slow["spec"]["terminationGracePeriodSeconds"] = live.LONG_S
    await run(home, slow)
    await home.create(with_priority(live.pod("vip"), 9))

    async def ends() -> bool:
        return "deletionTimestamp" in (await home.pods())["old"]["metadata"]

    await home.until(ends)
    await home.create(sharing("next"), live.pod("later"))
    await home.until(lambda: notes(home, "later"))
    assert (await home.pods())["next"]["spec"].get("schedulingGates") == [{"name": names.GATE}]
    for name in ("later", "old"):
        await delete(home, name)
    await home.bound("vip")
    await delete(home, "vip")
    await home.bound("next")


@pytest.mark.parametrize("other", [with_priority(sharing("b"), 9), sharing("b", preemptible="false")])
async def test_a_gang_hears_of_the_claim_whose_pods_stay(home: live.Cluster, other: dict[str, Any]) -> None:
    await run(home, sharing("a"), other)
    await home.create(with_priority(live.pod("vip"), 9))
    assert "ResourceClaim default/common, which pods a, b share" in " ".join(
        await home.until(lambda: notes(home, "vip"))
    )


async def test_a_gang_hears_of_the_claim_that_no_pod_uses(home: live.Cluster) -> None:
    await run(home, sharing("a"))
    users = (await home.api.get(CLAIM))["status"]["reservedFor"]
    users.append({"apiGroup": "example.com", "resource": "leases", "name": "kept", "uid": "1"})
    await home.api.patch(f"{CLAIM}/status", {"status": {"reservedFor": users}}, client.MERGE)
    await delete(home, "a")

    async def left() -> bool:
        return len((await home.api.get(CLAIM))["status"]["reservedFor"]) == 1

    await home.until(left)
    await home.create(live.pod("job", "g", 1))

    async def said(gang: str, remedy: str) -> bool:
        return f"ResourceClaim default/common, which no pod uses: {remedy}" in str(await home.placement(f"gang-{gang}"))

    await home.until(
        lambda: said("g", "delete the consumers in status.reservedFor, and delete the claim if it stays allocated")
    )
    await home.api.patch(f"{CLAIM}/status", {"status": {"reservedFor": None}}, client.MERGE)
    await home.create(live.pod("later", "h", 1))
    await home.until(lambda: said("h", "delete it"))


async def test_a_gang_hears_of_the_claim_that_outlives_the_pod_for_which_it_was_made(home: live.Cluster) -> None:
    await home.create(live.pod("a"))
    await home.bound("a")
    [claim] = (c for c in (await home.api.list(CLAIM.rpartition("/")[0]))[0] if c["metadata"]["name"] != "common")
    name = claim["metadata"]["name"]
    path = paths.of(paths.RESOURCE, "resourceclaims", "default", name)
    users = [
        *claim["status"]["reservedFor"],
        {"apiGroup": "example.com", "resource": "leases", "name": "k", "uid": "1"},
    ]
    await home.api.patch(f"{path}/status", {"status": {"reservedFor": users}}, client.MERGE)
    await delete(home, "a")
    await home.create(live.pod("job", "g", 1))

    async def said() -> bool:
        return f"ResourceClaim default/{name}, which no pod uses" in str(await home.placement("gang-g"))

    await home.until(said)


async def test_the_event_of_a_plan_counts_the_pods_that_share_its_devices(home: live.Cluster) -> None:
    pods = [sharing(name) for name in "abc"]
    for pod in pods:
        pod["metadata"]["annotations"] = {names.GANG_NAME: "g", names.GANG_SIZE: "3"}
    await home.create(*pods)

    async def planned() -> list[str]:
        return [note for note in await notes(home, "a") if note.startswith("GangPlanned")]

    [note] = await home.until(planned)
    assert note.endswith("; 2 more pods share the devices")


@pytest.fixture
async def limited(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    """Return two nodes, and a quota for one."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await share(home)
        await home.add_tenant("default", 8)
        await home.start()
        yield home


@pytest.mark.parametrize("sharers", ["ab", "abc"])
async def test_a_claim_counts_in_the_quota_until_its_last_pod_is_gone(limited: live.Cluster, sharers: str) -> None:
    await run(limited, *map(sharing, sharers))
    await limited.create(live.pod("next"))
    assert "TenantQuotaExceeded" in " ".join(await limited.until(lambda: notes(limited, "next")))
    assert limited.scheduler and limited.scheduler.loop
    machine = limited.scheduler.loop.machine

    async def holds(name: str) -> bool:
        return f"default/pod-{name}" in machine.placed_gangs

    for name, heir in itertools.pairwise(sharers):
        await delete(limited, name)
        await limited.until(functools.partial(holds, heir))
        assert not await holds("next") and not machine.gang_history.untracked_gangs
    await delete(limited, sharers[-1])
    await limited.bound("next")


async def test_a_gang_counts_in_the_quota_when_the_pod_that_was_planned_has_ended(limited: live.Cluster) -> None:
    await limited.create(*(sharing(name, gang="g", size=3) for name in "abc"))
    await all_bound(limited)
    [first] = [name for name, pod in (await limited.pods()).items() if "affinity" in pod["spec"]]
    await limited.api.patch(paths.of("v1", "pods", "default", first, "status"), {"status": {"phase": "Succeeded"}})
    await limited.create(live.pod("next"))
    assert "TenantQuotaExceeded" in " ".join(await limited.until(lambda: notes(limited, "next")))
