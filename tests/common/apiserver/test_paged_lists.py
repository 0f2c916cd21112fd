"""Lists of several pages."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from dra_driver.claim_lifecycle import claims_api
from scheduler.common.apiserver import client, paths, watch
from tests.support import live

CLAIMS = paths.of(paths.RESOURCE, "resourceclaims", "default")


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(client, "PAGE", 2)
    async with live.cluster(tmp_path, "") as cluster:
        yield cluster


async def claim(home: live.Cluster, name: str, *pools: str, used: bool = True) -> None:
    spec = live.template(name, len(pools) or 1)["spec"]["spec"]
    await home.api.create(CLAIMS, {"metadata": {"name": name}, "spec": spec})
    request = spec["devices"]["requests"][0]["name"]
    rows = [{"request": request, "driver": live.GPU_CLASS, "pool": pool, "device": name} for pool in pools]
    users = [{"apiGroup": "example.com", "resource": "runs", "name": name, "uid": name}] * used
    if rows:
        status = {"allocation": {"devices": {"results": rows}}, "reservedFor": users}
        await home.api.patch(f"{CLAIMS}/{name}/status", {"status": status})


@pytest.mark.parametrize(("pool", "kept"), [("here", "ac"), ("", "abc"), ("idle", "")])
async def test_a_driver_keeps_the_claims_in_use_of_its_pool(home: live.Cluster, pool: str, kept: str) -> None:
    await claim(home, "a", "here")
    await claim(home, "b", "there")
    await claim(home, "c", "there", "here")
    await claim(home, "d", "here", used=False)
    await claim(home, "e")
    assert [
        each["metadata"]["name"] for each in await claims_api.ApiClaims(home.api, pool).list_allocated_claims()
    ] == list(kept)


async def test_a_list_whose_token_expires_begins_anew(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "abcde":
        await claim(home, name)
    request, deleted = home.api.request, ["a"]

    async def after_compaction(method: str, path: str, *rest: Any, **more: Any) -> bytes:
        if deleted and path == CLAIMS and "continue" in more["params"]:
            await home.api.delete(f"{CLAIMS}/{deleted.pop()}")
            home.server.store.compact()
        return await request(method, path, *rest, **more)

    monkeypatch.setattr(home.api, "request", after_compaction)
    events = watch.follow(home.api, CLAIMS, project=lambda item: item["metadata"]["name"])
    broken, listed = await anext(events), await anext(events)
    assert isinstance(broken, watch.Interrupted) and "too old" in broken.cause and not broken.wait_s
    assert isinstance(listed, watch.Listed) and listed.items == list("bcde")
