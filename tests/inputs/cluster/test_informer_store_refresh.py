"""A mirror that has stopped goes on without a list, and counts as synced only when it provably lacks nothing."""

import asyncio
import contextlib

import pytest

from scheduler.common.apiserver import client, paths, watch
from scheduler.inputs.cluster import informer_store
from tests.testbed import embedded
from tests.testbed.embedded import watches

NODES = paths.of("v1", "nodes")


class Site:
    """A mirror of nodes, with what it has heard."""

    def __init__(self, server, api):
        self.server, self.api, self.heard = server, api, []
        kind = informer_store.Kind("nodes", (NODES,), lambda item: item["metadata"]["name"], required=True)
        self.store = informer_store.InformerStore(
            api, (kind,), lambda _: None, heard=lambda _, event: self.heard.append(type(event))
        )

    async def add(self, *names):
        for name in names:
            await self.api.create(NODES, {"metadata": {"name": name}})

    async def refreshed(self):
        """Return the nodes at the moment in which the mirror says that it is synced, and whether it has listed them."""
        self.heard.clear()
        self.store.invalidate()
        running = asyncio.create_task(self.store.run())
        await self.store.wait_synced(120)
        nodes = sorted(self.store["nodes"].values())
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
        return nodes, watch.Listed in self.heard


@pytest.fixture
async def site(tmp_path, monkeypatch, virtual_time):
    monkeypatch.setattr(informer_store, "FEW", 1)
    async with (
        embedded.Server() as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        site = Site(server, api)
        await site.add("a", "b")
        assert await site.refreshed() == (["a", "b"], True)
        yield site


async def test_it_takes_what_it_has_missed(site):
    await site.add("c")
    await site.api.delete(f"{NODES}/a")
    assert await site.refreshed() == (["b", "c"], False)
    assert await site.refreshed() == (["b", "c"], False)


async def test_a_bookmark_proves_that_a_quiet_kind_lacks_nothing(site):
    await site.api.create("/api/v1/namespaces", {"metadata": {"name": "other"}})
    assert await site.refreshed() == (["a", "b"], False)
    assert watch.Bookmark in site.heard


async def test_a_small_kind_is_listed(site, monkeypatch):
    monkeypatch.setattr(informer_store, "FEW", 2)
    await site.add("c")
    assert await site.refreshed() == (["a", "b", "c"], True)


@pytest.mark.parametrize(("lagging_watches", "listed"), [(watch.TRIES - 1, False), (watch.TRIES, True)])
async def test_bookmarks_of_a_cache_that_lags_prove_nothing(site, monkeypatch, lagging_watches, listed):
    events, left = watches.Watch.events, iter(range(lagging_watches))

    async def lagging(self):
        yield self._bookmark(self.asked)

    monkeypatch.setattr(watches.Watch, "events", lambda self: (events if next(left, None) is None else lagging)(self))
    await site.add("c")
    assert await site.refreshed() == (["a", "b", "c"], listed)


async def test_a_version_that_the_server_has_forgotten_costs_a_list(site):
    await site.add("c")
    site.server.store.compact()
    assert await site.refreshed() == (["a", "b", "c"], True)


async def test_a_server_that_was_restored_from_a_backup_is_listed(site):
    store = site.server.store
    del store.objects["nodes"]["", "b"]
    store.version -= 1
    assert await site.refreshed() == (["a"], True)
