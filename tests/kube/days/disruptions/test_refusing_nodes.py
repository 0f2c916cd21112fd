"""A node that has refused pods keeps their gang waiting only for a while."""

import asyncio

import pytest

from tests.kube.days import towns
from tests.kube.days.test_hanging_victims import _play, _staying


def _reject(town, pod):
    town.patch("pods", pod["metadata"]["name"], {"status": {"phase": "Failed", "reason": "OutOfcpu"}}, "status")


@pytest.mark.parametrize(("rejected", "nodes", "within_s"), [(1, 1, 70), (4, 1, 70), (4, 2, 20)])
def test_pods_that_a_kubelet_refuses_may_share_a_node_again(rejected, nodes, within_s, tmp_path, monkeypatch):
    async def play(town):
        town.submit(towns.Gang("job", "job", 4, 2))
        await asyncio.sleep(5)
        for pod in town.pods("job")[:rejected]:
            _reject(town, pod)
            await asyncio.sleep(0.5)
        await asyncio.sleep(within_s)
        assert _staying(town, "job") == 4

    _play(tmp_path, monkeypatch, nodes, play)


def test_unbound_pods_that_need_one_node_get_another(tmp_path, monkeypatch):
    async def play(town):
        with monkeypatch.context() as patched:
            patched.setattr(town.server.controllers, "_bind", lambda _: "")
            town.settings["bind_s"] = 20.0
            await town.restart()
            town.submit(towns.Gang("job", "job", 2, 4, level="node"))
            await town.home.refuse("job-0")
            await asyncio.sleep(25)
        town.submit(towns.Gang("other", "bare", 1, 1))
        await asyncio.sleep(15)
        assert (_staying(town, "job"), town.made["job"]) == (2, 4)

    _play(tmp_path, monkeypatch, 2, play)
