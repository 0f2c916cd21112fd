"""What a leader learned about run times, the next one knows."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.core.gang.parts import run_times
from scheduler.programs.service.replica import run_time_records, saved_state
from tests.support import live

RECORD = paths.of("v1", "configmaps", "muster-system", saved_state.NAME)
RIGHTS = live.CRD.with_name("rbac.yaml")


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(saved_state, "REST_S", 0.05)
    async with live.cluster(tmp_path) as cluster:
        await cluster.api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        [record] = [
            item
            for item in yaml.safe_load_all(RIGHTS.read_text())
            if item["metadata"]["name"] == saved_state.NAME and item["kind"] == "ConfigMap"
        ]
        await cluster.api.create(paths.of("v1", "configmaps", "muster-system"), record)
        yield cluster


def known(home: live.Cluster) -> tuple[run_times.KnownRuns, ...]:
    assert home.scheduler and home.scheduler.loop
    return home.scheduler.loop.machine.run_time_history.export_history()


def awaited(ask: Callable[[], Any]) -> Callable[[], Any]:
    async def answer() -> Any:
        return ask()

    return answer


async def run(home: live.Cluster, name: str) -> None:
    """Let a pod run to its end."""
    await home.create(live.pod(name))
    await home.bound(name)
    await home.api.patch(f"/api/v1/namespaces/default/pods/{name}/status", {"status": {"phase": "Succeeded"}})


async def test_the_next_leader_expects_what_the_last_one_did(home: live.Cluster) -> None:
    await home.start()
    assert known(home) == ()
    await run(home, "nightly-29384400")
    await home.until(awaited(lambda: known(home)))
    before = known(home)
    assert before[0].kind == run_times.Kind("default", 8, "Pod/nightly")

    async def written() -> bool:
        return "nightly" in str((await home.api.get(RECORD)).get("data"))

    await home.until(written)
    await home.stop()
    await home.start()
    assert known(home) == before


@pytest.mark.parametrize("content", [None, "", "{", '[{"kind": 1}]'], ids=["gone", "empty", "cut-off", "another"])
async def test_a_leader_without_a_record_learns_anew(home: live.Cluster, content: str | None) -> None:
    if content is None:
        await home.api.delete(RECORD)
    else:
        await home.api.patch(RECORD, {"data": {run_time_records.RUNS.key: content}})
    await home.start()
    assert known(home) == ()
    await run(home, "nightly-1")
    await home.until(awaited(lambda: known(home)))
