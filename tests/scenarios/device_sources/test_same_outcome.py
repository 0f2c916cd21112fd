"""Quota, reclaim, preemption, a lost pod and a new leader end alike, wherever the devices come from."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.scenarios.device_sources import sources
from tests.scenarios.device_sources.sources import Source
from tests.support import scenarios
from tests.support.mock_clusters import Gang, MockCluster


def running(cluster: MockCluster) -> dict[str, int]:
    return {name: scenarios.count_running(cluster, name) for name in cluster.gangs}


def used(cluster: MockCluster, source: Source, tenant: str) -> float:
    status = sources.tenant_status(cluster, tenant)
    by_model = {each["gpuModel"]: each["used"] for each in status["gpuModels"]}
    return float(by_model[source.model] if source.model else status["used"])


async def quota(cluster: MockCluster, source: Source) -> None:
    sources.add_tenant(cluster, "a", source.quota(4, borrowingLimit=0))
    await asyncio.sleep(5)
    for name in ("first", "second", "third"):
        source.submit(cluster, Gang(name, "job", 1, 4, tenant="a"))
        await asyncio.sleep(20)
    assert running(cluster) == {"first": 1, "second": 0, "third": 0}
    assert used(cluster, source, "a") == 4
    assert "tenant a" in scenarios.message(cluster, "job-second")
    assert source.model in scenarios.message(cluster, "job-second")
    cluster.end("first")
    await asyncio.sleep(60)
    assert running(cluster) == {"second": 1, "third": 0}


async def reclaim(cluster: MockCluster, source: Source) -> None:
    for tenant in "ab":
        sources.add_tenant(cluster, tenant, source.quota(8))
    await asyncio.sleep(5)
    for name in ("covered", "borrower"):
        source.submit(cluster, Gang(name, "job", 1, 8, tenant="a"))
        await asyncio.sleep(20)
    assert running(cluster) == {"covered": 1, "borrower": 1}
    source.submit(cluster, Gang("owner", "job", 1, 8, tenant="b"))
    await asyncio.sleep(600)
    assert running(cluster) == {"covered": 1, "borrower": 0, "owner": 1}
    assert cluster.made == {"covered": 1, "borrower": 2, "owner": 1}
    assert (used(cluster, source, "a"), used(cluster, source, "b")) == (8, 8)


async def preemption(cluster: MockCluster, source: Source) -> None:
    """The victim is slow to terminate, so its claim is still allocated when the preemptor is planned."""
    source.submit(cluster, Gang("low", "job", 2, 8, least=1))
    await asyncio.sleep(60)
    scenarios.delay_deletion(cluster, "low")
    source.submit(cluster, Gang("high", "job", 1, 8, priority=1000))
    await asyncio.sleep(20)
    scenarios.delay_deletion(cluster, "low", held=False)
    await asyncio.sleep(300)
    assert running(cluster) == {"low": 1, "high": 1}
    assert cluster.made == {"low": 3, "high": 1}


async def lost_pod(cluster: MockCluster, source: Source) -> None:
    source.submit(cluster, Gang("train", "job", 4, 4))
    await asyncio.sleep(20)
    source.submit(cluster, Gang("next", "job", 1, 4))
    await asyncio.sleep(20)
    cluster.delete("pods", cluster.pods("train")[0]["metadata"]["name"])
    await asyncio.sleep(120)
    assert running(cluster) == {"train": 4, "next": 0}
    assert cluster.made == {"train": 5, "next": 1}


async def new_leader(cluster: MockCluster, source: Source) -> None:
    sources.add_tenant(cluster, "a", source.quota(12, borrowingLimit=0))
    await asyncio.sleep(5)
    for name, pods in (("train", 2), ("large", 2)):
        source.submit(cluster, Gang(name, "job", pods, 4, tenant="a"))
        await asyncio.sleep(20)
    before = sources.allocated(cluster)
    await cluster.restart()
    source.submit(cluster, Gang("small", "job", 1, 4, priority=1, tenant="a"))
    await asyncio.sleep(60)
    assert running(cluster) == {"train": 2, "large": 0, "small": 1}
    assert cluster.made == {"train": 2, "large": 2, "small": 1}
    assert set(before) <= set(sources.allocated(cluster))
    assert used(cluster, source, "a") == 12


@pytest.mark.regression
@pytest.mark.parametrize("source", sources.SOURCES, ids=lambda source: source.name)
@pytest.mark.parametrize("story", [quota, reclaim, preemption, lost_pod, new_leader])
def test_every_source_of_devices_gives_the_same_outcome(
    story: Callable[[MockCluster, Source], Awaitable[None]],
    source: Source,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def play(cluster: MockCluster) -> None:
        await source.install(cluster)
        await story(cluster, source)
        assert not [each["message"] for each in cluster.of("events") if each["reason"] == "GangRolledBack"]
        sources.allocated(cluster)
        scenarios.machine(cluster).check_invariants()

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
