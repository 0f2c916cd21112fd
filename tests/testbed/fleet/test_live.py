"""One machine of every kind in a real API server: accepted as it is, Ready by kwok, given pods, and gone again."""

import re
from typing import Any

import orjson

from benchmarks.cluster import burst
from scheduler.common.apiserver import client, paths
from scheduler.core.model.machine_models import catalog
from tests.core.model import api_limits
from tests.testbed import clusters, fixtures
from tests.testbed.fleet import create, nodes, presets

ALL = presets.Fleet("all", (tuple(presets.Rack(kind, 2) for kind in catalog.KINDS),))


def plain(value: Any) -> Any:
    """Return a spec with quantities as numbers: the server writes 1000 as 1k and 12288Mi as 12Gi."""
    if isinstance(value, dict):
        return {key: plain(each) for key, each in value.items()}
    if isinstance(value, list):
        return [plain(each) for each in value]
    return api_limits.value(value) if isinstance(value, str) and re.fullmatch(r"\d+([KMG]i|[kMG])?", value) else value


@fixtures.NEWEST_ONLY
async def test_a_fleet_is_kept_as_sent_takes_pods_and_goes(simulated: clusters.Cluster) -> None:
    minor = simulated.kubernetes.minor
    async with await client.Client.connect(simulated.kubeconfig) as api:
        made = await create.create(api, ALL, minor, ready_s=60)
        assert made.nodes == made.slices == len(ALL)
        stored = {item["metadata"]["name"]: item for item in (await api.list(nodes.SLICES))[0]}
        for _, *published in nodes.bodies(ALL, minor):
            for body in published:
                sent = orjson.loads(body.data)["spec"]
                assert plain(stored[body.name]["spec"]) == plain(sent), "the server dropped, added or changed a field"
        bound = await burst.run(api, "burst", burst.Shape(pods=40, gpus=2))
        assert len(bound.waits) == 40
        assert await create.delete(api, ALL) == 2 * len(ALL)
        assert (await api.list(nodes.SLICES))[0] == (await api.list(nodes.NODES))[0] == []


@fixtures.NEWEST_ONLY
async def test_kwok_deletes_a_pod_only_once(simulated: clusters.Cluster) -> None:
    """It deletes by name, so a second request could hit the pod that a StatefulSet has just recreated."""
    fleet = presets.Fleet("deleted", presets.blocks(1, 1, "hgx-h100", 1))
    async with await client.Client.connect(simulated.kubeconfig) as api:
        await create.create(api, fleet, simulated.kubernetes.minor, ready_s=60)
        [node], _ = await api.list(nodes.NODES)
        spec = {"nodeName": node["metadata"]["name"], "containers": [{"name": "main", "image": "none"}]}
        for number in range(20):
            metadata = {"name": f"pod-{number}", "labels": {"app": "deleted"}}
            await api.create(paths.of("v1", "pods", "default"), {"metadata": metadata, "spec": spec})
        simulated.kubectl("wait", "pods", "-l", "app=deleted", "--for=condition=Ready")
        simulated.kubectl("delete", "pods", "-l", "app=deleted")
        await create.delete(api, fleet)
    assert "failed to delete pod pod-" not in (simulated.folder / "logs" / "kwok.log").read_text()
