"""A namespace goes back to kube-scheduler when it loses its label."""

import asyncio

from scheduler.core.model import names
from tests.scenarios.device_plugin.plugin_clusters import fleet, gang
from tests.support import scenarios


def test_running_gangs_stay_and_gated_ones_still_start(tmp_path, monkeypatch):
    async def play(cluster):
        for name in ("first", "second"):
            cluster.submit(gang(name, "job", 2))
            await asyncio.sleep(5)
        cluster.patch("namespaces", "default", {"metadata": {"labels": {names.MANAGED: None}}})
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"first"} and cluster.made["first"] == 2
        cluster.end("first")
        await asyncio.sleep(60)
        assert scenarios.running(cluster) == {"second"} and cluster.made["second"] == 2

    scenarios.run(tmp_path, monkeypatch, play, fleet(2))
