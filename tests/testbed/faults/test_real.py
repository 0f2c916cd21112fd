"""The proxy in front of kube-apiserver, with our client."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, watch
from tests.patience import patient
from tests.testbed import clusters, fixtures
from tests.testbed.faults import proxy, rules


@pytest.fixture
def between(cluster: clusters.Cluster, tmp_path: Path) -> Iterator[proxy.Proxy]:
    with proxy.between(cluster.kubeconfig, cluster.authority, tmp_path) as running:
        yield running


async def test_a_follower_converges_through_cuts_stalls_and_expiry(between: proxy.Proxy, space: fixtures.Space) -> None:
    path = f"/api/v1/namespaces/{space.name}/configmaps"
    watches = rules.Match(verbs=("watch",), resource="configmaps")
    struck = [
        between.add(watches, rules.Cut(1), times=2),
        between.add(watches, rules.Stall(1), times=1),
        between.add(watches, rules.Expire(1), times=1),
    ]
    seen: dict[str, str] = {}
    wanted = {f"c{index}": str(index) for index in range(12)}
    async with await client.Client.connect(between.kubeconfig) as api:

        async def follow() -> None:
            async for event in watch.follow(api, path, stall_s=1):
                items = event.items if isinstance(event, watch.Listed) else []
                items = [event.item] if isinstance(event, watch.Changed) else items
                seen.update({item["metadata"]["name"]: (item.get("data") or {}).get("x", "") for item in items})

        listening = asyncio.create_task(follow())
        await asyncio.sleep(0.3)
        for name, value in wanted.items():
            await api.create(path, {"metadata": {"name": name}, "data": {"x": value}})
            await asyncio.sleep(0.1)
        async with asyncio.timeout(patient(30)):
            while not wanted.items() <= seen.items():
                await asyncio.sleep(0.05)
        listening.cancel()
        await asyncio.wait([listening])
    assert all(rule.applied for rule in struck)
