"""After an outage or a stop, GPUs are handed out as in one scheduling pass over the whole queue."""

import asyncio
from collections import Counter

import pytest

from scheduler.core.gang import decision_machine
from scheduler.record import journals, replays
from tests.support import mock_clusters, scenarios
from tests.support.mock_clusters import Gang

STOPS = "queuestops.muster.dev"


async def interrupt(cluster, how):
    if how == "stop":
        cluster.create(STOPS, {"metadata": {"name": "all"}, "spec": {"cluster": True}})
    elif how == "outage":
        await cluster.home.stop()
    for node in scenarios.nodes(cluster) if how == "cordon" else ():
        cluster.taint(node, mock_clusters.CORDONED, True)
    await asyncio.sleep(5)


async def resume(cluster, how):
    if how == "stop":
        cluster.delete(STOPS, "all")
    elif how == "outage":
        await cluster.restart()
    for node in scenarios.nodes(cluster) if how == "cordon" else ():
        cluster.taint(node, mock_clusters.CORDONED, False)
    await asyncio.sleep(30)


@pytest.mark.regression
@pytest.mark.parametrize(
    ("how", "step", "weight", "gpus"),
    [
        ("cordon", 100, 1, (16, 16)),
        ("stop", 100, 1, (16, 16)),
        ("outage", 100, 1, (16, 16)),
        ("stop", 3, 3, (12, 20)),
        ("outage", 3, 3, (12, 20)),
    ],
)
def test_the_team_that_submitted_first_gets_only_its_fair_share(tmp_path, monkeypatch, how, step, weight, gpus):
    monkeypatch.setattr(decision_machine, "BACKLOG_BATCH_SIZE", step)
    audit = tmp_path / "audit"

    async def play(cluster):
        for name, own in {"vision": 1, "speech": weight}.items():
            spec = {"quotas": [{"nominal": 8}], "weight": own, "namespaces": ["default"]}
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await interrupt(cluster, how)
        for team in ("vision", "speech"):
            for number in range(8):
                cluster.submit(Gang(f"{team}-{number}", "job", 1, 4, tenant=team))
            await asyncio.sleep(30)
        await resume(cluster, how)
        used = Counter(name.partition("-")[0] for name in scenarios.running(cluster))
        assert (4 * used["vision"], 4 * used["speech"]) == gpus
        assert set(cluster.made.values()) == {1}, "nobody was evicted to correct it"
        assert all(
            scenarios.message(cluster, f"job-{name}") for name in cluster.gangs.keys() - scenarios.running(cluster)
        )
        assert replays.replay(audit, journals.terms(audit)[-1]).difference is None

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4", charge="blocked", audit_folder=str(audit))


@pytest.mark.parametrize("how", ["stop", "outage"])
def test_an_owner_goes_before_an_older_borrower_of_a_higher_priority(tmp_path, monkeypatch, how):
    async def play(cluster):
        for name, nominal in {"guest": 0, "owner": 8}.items():
            spec = {"quotas": [{"nominal": nominal}], "namespaces": ["default"]}
            cluster.create("tenants.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await interrupt(cluster, how)
        for name, priority in {"guest": 10, "owner": 0}.items():
            cluster.submit(Gang(name, "job", 1, 8, priority=priority, tenant=name))
            await asyncio.sleep(10)
        await resume(cluster, how)
        assert scenarios.running(cluster) == {"owner"} and cluster.made["guest"] == 1

    scenarios.run(tmp_path, monkeypatch, play, charge="blocked")
