"""A fleet read from a real API server, and a claim allocated there by our rows."""

import datetime
import uuid
from typing import Any

import orjson

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from scheduler.core.model.claims import Allocation, devices_from_allocations
from scheduler.core.snapshot import snapshots
from scheduler.inputs import policies
from scheduler.inputs.claims import device_assignment, pod_requests
from scheduler.inputs.cluster import double_allocation, fleet
from scheduler.inputs.objects import claims
from tests.support import fleets
from tests.support.real_fleets import RESOURCE, made_class, seen
from tests.testbed import bodies, clusters, fixtures
from tests.testbed.fleet import create, nodes, presets

SIXTY_FOUR = presets.Fleet("live", presets.blocks(3, 2, "hgx-h100", 8) + presets.blocks(1, 1, "gb200-nvl72", 16))


async def test_64_nodes_of_a_real_server_and_a_claim_allocated_there(
    cluster: clusters.Cluster, space: fixtures.Space
) -> None:
    async with await client.Client.connect(cluster.kubeconfig) as api:
        bodies = [body for item in nodes.bodies(SIXTY_FOUR, cluster.kubernetes.minor) for body in item]
        try:
            for body in bodies:
                await api.create(body.path, orjson.loads(body.data))
            live = await seen(api, SIXTY_FOUR.name)
            compiled = live.compile(policies.load("muster"))
            assert (len(compiled.topology.nodes), compiled.rejected, compiled.failed) == (64, {}, ())
            assert compiled.topology.tree.levels == ("cluster", "zone", "block", "rack", "nvlink-domain", "node")
            assert compiled.topology.total_gpus == 48 * 8 + 16 * 4
            await allocated(api, live, space.name)
        finally:
            await create.delete(api, SIXTY_FOUR)


async def allocated(api: client.Client, live: fleet.Fleet, namespace: str) -> None:
    """Allocate a claim with rows of ours, and read it back."""
    gpu_class = f"gpu-{namespace}"
    known = await made_class(api, gpu_class)
    body = bodies.claim("c", gpu_class, 3) | {"metadata": {"name": "c", "finalizers": [names.CLAIM_FINALIZER]}}
    path = paths.of(RESOURCE, "resourceclaims", namespace=namespace)
    item = await api.create(path, body)
    own = next(machine for machine in live.machines() if len(machine.topology.gpus) == 8)
    specs = {"c": claims.read(item).spec}
    assert pod_requests.of(fleets.pod(), specs, known, live).gpus == 3
    ids = [str(uuid.uuid4()) for _ in range(3)]
    grant = snapshots.Grant(0, 0b10000110, 1000, order=(7, 1, 2))
    given = device_assignment.assign(specs, known, live.catalog(), own, device_assignment.Granted(grant, ids))["c"]
    item["status"] = {"allocation": allocation(given, own.topology.name)}
    item = await api.replace(f"{path}/c/status", item)
    after = claims.read(item)
    assert after.node == own.topology.name
    assert devices_from_allocations(own.topology, after.rows or ()).gpus == (7, 1, 2)
    assert double_allocation.conflicts([after], live) == []
    twice = claims.read(item | {"metadata": item["metadata"] | {"name": "d"}})
    assert len({conflict.device for conflict in double_allocation.conflicts([after, twice], live)}) == 3
    await api.patch(f"{path}/c", {"metadata": {"finalizers": []}})
    await api.delete(paths.of(RESOURCE, "deviceclasses", name=gpu_class))


def allocation(given: tuple[Allocation, ...], name: str) -> dict[str, Any]:
    field = {"key": "metadata.name", "operator": "In", "values": [name]}
    results = [
        {"driver": row.driver, "pool": row.pool, "device": row.device, "request": row.request}
        | ({"shareID": row.share_id, "consumedCapacity": {k: str(v) for k, v in row.consumed}} if row.share_id else {})
        for row in given
    ]
    stamp = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    terms = {"nodeSelectorTerms": [{"matchFields": [field]}]}
    return {"devices": {"results": results}, "nodeSelector": terms, "allocationTimestamp": stamp}
