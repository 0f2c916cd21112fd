"""Mirrors of an API server's objects, over the embedded one."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from structlog import testing

from scheduler.common.apiserver import client, errors, paths, served_versions
from scheduler.inputs.cluster import informer_store
from tests.patience import patient, until
from tests.testbed import embedded


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[client.Client]:
    async with (
        embedded.Server("1.37") as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        yield api


@contextlib.asynccontextmanager
async def mirrored(
    api: client.Client, *kinds: informer_store.Kind, absent_s: float = 0.1
) -> AsyncIterator[tuple[informer_store.InformerStore, list[informer_store.Change]]]:
    changes: list[informer_store.Change] = []
    watched = informer_store.InformerStore(api, kinds, changes.append, unserved_kind_retry_s=absent_s, versions_s=0.1)
    task = asyncio.create_task(watched.run())
    try:
        yield watched, changes
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


def nodes(read: Any = informer_store.raw) -> informer_store.Kind:
    return informer_store.Kind("nodes", (paths.of("v1", "nodes"),), read, required=True)


def node(name: str, **labels: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}}


async def test_a_list_and_every_change_after_it(api: client.Client) -> None:
    await api.create(paths.of("v1", "nodes"), node("a"))
    async with mirrored(api, nodes()) as (watched, changes):
        await watched.wait_synced(patient(10))
        await api.create(paths.of("v1", "nodes"), node("b"))
        await api.patch(paths.of("v1", "nodes", name="a"), {"metadata": {"labels": {"x": "y"}}})
        await api.delete(paths.of("v1", "nodes", name="b"))
        await until(lambda: len(changes) == 4)
        assert [(c.key[1], c.before is None, c.after is None) for c in changes] == [
            ("a", True, False),
            ("b", True, False),
            ("a", False, False),
            ("b", False, True),
        ]
        assert watched["nodes"]["", "a"]["metadata"]["labels"] == {"x": "y"} and ("", "b") not in watched["nodes"]


async def test_an_object_that_may_come_back_is_missed_first(api: client.Client) -> None:
    kind = replace(nodes(lambda item: item["metadata"]["name"]), missing=lambda name: f"{name} is missing")
    async with mirrored(api, kind) as (watched, changes):
        await watched.wait_synced(patient(10))
        for missing_s in (60.0, 0.01):
            watched.missing_s = missing_s
            await api.create(paths.of("v1", "nodes"), node("a"))
            await until(lambda: changes[-1:] and changes[-1].after == "a")
            await api.delete(paths.of("v1", "nodes", name="a"))
            await until(lambda: changes[-1].after != "a")
        await until(lambda: changes[-1].after is None)
    assert [change.after for change in changes] == ["a", "a is missing", "a", "a is missing", None]


async def test_a_change_of_what_nobody_reads_is_not_reported(api: client.Client) -> None:
    await api.create(paths.of("v1", "nodes"), node("a"))
    async with mirrored(api, nodes(lambda item: item["metadata"]["name"])) as (watched, changes):
        await watched.wait_synced(patient(10))
        await api.patch(paths.of("v1", "nodes", name="a"), {"metadata": {"labels": {"x": "y"}}})
        await api.create(paths.of("v1", "nodes"), node("b"))
        await until(lambda: len(changes) == 2)
        assert [c.key[1] for c in changes] == ["a", "b"]


async def test_an_object_that_cannot_be_read_is_left_out_and_reported(api: client.Client) -> None:
    def read(item: dict[str, Any]) -> str:
        return str(int(item["metadata"]["labels"]["size"]))

    await api.create(paths.of("v1", "nodes"), node("a", size="1"))
    await api.create(paths.of("v1", "nodes"), node("b", size="many"))
    async with mirrored(api, nodes(read)) as (watched, changes):
        await watched.wait_synced(patient(10))
        assert set(watched["nodes"]) == {("", "a")}
        assert "many" in watched.unreadable["nodes", ("", "b")]
        await api.patch(paths.of("v1", "nodes", name="b"), {"metadata": {"labels": {"size": "2"}}})
        await until(lambda: ("", "b") in watched["nodes"])
        assert not watched.unreadable
        await api.patch(paths.of("v1", "nodes", name="a"), {"metadata": {"labels": {"size": "?"}}})
        await until(lambda: changes[-1].after is None)
        assert changes[-1].key == ("", "a")


def definition(version: str) -> dict[str, Any]:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.test.dev"},
        "spec": {
            "group": "test.dev",
            "scope": "Cluster",
            "names": {"plural": "things", "singular": "thing", "kind": "Thing", "listKind": "ThingList"},
            "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
        },
    }


@pytest.mark.parametrize("found_by", ["its API version", "asking again"])
async def test_a_kind_that_is_installed_later_is_picked_up_in_the_version_that_is_served(
    api: client.Client, monkeypatch: pytest.MonkeyPatch, found_by: str
) -> None:
    original = client.Client.get

    async def refuse(self: client.Client, path: str, **params: str) -> Any:
        if path == "/apis" and found_by == "asking again":
            raise errors.ApiError(403, "Forbidden", "discovery is forbidden")
        return await original(self, path, **params)

    monkeypatch.setattr(client.Client, "get", refuse)
    kind = informer_store.Kind(
        "things", tuple(paths.of(f"test.dev/{v}", "things") for v in ("v2", "v1")), informer_store.raw
    )
    absent_s = 0.1 if found_by == "asking again" else 3600.0
    async with mirrored(api, kind, absent_s=absent_s) as (watched, changes):
        await watched.wait_synced(patient(10))
        assert watched.served == {}
        await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), definition("v1"))
        await until(lambda: "things" in watched.served)
        thing = {"apiVersion": "test.dev/v1", "kind": "Thing", "metadata": {"name": "t"}}
        await api.create(paths.of("test.dev/v1", "things"), thing)
        await until(lambda: changes)
        assert changes[0].key == ("", "t")


async def test_a_kind_whose_version_changes_is_followed_in_the_new_one_and_dropped_when_none_is_left(
    api: client.Client,
) -> None:
    definitions = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
    kind = informer_store.Kind(
        "things", tuple(paths.of(f"test.dev/{v}", "things") for v in ("v2", "v1")), informer_store.raw
    )
    await api.create(definitions, definition("v1"))
    await api.create(
        paths.of("test.dev/v1", "things"), {"apiVersion": "test.dev/v1", "kind": "Thing", "metadata": {"name": "t"}}
    )
    async with mirrored(api, kind) as (watched, changes):
        await watched.wait_synced(patient(10))
        assert watched.served == {"things": "/apis/test.dev/v1/things"} and len(changes) == 1
        both = definition("v1")
        both["metadata"]["resourceVersion"] = (await api.get(f"{definitions}/things.test.dev"))["metadata"][
            "resourceVersion"
        ]
        both["spec"]["versions"][0] |= {"served": False, "storage": False}
        both["spec"]["versions"].insert(0, definition("v2")["spec"]["versions"][0])
        await api.replace(f"{definitions}/things.test.dev", both)
        await until(lambda: watched.served == {"things": "/apis/test.dev/v2/things"})
        await until(lambda: ("", "t") in watched["things"])
        assert all(change.after is not None for change in changes), "nothing was gone meanwhile"
        await api.delete(f"{definitions}/things.test.dev")
        await until(lambda: not watched["things"])
        assert watched.served == {} and changes[-1].after is None


async def test_a_kind_that_was_never_there_is_not_missed_after_the_server_was_away(
    api: client.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    original, asked = client.Client.projected, []

    async def fail_once(self: client.Client, path: str, project: Any, **params: str) -> Any:
        asked.append(path)
        if len(asked) == 1:
            raise ConnectionRefusedError
        return await original(self, path, project, **params)

    monkeypatch.setattr(client.Client, "projected", fail_once)
    monkeypatch.setattr(served_versions.ServedVersions, "may_have", lambda *_: True)
    kind = informer_store.Kind("ghosts", (paths.of("test.dev/v1", "ghosts"),), informer_store.raw)
    with testing.capture_logs() as said:
        async with mirrored(api, kind) as (watched, _):
            await watched.wait_synced(patient(10))
    assert [entry["event"] for entry in said] == ["watch interrupted"]


async def test_a_required_kind_that_is_missing_keeps_it_unsynced_and_reports_it(api: client.Client) -> None:
    kind = informer_store.Kind("ghosts", (paths.of("test.dev/v1", "ghosts"),), informer_store.raw, required=True)
    async with mirrored(api, kind) as (watched, _):
        with pytest.raises(TimeoutError, match=r"ghosts: the server has no /apis/test.dev/v1/ghosts"):
            await watched.wait_synced(0.5)


@pytest.mark.parametrize("optional", [True, False])
async def test_a_kind_that_may_not_be_listed_holds_nobody_up_unless_it_is_required(
    api: client.Client, monkeypatch: pytest.MonkeyPatch, optional: bool
) -> None:
    """The rights of an older installation may lack it."""
    original = client.Client.projected

    async def refuse(self: client.Client, path: str, project: Any, **params: str) -> Any:
        if path.endswith("/secrets"):
            raise errors.ApiError(403, "Forbidden", "secrets is forbidden")
        return await original(self, path, project, **params)

    monkeypatch.setattr(client.Client, "projected", refuse)
    kind = informer_store.Kind("secrets", (paths.of("v1", "secrets"),), informer_store.raw, required=not optional)
    async with mirrored(api, kind, nodes()) as (watched, _):
        if optional:
            await watched.wait_synced(patient(10))
        else:
            with pytest.raises(TimeoutError, match=r"secrets: .*forbidden"):
                await watched.wait_synced(0.5)
        assert "forbidden" in watched.trouble["secrets"]
