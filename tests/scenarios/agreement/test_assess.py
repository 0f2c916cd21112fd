"""An assessment of a cluster in which Muster runs agrees with the scheduler there."""

import asyncio
import json

import pytest

from scheduler.controller.messages import refusal_messages
from scheduler.kubectl.assess import runs
from tests.support import mock_clusters, scenarios


@pytest.mark.parametrize("resource", ["", mock_clusters.GPU])
def test_it_counts_the_same_gpus_and_gives_the_same_reason(resource, tmp_path, monkeypatch):
    async def play(cluster):
        for node in scenarios.nodes(cluster) if resource else ():
            cluster.withdraw(node)
            cluster.advertise(node, 8)
        await asyncio.sleep(5)
        for gang in (
            mock_clusters.Gang("runs", "job", 3, 4, resource=resource),
            mock_clusters.Gang("waits", "job", 2, 8, resource=resource),
        ):
            cluster.submit(gang)
            await asyncio.sleep(10)
        items = [
            {"apiVersion": kind.api_version, "kind": kind.kind, **item}
            for kind in cluster.server.objects.served.values()
            for item in cluster.of(kind.storage)
        ]
        (tmp_path / "dump.json").write_text(json.dumps(items))
        found, loop = runs.assess([tmp_path / "dump.json"]), cluster.home.scheduler.loop
        assert (found.gpus.other_in_use, found.gpus.stranded) == (12, loop.machine.snapshot.free_gpu_count) == (12, 12)
        [waiting], [key] = found.pending, loop.machine.queue.waiting
        assert f"{waiting.reason}: {waiting.message}" == refusal_messages.text(loop.why(key))

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")
