"""ScoringPolicies in a mock cluster, and what they do to pods."""

import asyncio
import copy

from tests.support import mock_clusters, scenarios

POLICIES = "scoringpolicies.muster.dev"
SPREAD = {"pods": {"rule": "least-allocated"}}
TYPO = {"pods": {"weights": {"bandwith": 800}}}


async def apply(cluster: mock_clusters.MockCluster, name: str, spec: dict) -> None:
    """Create or replace a policy, past the webhook."""
    before = cluster.store.get(POLICIES, "", name)
    if before is None:
        cluster.create(POLICIES, {"metadata": {"name": name}, "spec": spec})
    else:
        cluster.server.objects.replace(cluster.target(POLICIES, name), copy.deepcopy(before) | {"spec": spec}, "town")
    await asyncio.sleep(2)


def accepted(cluster: mock_clusters.MockCluster, name: str) -> tuple[str, str]:
    [condition] = cluster.store.get(POLICIES, "", name)["status"]["conditions"]
    return condition["status"], condition["message"]


async def nodes_of_three(cluster: mock_clusters.MockCluster, tenant: str = "") -> int:
    """Return on how many nodes three standalone pods of one GPU start; they are deleted afterwards."""
    await asyncio.sleep(2)
    names = [f"pod{len(cluster.gangs) + number}" for number in range(3)]
    for name in names:
        cluster.submit(mock_clusters.Gang(name, "bare", 1, 1, tenant=tenant))
    await asyncio.sleep(5)
    nodes = {node for name in names for node in scenarios.nodes_of(cluster, name)}
    assert "" not in nodes
    for pod in (pod for name in names for pod in cluster.pods(name)):
        cluster.delete("pods", pod["metadata"]["name"], grace_s=0)
    await asyncio.sleep(3)
    return len(nodes)
