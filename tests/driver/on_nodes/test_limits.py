"""Real API servers take the largest nodes that we publish, and are written to only where something differs."""

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from dra_driver.publish import publisher, server
from scheduler.common.apiserver import client, paths
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.model.resource_slices import fields, node_slices
from tests.core.model import api_limits
from tests.driver.on_nodes.proxied_servers import Server, taken
from tests.support import loads
from tests.testbed import clusters

__all__ = ["taken"]  # fixtures

pytestmark = [pytest.mark.slow, pytest.mark.testbed]

NODES, AT_ONCE = loads.size(2, large=64), 4
"""The API server's limits apply to each slice, so a few nodes show them. `make test-live` publishes many."""

PARTITIONS = 16 * 25  # placements of an A100; its whole GPU is one of them
TAINT = {"key": "gpu.muster.dev/xid", "value": "79", "effect": "NoSchedule"}
NODE_PATH = paths.of("v1", "nodes")


@pytest.fixture(scope="module")
def home(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    yield control_plane
    control_plane.kubectl("delete", "resourceslices,nodes", "--all", "--ignore-not-found", "--wait=false")


def cut(name: str) -> nodes.NodeTopology:
    """Return 16 A100, all in MIG mode: the most devices and counters that a node of ours can have."""
    built = catalog.build_node_of_model("dgx-2", name)
    gpus = tuple(replace(gpu, model=gpu_models.A100_SXM4_80, mig_enabled=True) for gpu in built.gpus)
    return replace(built, gpus=gpus)


def name(number: int) -> str:
    return f"big-{number:02d}"


async def created(api: client.Client, number: int) -> None:
    await api.create(NODE_PATH, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name(number)}})


async def publish(api: client.Client, numbers: range, taints: dict[str, Any] | None = None) -> publisher.Publisher:
    """Publish as drivers do that have just started, some at a time; return the last publisher."""
    made = [publisher.Publisher(api, name(number)) for number in numbers]
    at_once = asyncio.Semaphore(AT_ONCE)

    async def publish_node(number: int, its: publisher.Publisher) -> None:
        async with at_once:
            its.want(publisher.NodeState(cut(name(number)), taints or {}))
            await its.publish()

    await asyncio.gather(*(publish_node(number, its) for number, its in zip(numbers, made, strict=True)))
    return made[-1]


async def stored(api: client.Client, number: int) -> list[dict[str, Any]]:
    """Return the slices of a node as they are stored, by name; a list leaves out what all items have in common."""
    items, _ = await api.list(server.PATH, fieldSelector=f"spec.nodeName={name(number)}")
    head = {"apiVersion": node_slices.API_VERSION, "kind": "ResourceSlice"}
    return sorted((head | item for item in items), key=fields.slice_name)


def text(items: list[dict[str, Any]]) -> str:
    return json.dumps(items, sort_keys=True)


@pytest.mark.timeout(600)
async def test_nodes_of_16_cut_gpus_each(taken: Server) -> None:
    """They are taken in the layout of the server, and who publishes them a second time writes nothing."""
    everyone = range(NODES)
    async with await client.Client.connect(taken.between.kubeconfig) as api:
        await asyncio.gather(*(created(api, number) for number in everyone))
        form = (await publish(api, everyone)).form
        assert form == node_slices.SliceFeatures(
            split_counters=taken.minor >= 35,
            partitionable=taken.gated,
            consumable=taken.minor >= 36,  # 1.34 goes wrong over shares, also with the gate on
            lists=False,  # alpha, off by default
            taints=taken.gated,
        )
        before = [check(await stored(api, number), number, taken) for number in everyone]
        written = len(taken.changes())
        await publish(api, everyone)
        assert taken.changes()[written:] == [], "nothing differs, and yet it is written"
        assert [text(await stored(api, number)) for number in everyone] == before


def check(items: list[dict[str, Any]], number: int, taken: Server) -> str:
    """Check the slices of one node and return their bytes."""
    api_limits.check_pool(items, taken.minor)
    assert node_slices.decode_node_from_slices(items).name == name(number)
    devices = [device for item in items for device in item["spec"].get("devices") or ()]
    partitions = [device for device in devices if device["attributes"]["type"] == {"string": "mig"}]
    assert len(partitions) == (PARTITIONS if taken.gated else 0)
    assert all(device.get("consumesCounters") for device in partitions)
    mixed = [item for item in items if item["spec"].get("sharedCounters") and item["spec"].get("devices")]
    assert bool(mixed) == (taken.gated and taken.minor < 35), "counters beside their devices, or in slices of their own"
    return text(items)


async def test_who_starts_anew_writes_only_what_differs(taken: Server) -> None:
    some = range(100, 102)
    async with await client.Client.connect(taken.between.kubeconfig) as api:
        await asyncio.gather(*(created(api, number) for number in some))
        await publish(api, some)
        before, written = [text(await stored(api, number)) for number in some], len(taken.changes())
        await publish(api, some)
        assert taken.changes()[written:] == [], "nothing differs, and yet it is written"
        assert [text(await stored(api, number)) for number in some] == before
        await publish(api, some[:1], {"gpu-0": [TAINT]})
        after = [await stored(api, number) for number in some]
        assert [text(items) for items in after[1:]] == before[1:]
        taints = [
            device.get("taints")
            for item in after[0]
            for device in item["spec"].get("devices") or ()
            if on_gpu_0(device)
        ]
        assert bool(taints) == taken.gated and all(taints), "where taints are dropped, the device has to go"
        names = {fields.slice_name(item) for item in json.loads(before[0])}
        changed = taken.changes()[written:]
        assert changed and set(changed) <= names and len(changed) <= len(names)


def on_gpu_0(device: dict[str, Any]) -> bool:
    return device["name"] == "gpu-0" or str(device["name"]).startswith("gpu-0-")


async def test_slices_that_were_wiped_come_back_the_same(taken: Server) -> None:
    async with await client.Client.connect(taken.between.kubeconfig) as api:
        await created(api, 200)
        await publish(api, range(200, 201))
        before = await stored(api, 200)
        for item in before:  # as the kubelet does when it starts
            await api.delete(f"{server.PATH}/{fields.slice_name(item)}")
        await publish(api, range(200, 201))
        assert [content(item) for item in await stored(api, 200)] == [content(item) for item in before]


def content(item: dict[str, Any]) -> str:
    """Return the bytes of a slice without what the server gives to each object anew, and without the generation."""
    spec = item["spec"] | {"pool": {key: value for key, value in item["spec"]["pool"].items() if key != "generation"}}
    kept = {key: item["metadata"].get(key) for key in ("name", "annotations", "labels", "ownerReferences")}
    return text([kept, spec])
