"""A topology spread that closes all nodes of a pod is its reason, if the pod would start without it."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import levels
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes


@pytest.mark.parametrize("key", [levels.HOSTNAME, "example.com/shelf"])
@pytest.mark.parametrize(("claim", "is_reason"), [("four", True), ("eight", False)])
async def test_a_spread_that_counts_a_node_which_the_pod_does_not_select(
    tmp_path: Path, key: str, claim: str, is_reason: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        for name, disk in zip(await nodes(home), ("ssd", "hdd"), strict=True):
            labels = {"metadata": {"labels": {"disk": disk, key: name}}}
            await home.api.patch(paths.of("v1", "nodes", name=name), labels, client.MERGE)
        rule = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", "nodeAffinityPolicy": "Ignore"}
        first, second = (live.pod(name, claim=claim) for name in ("first", "second"))
        for pod in (first, second):
            pod["metadata"]["labels"] = {"app": "web"}
            pod["spec"]["nodeSelector"] = {"disk": "ssd"}
            pod["spec"]["topologySpreadConstraints"] = [rule | {"labelSelector": {"matchLabels": {"app": "web"}}}]
        await home.start()
        await home.create(first)
        await home.bound("first")
        await home.create(second)
        said = " ".join(await home.until(lambda: notes(home, "second")))
        assert "it has to be spread over" in said or (is_reason and "its topology spread also counts" in said)
        assert ("GangWaiting: SpreadLimit" in said) is is_reason, said
