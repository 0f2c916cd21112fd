"""Following an API server, here a small one with lists and watches."""

import asyncio
import contextlib
import functools
import json

import orjson
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from structlog.testing import capture_logs

from muster_gateway.endpoints import pool_watches
from scheduler.common.apiserver import access, client, served_versions, watch
from tests.gateway.endpoints import api_servers, objects
from tests.patience import patient, until

POOLS = api_servers.POOLS


class Published:
    """Keeps what was published, and lets a test wait for it."""

    def __init__(self):
        self.values, self.times, self.failures = {}, [], []

    def __call__(self, topic, value, confirmed):
        if self.failures:
            raise self.failures.pop()
        self.values[topic] = value
        self.times.append((topic, confirmed))

    async def until(self, holds):
        await until(lambda: self.values and holds(self.values))


@contextlib.asynccontextmanager
async def following(collections, **named):
    known, published = api_servers.Server(collections), Published()
    app = web.Application()
    app.router.add_get("/{path:.*}", known.answer)
    async with TestServer(app) as server, client.Client(access.Access(str(server.make_url("")).rstrip("/"))) as api:
        watches = asyncio.create_task(pool_watches.PoolWatches(api, published, **named).run())
        try:
            yield known, published
        finally:
            watches.cancel()
            known.close()
            await asyncio.gather(watches, return_exceptions=True)


def addresses(values):
    return [endpoint["address"] for endpoint in values["endpoints"]["pools"]["ml/chat"]["endpoints"]]


async def test_endpoints_follow_the_cluster_and_ended_pods_are_known():
    first, second = objects.pod("a", "10.0.0.1"), objects.pod("b", "10.0.0.2")
    async with following({POOLS: [objects.pool()], "/api/v1/pods": [first]}) as (server, published):
        await published.until(lambda values: addresses(values) == ["10.0.0.1:8000"])
        assert published.values["pods"] == {}
        server.change("/api/v1/pods", "ADDED", second)
        await published.until(lambda values: addresses(values) == ["10.0.0.1:8000", "10.0.0.2:8000"])
        server.change("/api/v1/pods", "DELETED", first)
        await published.until(lambda values: addresses(values) == ["10.0.0.2:8000"] and values["pods"])
        assert list(published.values["pods"]) == ["uid-a"]


def odd_pool(**spec):
    item = objects.pool("odd", {"app": "chat"})
    item["spec"] |= spec
    return POOLS, item


def odd_partition(profile):
    device = objects.gpu(0, "odd")
    device["attributes"] |= {"type": {"string": "mig"}, "profile": {"string": profile}}
    return "/apis/resource.k8s.io/v1/resourceslices", objects.resource_slice("odd", device)


def odd_pod(resource):
    item = objects.pod("odd", "", node="n1")
    item["spec"]["containers"] = [{"resources": {"limits": {resource: str(2**63 - 1)}}}]
    return "/api/v1/pods", item


@pytest.mark.parametrize(
    ("path", "item"),
    [
        odd_pool(selector=[1]),
        odd_pool(selector={"matchLabels": {"app": []}}),
        odd_pool(targetPorts=[[]]),
        odd_pool(targetPorts=[{"number": {}}]),
        odd_partition(""),
        odd_partition("half"),
        odd_pod("nvidia.com/gpu"),
        odd_pod("nvidia.com/mig-3g.40gb"),
    ],
)
async def test_an_odd_object_keeps_no_other_endpoints_from_changing(path, item):
    collections = {POOLS: [objects.pool()], "/api/v1/pods": [objects.pod("a", "10.0.0.1")]}
    collections.setdefault(path, []).append(item)
    async with following(collections) as (server, published):
        await published.until(lambda values: addresses(values) == ["10.0.0.1:8000"])
        server.change(path, "MODIFIED", item)
        server.change("/api/v1/pods", "ADDED", objects.pod("b", "10.0.0.2"))
        await published.until(lambda values: len(addresses(values)) == 2)
        assert orjson.dumps(published.values), "the workers get it as JSON"


async def test_kinds_that_can_not_be_read_are_left_out_and_logged_once():
    with capture_logs() as logs:
        collections = {POOLS: [objects.pool()], "/api/v1/pods": [objects.pod("a", "10.0.0.1")]}
        collections["/apis/resource.k8s.io/v1/resourceslices"] = 403
        async with following(collections) as (_, published):
            await published.until(lambda values: addresses(values) == ["10.0.0.1:8000"])
    left_out = {entry["kind"]: entry["cause"] for entry in logs if entry["event"] == "a kind is left out"}
    assert left_out.keys() == {"inferencepools", "resourceclaims", "resourceslices", "devicetaintrules"}
    assert "403" in left_out["resourceslices"] and "404" in left_out["resourceclaims"]


async def test_pools_that_are_installed_later_are_followed_within_seconds(monkeypatch):
    versions = functools.partial(served_versions.ServedVersions, look_s=0.1)
    monkeypatch.setattr(served_versions, "ServedVersions", versions)
    async with following({"/api/v1/pods": [objects.pod("a", "10.0.0.1")]}) as (server, published):
        await published.until(lambda values: not values["endpoints"]["pools"])
        server.collections[POOLS] = [objects.pool()]
        await published.until(lambda values: values["endpoints"]["pools"] and addresses(values) == ["10.0.0.1:8000"])


async def test_endpoints_that_stay_as_they_are_are_confirmed_however_much_else_changes(monkeypatch):
    monkeypatch.setattr(pool_watches, "CONFIRM_S", 0.3)
    pods = "/api/v1/pods"
    async with following({POOLS: [objects.pool()], pods: [objects.pod("a", "10.0.0.1")]}) as (server, published):
        await published.until(lambda values: addresses(values))
        first = published.times[0][1]
        async with asyncio.timeout(patient(20)):
            while [topic for topic, confirmed in published.times if confirmed > first].count("endpoints") < 2:
                server.change(pods, "MODIFIED", objects.pod("other", "10.0.0.9", app="other"))
                await asyncio.sleep(0.02)


async def test_what_is_not_known_of_devices_keeps_no_request_back(monkeypatch):
    """Slices can't be listed; once a disk was full."""
    monkeypatch.setattr(pool_watches, "CONFIRM_S", 0.2)
    slices = "/apis/resource.k8s.io/v1/resourceslices"
    collections = {POOLS: [objects.pool()], "/api/v1/pods": [objects.pod("a", "10.0.0.1")], slices: 500}
    async with following(collections) as (_, published):
        published.failures.append(OSError("no space left on device"))
        await published.until(lambda values: addresses(values) == ["10.0.0.1:8000"])


async def test_devices_are_forgotten_after_a_time_without_news(monkeypatch):
    monkeypatch.setattr(pool_watches, "CONFIRM_S", 0.2)
    slices, lost = "/apis/resource.k8s.io/v1/resourceslices", {"key": "gpu.muster.dev/gpu-lost", "effect": "NoExecute"}
    collections = {
        POOLS: [objects.pool()],
        "/api/v1/pods": [objects.pod("a", "10.0.0.1", node="n1", claim="c")],
        "/apis/resource.k8s.io/v1/resourceclaims": [objects.claim("c", "n1", "gpu-0")],
        slices: [objects.resource_slice("n1", objects.gpu(0, "n1", taints=[lost]))],
    }

    def fault(values):
        return values["endpoints"]["pools"]["ml/chat"]["endpoints"][0].get("fault")

    async with following(collections, devices_s=lambda: 0.0) as (server, published):
        await published.until(lambda values: fault(values) == "NoExecute")
        server.collections[slices] = 500
        await until(lambda: slices in server.watches)
        server.interrupt(slices)
        await published.until(lambda values: fault(values) is None)


@pytest.mark.parametrize(("waits", "reports"), [([0.0, 0.0], 0), ([0.1, 0.2], 1)])
async def test_only_a_server_that_is_away_is_logged(monkeypatch, waits, reports):
    """Watches of kinds that never change stall now and then."""

    async def follow(api, path):
        yield watch.Listed([], "1")
        for wait_s in waits:
            yield watch.Interrupted("nothing came", wait_s)
        yield watch.Resumed()
        await asyncio.Event().wait()

    monkeypatch.setattr(watch, "follow", follow)
    with capture_logs() as logs:
        async with following({POOLS: []}) as (_, published):
            await published.until(lambda values: "endpoints" in values)
    assert [entry["event"] for entry in logs].count("a watch is interrupted") == reports


def test_a_file_takes_the_place_of_a_server(tmp_path):
    file = tmp_path / "cluster.json"
    items = [objects.pool(), objects.pod("a", "10.0.0.1") | {"kind": "Pod"}]
    file.write_text(json.dumps({"kind": "List", "items": items}))
    published = {}
    pool_watches.publish_file(file, lambda topic, value, now: published.update({topic: value}), 1.0)
    assert addresses(published) == ["10.0.0.1:8000"] and published["pods"] == {}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("kind: List", "a list of objects is missing"),
        ("items: [{kind: Pod}]", "not an object with a name"),
        ("items: [{kind: Service, metadata: {name: x}}]", "this kind is not used"),
        ("items:\n- {kind: Pod, metadata: {name: x}, status: 7}", "line 2, field items[0]: not as the API has it"),
    ],
)
def test_a_file_that_makes_no_sense_is_refused(tmp_path, content, message):
    file = tmp_path / "cluster.yaml"
    file.write_text(content)
    with pytest.raises(pool_watches.ClusterFileError) as refused:
        pool_watches.read_file(file)
    assert message in str(refused.value)
