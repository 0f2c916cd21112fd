"""Gangs and nodes that have gone leave nothing behind in a leader or a standby."""

import asyncio
import itertools
import os

from scheduler.controller.writer import kubernetes_events
from scheduler.core.accounting import accounts
from scheduler.endpoints.explain import history
from scheduler.programs.service import app, config
from scheduler.programs.service.loop import mix_updates
from tests.support import containers, episodes, live, mock_clusters, scenarios
from tests.testbed.fleet import nodes, presets

COUNTS, ROUNDS = 4, int(os.environ.get("MUSTER_LEAK_ROUNDS", "1"))
"""Each round between two counts has eight gangs and two nodes. Many rounds find what grows only now and then."""


async def come_and_go(cluster, number):
    """Two nodes join; gangs of every kind run on them, wait, are preempted or lose their node; then all of it goes."""
    drivers = {"dra": presets.DRIVERS[0], "plugin": presets.DEVICE_PLUGIN}
    fleets = [presets.Fleet(f"{name}{number}", presets.blocks(1, 1, "hgx-h100", 1), drivers[name]) for name in drivers]
    await live.furnish(cluster.home.api, [bodies for fleet in fleets for bodies in nodes.bodies(fleet)])
    dra, plugin = (member.name for fleet in fleets for member in fleet.members())
    cluster.bind_foreign(f"foreign{number}", plugin, 1)
    gangs = [
        mock_clusters.Gang(f"job{number}", "job", 2, 2),
        mock_clusters.Gang(f"standalone{number}", "bare", 1, 1, node=dra),
        mock_clusters.Gang(f"elastic{number}", "owned", 2, 1, least=1),
        mock_clusters.Gang(f"group{number}", "group", 2, 1, level="rack"),
        mock_clusters.Gang(f"plugin{number}", "job", 2, 2, resource=mock_clusters.GPU),
        mock_clusters.Gang(f"waiting{number}", "job", 2, 8),
        mock_clusters.Gang(f"impossible{number}", "bare", 2, 8, node=dra),
        mock_clusters.Gang(f"urgent{number}", "bare", 1, 8, priority=10, node=dra),
    ]
    for gang in gangs:
        cluster.submit(gang)
        await asyncio.sleep(1)
    await asyncio.sleep(10)
    assert {f"plugin{number}", f"urgent{number}"} <= scenarios.running(cluster)
    for pod in cluster.pods(f"plugin{number}"):
        cluster.patch("pods", pod["metadata"]["name"], {"status": {"phase": "Succeeded"}}, "status")
    cluster.remove(dra)
    await asyncio.sleep(5)
    for gang in gangs:
        cluster.end(gang.name)
    cluster.delete("pods", f"foreign{number}")
    await asyncio.sleep(5)
    cluster.remove(plugin)


def test_nothing_grows_with_the_gangs_and_nodes_that_have_gone(tmp_path, monkeypatch):
    """A leak grows from each count to the next. What grows once, like the labels of a metric, is none."""
    monkeypatch.setattr(history, "GANGS", 4)  # so that these are full at the first count
    monkeypatch.setattr(kubernetes_events, "REMEMBERED", 8)
    monkeypatch.setattr(accounts, "MAX_ENTRIES", 4)
    monkeypatch.setattr(mix_updates, "MAX_COUNTED", 4)
    counts = []

    async def play(cluster):
        standby = app.Scheduler(config.Config(**cluster.home.settings), cluster.home.api, "standby")
        following = asyncio.create_task(standby._term(0))
        # Neither the cluster nor the queue is ever empty.
        cluster.submit(mock_clusters.Gang("runs", "job", 1, 4))
        await asyncio.sleep(1)
        cluster.submit(mock_clusters.Gang("waits", "job", 2, 8, node=scenarios.nodes(cluster)[0]))
        for number in range(1, COUNTS * ROUNDS + 1):
            await come_and_go(cluster, number)
            if number % ROUNDS == 0:
                await asyncio.sleep(episodes.SETTLE_S)
                counts.append(containers.sizes(cluster.home.scheduler, standby))
        assert standby.live and following.cancel()
        await asyncio.gather(following, return_exceptions=True)

    scenarios.run(tmp_path, monkeypatch, play)
    assert counts[-1]["ControlLoop.tracked"] == 2
    sizes = {holder: [each[holder] for each in counts] for holder in counts[-1]}
    growing = [f"{holder}: {own}" for holder, own in sizes.items() if all(a < b for a, b in itertools.pairwise(own))]
    assert not growing, "\n".join(growing)
