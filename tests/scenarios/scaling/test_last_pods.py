"""A pod above the minimum that had no room is left when the others of its group have succeeded."""

import asyncio

import pytest

from scheduler.controller.lifecycle.phases import missing_pods
from scheduler.controller.lifecycle.views.binding import unbound_pods
from scheduler.controller.writer import gang_reports
from tests.support import live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang
from tests.support.scenarios import make_owned_pod, message
from tests.testbed.embedded import controllers


def succeed(cluster, *ranks):
    for rank in ranks:
        cluster.patch("pods", f"e-{rank}", {"status": {"phase": "Succeeded"}}, "status")


async def three_of_four(cluster):
    cluster.create(
        mock_clusters.GROUPS, {"metadata": {"name": "e"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}}
    )
    for rank in range(4):
        pod = live.pod(f"e-{rank}", claim="gpus-8")
        pod["metadata"]["labels"] = {"gang": "e"}
        pod["spec"]["schedulingGroup"] = {"podGroupName": "e"}
        cluster.create("pods", pod)
        await asyncio.sleep(3)


def bound(cluster, gang):
    return sum(bool(pod["spec"].get("nodeName")) for pod in cluster.pods(gang))


def test_the_gpus_of_pods_that_succeeded_are_not_kept_for_one_that_can_not_start(tmp_path, monkeypatch):
    async def play(cluster):
        await three_of_four(cluster)
        succeed(cluster, 0, 1, 2)
        cluster.submit(Gang("next", "job", 3, 8))
        await asyncio.sleep(20)
        assert bound(cluster, "next") == 3
        assert "3 active pods" in message(cluster, "podgroup-e")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", groups=True)


@pytest.fixture
def conflicts(monkeypatch):
    """Have kube-scheduler never bind the fourth pod; return the conflicts that are reported."""
    bind, say, said = controllers.Controllers._bind, gang_reports.GangReports.report_conflict, []
    monkeypatch.setattr(
        controllers.Controllers, "_bind", lambda self, pod: "" if pod["metadata"]["name"] == "e-3" else bind(self, pod)
    )
    monkeypatch.setattr(gang_reports.GangReports, "report_conflict", lambda *given: said.append(say(*given)))
    return said


async def ungated_and_alone(cluster):
    await three_of_four(cluster)
    cluster.patch(mock_clusters.GROUPS, "e", {"spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}})
    succeed(cluster, 0)
    await asyncio.sleep(3)
    assert controllers.pinned(cluster.store.get("pods", "default", "e-3"))
    succeed(cluster, 1, 2)


def test_a_gang_whose_devices_another_has_got_is_tried_again_without_haste(tmp_path, monkeypatch, conflicts):
    """The gang is made to give back what the claim of its pod still has."""
    monkeypatch.setattr(unbound_pods, "ungated", lambda gang: [])
    monkeypatch.setattr(missing_pods, "_release_succeeded", lambda *given: iter(()))

    async def play(cluster):
        await ungated_and_alone(cluster)
        cluster.submit(Gang("next", "job", 3, 8))
        await asyncio.sleep(140)
        assert 2 < len(conflicts) < 10 and "other claims hold" in message(cluster, "podgroup-e")

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", groups=True)


def test_an_ungated_pod_that_is_left_alone_keeps_only_its_own_gpus_and_not_for_ever(tmp_path, monkeypatch, conflicts):
    async def play(cluster):
        await ungated_and_alone(cluster)
        cluster.submit(Gang("two", "job", 2, 8))
        cluster.submit(Gang("one", "job", 1, 8, priority=-1))
        await asyncio.sleep(30)
        assert (bound(cluster, "two"), bound(cluster, "one")) == (2, 0)
        assert "2 active pods" in message(cluster, "podgroup-e") and "gang is running" not in message(
            cluster, "podgroup-e"
        )
        await asyncio.sleep(200)
        assert cluster.store.get("pods", "default", "e-3") and not conflicts
        await asyncio.sleep(120)
        assert bound(cluster, "one") == 1 and not conflicts

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3", groups=True)


@pytest.mark.parametrize("ended", [(0,), (0, 1, 2)])
def test_a_pod_is_notified_when_it_starts_without_its_group(tmp_path, monkeypatch, ended):
    async def play(cluster):
        for rank in range(4):
            make_owned_pod(cluster, f"e-{rank}", 3, 8, {})
            await asyncio.sleep(3)
        succeed(cluster, *ended)
        await asyncio.sleep(20)
        assert bound(cluster, "e") == 4
        assert any("3 pods of its gang have succeeded" in str(each) for each in cluster.of("events")) == (
            len(ended) == 3
        )

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


def test_a_successor_has_its_own_time_in_a_gang_that_has_long_lacked_pods(tmp_path, monkeypatch):
    bind = controllers.Controllers._bind
    monkeypatch.setattr(
        controllers.Controllers,
        "_bind",
        lambda self, pod: "busy" if pod["metadata"]["name"] == "e-3" else bind(self, pod),
    )

    async def play(cluster):
        for rank in range(3):
            make_owned_pod(cluster, f"e-{rank}", 3, 8, {})
        await asyncio.sleep(20)
        for rank in (1, 2):
            cluster.delete("pods", f"e-{rank}", 0)
        await asyncio.sleep(900)
        make_owned_pod(cluster, "e-3", 3, 8, {})
        await asyncio.sleep(6)
        cluster.delete("pods", "e-0", 0)
        await asyncio.sleep(280)
        assert cluster.pods()
        await asyncio.sleep(30)
        assert not cluster.pods()

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.parametrize("cordoned", [False, True])
def test_a_successor_does_not_keep_a_shared_claim_on_a_closed_node(tmp_path, monkeypatch, cordoned):
    """The claim stays reserved for a moment after its last pod has ended."""

    def sharing(cluster, name):
        pod = live.pod(name)
        pod["metadata"]["labels"] = {"gang": name}
        pod["spec"]["resourceClaims"] = [{"name": pod["spec"]["resourceClaims"][0]["name"], "resourceClaimName": "own"}]
        cluster.create("pods", pod)

    async def play(cluster):
        cluster.create(
            mock_clusters.CLAIMS, {"metadata": {"name": "own"}, "spec": live.template("own", 1)["spec"]["spec"]}
        )
        sharing(cluster, "old")
        await asyncio.sleep(5)
        cluster.taint(cluster.store.get("pods", "default", "old")["spec"]["nodeName"], mock_clusters.CORDONED, cordoned)
        cluster.delete("pods", "old", 60)
        await asyncio.sleep(1)
        sharing(cluster, "next")
        await asyncio.sleep(10)
        assert bool(cluster.store.get("pods", "default", "next")["spec"].get("schedulingGates")) == cordoned
        cluster.taint(cluster.store.get("pods", "default", "old")["spec"]["nodeName"], mock_clusters.CORDONED, False)
        await asyncio.sleep(15)
        assert not cluster.store.get("pods", "default", "next")["spec"].get("schedulingGates")

    monkeypatch.setattr(mock_clusters, "END_S", 60.0)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
