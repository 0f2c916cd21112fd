"""An administrator can name the resource of any device plugin."""

import asyncio

from scheduler.core.model import plugin_resources
from scheduler.record import journals, replays
from tests.scenarios.device_plugin.plugin_clusters import all_gated, fleet, gang
from tests.support import scenarios

NPU = "huawei.com/Ascend910"


def test_gangs_of_a_named_resource_start_whole_and_replay_without_the_setting(tmp_path, monkeypatch):
    async def play(cluster):
        for node in scenarios.nodes(cluster):
            cluster.advertise(node, 0, 0)
            cluster.advertise(node, 8, 8, NPU)
        await cluster.restart()
        for name in ("first", "second"):
            cluster.submit(gang(name, "job", 2, 8, NPU))
            await asyncio.sleep(5)
        assert scenarios.count_running(cluster, "first") == 2 and all_gated(cluster, "second", 2)
        assert "lacks 8 GPUs" in scenarios.message(cluster, "job-second")

    logs = tmp_path / "logs"
    try:
        scenarios.run(tmp_path, monkeypatch, play, fleet(3), extra_accelerators=f"a.b/c, {NPU}", audit_folder=str(logs))
    finally:
        plugin_resources.set_extra_accelerator_resources("")
    assert {replays.replay(logs, term).difference for term in journals.terms(logs)} == {None}
