"""A bound pod whose claim the driver refuses is reported, and replaced only where that can help."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from dra_driver.claim_lifecycle import claims_api
from dra_driver.claims import allocated_claims, device_configs, preparation
from scheduler.core.model import claims, nodes
from tests.support import invariants, mock_clusters, scenarios

CLAIMS = "resourceclaims.resource.k8s.io"


@pytest.mark.slow
@pytest.mark.parametrize("case", ["lasting", "service", "passing", "stale report", "invalid", "no controller"])
def test_a_refused_pod_is_not_left_silently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str) -> None:
    kubelet, held = mock_clusters.MockCluster._kubelet, []

    def hold(cluster: mock_clusters.MockCluster, pod: dict[str, Any]) -> None:
        if not held and pod["spec"].get("nodeName") and pod["spec"].get("resourceClaims"):
            held.append(pod)
        if not held or pod["metadata"]["uid"] != held[0]["metadata"]["uid"] or "deletionTimestamp" in pod["metadata"]:
            kubelet(cluster, pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        kind = {"no controller": "bare", "service": "owned"}.get(case, "job")
        size = 1 if case == "service" else 2
        cluster.submit(mock_clusters.Gang("train", kind, size, 8))
        await asyncio.sleep(15)
        name, uid, node = held[0]["metadata"]["name"], held[0]["metadata"]["uid"], held[0]["spec"]["nodeName"]
        store = cluster.server.store
        claim = next(c for c in store.of(CLAIMS).values() if c["metadata"]["ownerReferences"][0]["uid"] == uid)
        reference = allocated_claims.reference(*(claim["metadata"][key] for key in ("namespace", "name", "uid")))
        error = (device_configs.OpaqueError if case == "invalid" else preparation.DeviceError)("gpu-0 is in use")
        refusal = claims_api.refusal(allocated_claims.read(claim, reference, claims.DRIVER), error)
        body = claims_api.status(refusal, claims.DRIVER, nodes.NodeTopology(node), "2027-01-01T00:00:00Z")
        cluster.patch(CLAIMS, reference.name, {"status": body["status"]}, "status")
        await asyncio.sleep(15)
        words = f"the driver on {node} refuses claim {reference.name}: gpu-0 is in use"
        assert any(words in str(event) for event in store.of("events").values())
        if case == "passing":
            cluster.patch(CLAIMS, reference.name, {"status": {"devices": None}}, "status")
        if case == "stale report":
            cluster.patch("pods", name, {"status": {"phase": "Running"}}, "status")
        await asyncio.sleep(400)
        replaced = uid not in {pod["metadata"]["uid"] for pod in store.of("pods").values()}
        places = {pod.node for pod in invariants.seen(cluster).values()}
        assert replaced == (case in ("lasting", "service")) == (node not in places)
        assert len(places - {""}) == size

    monkeypatch.setattr(mock_clusters.MockCluster, "_kubelet", hold)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")
