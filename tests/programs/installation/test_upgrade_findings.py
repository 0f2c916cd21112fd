"""`doctor` names the pods under which the GPU Operator would restart the GPU driver."""

import asyncio

import pytest

from scheduler.core.model import other_owners
from scheduler.programs.installation import upgrade_findings
from tests.support import live, scenarios


@pytest.mark.parametrize("has_operator", [False, True])
def test_only_unmarked_gpu_pods_on_the_operators_nodes_are_named(tmp_path, monkeypatch, has_operator):
    async def play(cluster):
        [node] = scenarios.nodes(cluster)
        key, _, value = upgrade_findings.WITH_DRIVER.partition("=")
        cluster.patch("nodes", node, {"metadata": {"labels": {key: value if has_operator else "pre-installed"}}})
        marked = live.pod("marked", claim="gpus-1")
        marked["spec"]["containers"][0]["resources"]["limits"] = {other_owners.UPGRADE_MARKER: "0"}
        for pod in (marked, live.pod("old", claim="gpus-1"), live.pod("waiting", claim="gpus-8")):
            pod["metadata"]["labels"] = {"gang": pod["metadata"]["name"]}
            cluster.create("pods", pod)
            await asyncio.sleep(10)
        assert scenarios.running_pods(cluster) == {"marked", "old"}
        named = [each.observation.rpartition(": ")[2] for each in await upgrade_findings.examine(cluster.home.api)]
        assert named == (["default/old"] if has_operator else [])

    scenarios.run(tmp_path, monkeypatch, play)
