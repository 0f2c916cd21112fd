"""Some time after a gang has ended, the scheduler has its key only in histories of bounded size."""

import asyncio

import pytest

from scheduler.controller.lifecycle.views.binding import refused_nodes
from scheduler.core.model import names
from tests.support import containers, scenarios
from tests.support.mock_clusters import Gang

HISTORIES = {
    "StoppedJobs._stops",  # gang_histories.REMEMBERED
    "History._entries",  # history.GANGS
    "History._ended",
    "Account.periods",  # accounts.MAX_ENTRIES
    "Accountant._save.first_rates",  # what ran when the term began
    "_supply_named.pod",  # two loop variables, each with the last pod that it saw
    "MissedPods.run.pod",
}


@pytest.mark.parametrize("new_leader", [False, True])
def test_ended_gangs_are_only_in_bounded_histories(tmp_path, monkeypatch, new_leader):
    async def play(cluster):
        keys = set()

        async def submit(gang, wait_s=20):
            cluster.submit(gang)
            await asyncio.sleep(wait_s)
            keys.update(cluster.home.scheduler.loop.tracked)

        def set_status(name, **status):
            for pod in cluster.pods(name):
                cluster.patch("pods", pod["metadata"]["name"], {"status": status}, "status")

        await submit(Gang("succeeds", "job", 2, 4))
        set_status("succeeds", phase="Succeeded")
        await submit(Gang("overruns", "job", 2, 4), 0)
        cluster.patch("jobs.batch", "overruns", {"metadata": {"annotations": {names.TIME_LIMIT: "1m"}}})
        await submit(Gang("too-large", "job", 3, 8), 150)
        stopped, job = cluster.home.scheduler.loop.core.stopped, cluster.store.get("jobs.batch", "default", "overruns")
        assert stopped.get("default/job-overruns", job["metadata"]["uid"])
        keys.add("default/job-overruns")
        await submit(Gang("preempted", "job", 2, 8))
        await submit(Gang("loses-node", "group", 2, 8, priority=10), 60)
        assert scenarios.last_event(cluster, "preempted", "GangEvicted")
        await submit(Gang("waits", "owned", 2, 8))
        await submit(Gang("standalone", "bare", 1, 1))
        if new_leader:
            await cluster.restart()
        cluster.remove(scenarios.nodes(cluster)[0])
        await submit(Gang("refused", "bare", 2, 1, priority=20), 90)
        set_status("refused", phase="Failed", reason="UnexpectedAdmissionError")
        await asyncio.sleep(20)
        scheduler = cluster.home.scheduler
        assert len(keys) == 8
        holders = containers.holders(scheduler, keys)  # inside an assert, pytest would print the scheduler for minutes
        assert "RefusedNodes._closed_nodes" in holders

        for name in list(cluster.gangs):
            cluster.end(name)
        await asyncio.sleep(2 * refused_nodes.FORGET_S + 120)
        cluster.submit(Gang("later", "job", 2, 1))  # an idle loop sweeps nothing
        await asyncio.sleep(90)
        holders = containers.holders(scheduler, keys, HISTORIES)
        assert not holders

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
