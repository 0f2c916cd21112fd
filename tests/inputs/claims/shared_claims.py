"""Pods with claims of their own and claims that they share."""

from typing import Any

from tests.support import live, mock_clusters

type Item = dict[str, Any]


def pod_with_claims(name: str, claims: str, gang: str = "", size: int = 1, own: int = 2) -> Item:
    """Return a pod with a claim for each letter: ``o`` is its own, and others are shared."""
    pod = live.pod(name, gang, size)
    pod["metadata"]["labels"] = {"gang": gang or name}
    pod["spec"]["resourceClaims"] = [
        {"name": each} | ({"resourceClaimTemplateName": f"gpus-{own}"} if each == "o" else {"resourceClaimName": each})
        for each in claims
    ]
    return pod


def share_claim(cluster: mock_clusters.MockCluster, gpus: int = 1) -> None:
    for name in "xy":
        cluster.create(
            mock_clusters.CLAIMS, {"metadata": {"name": name}, "spec": live.template(name, gpus)["spec"]["spec"]}
        )
