"""The extender's preempt verb against what runs: pods of nobody go alone, gangs whole, and some not at all."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.http import extender_messages
from tests.support import cluster_pods, live, statuses


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        yield cluster


async def test_preempt_frees_what_the_victims_hold(home: live.Cluster) -> None:
    await home.start()
    await cluster_pods.stranger(home, "alone", "two", "gpu-0", "gpu-1")
    await home.until(lambda: statuses.true(statuses.free_gpus(home) == 6))
    await home.create(*(live.pod(f"g-{i}", "train", 2, "two") for i in range(2)))
    await home.create(live.pod("firm", "firm", 1, "two", preemptible="false"))
    [node] = set((await home.bound("g-0", "g-1", "firm")).values())
    plain = live.pod("plain", gated=False)
    del plain["spec"]["resourceClaims"]
    await home.create(plain)
    target = {"apiVersion": "v1", "kind": "Node", "name": node}
    for name in ("alone", "plain"):
        path = paths.of("v1", "pods", "default", name, "binding")
        body = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}
        await home.api.create(path, body)
    await home.create(live.pod("late", claim="two", gated=False), live.pod("wide", claim="four", gated=False))
    await home.create(live.pod("wider", claim="eight", gated=False))
    uid = {name: pod["metadata"]["uid"] for name, pod in (await home.pods()).items()}
    assert home.scheduler and home.scheduler.loop
    now = home.scheduler.loop
    assert statuses.free_gpus(home) == 0

    def helps(name: str, *victims: str) -> bool:
        deciding = home.scheduler and home.scheduler.decisions()
        assert deciding
        pod = extender_messages.Pod(extender_messages.Metadata(name=name, namespace="default", uid=uid[name]))
        answer = deciding.preempt(pod, {node: [uid[victim] for victim in victims]})
        assert answer in ({}, {node: [uid[victim] for victim in victims]})
        return bool(answer)

    await home.until(lambda: statuses.true(f"pod/{uid['plain']}" in now.foreign.reported))
    await home.until(lambda: statuses.true(all(uid[name] in now.cache.by_uid for name in uid)))
    await home.until(lambda: statuses.true(len(now.tracked) >= 2 and helps("late", "alone")))
    before = now.machine.snapshot.version
    assert not helps("late")
    assert not helps("late", "plain"), "it has no devices"
    assert helps("late", "plain", "alone")
    assert not helps("wide", "alone")
    assert not helps("late", "g-0"), "a part of a gang"
    assert helps("late", "g-0", "g-1") and helps("wide", "g-0", "g-1")
    assert not helps("late", "firm"), "it is not preemptible"
    assert not helps("wider", "alone", "g-0", "g-1")
    assert now.machine.snapshot.version == before
