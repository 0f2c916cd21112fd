"""Quotas of tenants on a whole scheduler: held to, measured, and followed in their file."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scheduler.controller.documents import files
from tests.endpoints.explain import questions
from tests.programs.service.metrics.quota_file import give
from tests.support import live


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(files, "REREAD_S", 0.05)
    async with live.cluster(tmp_path) as made:
        yield made


async def test_a_tenant_gets_its_quota_and_more_when_the_file_reports_it(home: live.Cluster, tmp_path: Path) -> None:
    path, asker = tmp_path / "quotas.yaml", questions.Asker(questions.free_port())
    await home.start(port=asker.port, quotas=give(path, 8), audit_folder=str(tmp_path / "audit"))
    await home.create(live.pod("first-0", "first", 1))
    await home.bound("first-0")
    await home.create(
        live.pod("second-0", "second", 1), live.pod("third-0", "third", 2), live.pod("third-1", "third", 2)
    )

    async def reasons() -> dict[str, str]:
        gangs = (await asker.ask("/explain/gangs"))["gangs"]
        return {gang["name"]: gang["why"] for gang in gangs if gang["state"] != "Running"}

    async def both_wait() -> bool:
        return [why.count("TenantQuotaExceeded") for why in (await reasons()).values()] == [1, 1]

    await home.until(both_wait)
    assert 'muster_tenant_quota_gpus{tenant="default"} 8.0' in (await asker.raw("/metrics"))[2].decode()
    give(path, 16)
    await home.bound("second-0")
    give(path, 32)
    await home.bound("third-0", "third-1")
    assert 'muster_tenant_quota_gpus{tenant="default"} 32.0' in (await asker.raw("/metrics"))[2].decode()
