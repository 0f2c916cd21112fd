"""Pods whose extended resources became claims: the leader makes the templates that they name."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, errors, paths
from scheduler.programs.service.replica import claim_templates
from tests.support import clocks, live
from tests.support.statuses import events_with_reason, notes

TEMPLATES = paths.of(paths.RESOURCE, "resourceclaimtemplates", "default")


async def test_a_pod_runs_though_nobody_made_its_template(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not called wrong meanwhile, however long the API server takes for the template."""
    make = claim_templates._made

    async def late(*wanted: Any) -> bool:
        await asyncio.sleep(0.5)
        return await make(*wanted)

    monkeypatch.setattr(claim_templates, "_made", late)
    async with live.cluster(tmp_path) as home:
        await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
        await home.create(live.pod("worker", claim="muster-4-gpu.muster.dev"))
        await home.bound("worker")
        assert len((await home.claims())["worker"]) == 4
        assert not await events_with_reason(home, "GangInvalid")


@pytest.mark.parametrize("said", ['User "muster" cannot create resource "resourceclaimtemplates"', "exceeded quota"])
@clocks.virtual
async def test_a_pod_hears_why_its_template_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str
) -> None:
    create = client.Client.create

    async def forbidden(api: client.Client, path: str, *more: Any, **named: Any) -> Any:
        if path == TEMPLATES:
            await asyncio.sleep(2)  # the pod has been looked at by then
            raise errors.ApiError(403, "Forbidden", said)
        return await create(api, path, *more, **named)

    async with live.cluster(tmp_path) as home:
        await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
        with monkeypatch.context() as without_rights:
            without_rights.setattr(client.Client, "create", forbidden)
            await home.create(live.pod("worker", claim="muster-4-gpu.muster.dev"))
            await asyncio.sleep(30)
            heard = " ".join(await notes(home, "worker"))
        assert f"muster-4-gpu.muster.dev, which Muster can't create: 403 Forbidden: {said}" in heard
        assert ("extended-resources.yaml" in heard) is ("cannot create" in said)
        await home.bound("worker")
        assert home.scheduler and home.scheduler.loop and not home.scheduler.loop.cache.admission.unmade


async def test_templates_of_users_are_not_made(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev")
        before = {item["metadata"]["name"] for item in (await home.api.list(TEMPLATES))[0]}
        await home.create(live.pod("waits", claim="forgotten"), live.pod("worker", claim="muster-1-gpu.muster.dev"))
        await home.bound("worker")
        after = {item["metadata"]["name"] for item in (await home.api.list(TEMPLATES))[0]}
        assert after - before == {"muster-1-gpu.muster.dev"}


@clocks.virtual
async def test_the_usual_templates_are_there_before_the_first_pod(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await home.start(extended_resources="nvidia.com/gpu=gpu.muster.dev,nvidia.com/mig-1g.10gb=mig.muster.dev")

        async def made() -> set[str]:
            await asyncio.sleep(1)
            listed = (item["metadata"]["name"] for item in (await home.api.list(TEMPLATES))[0])
            return {name for name in listed if name.startswith("muster-")}

        assert not await made()
        managed = {"metadata": {"labels": {"muster.dev/managed": "true"}}}
        await home.api.patch("/api/v1/namespaces/default", managed, client.MERGE)
        assert await made() == {"muster-1-mig.muster.dev", *(f"muster-{n}-gpu.muster.dev" for n in (1, 2, 4, 8))}
