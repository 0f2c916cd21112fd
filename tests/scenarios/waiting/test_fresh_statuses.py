"""A status follows what other gangs do, and names the first thing that its gang lacks."""

import asyncio

import pytest

from scheduler.controller.writer import gang_statuses
from scheduler.endpoints.explain import explain_gangs
from tests.support import clocks, episodes, invariants, live, mock_clusters, steps
from tests.testbed.embedded import controllers


@pytest.mark.parametrize(
    ("loss", "words"),
    [(("lose", "late", 1, 0), "waiting for 1 of 2 pods"), (("unclaim", "late", 0), "waiting for claims of pod")],
    ids=["pod", "claim"],
)
@clocks.virtual
async def test_a_gang_that_lacks_a_part_is_not_reported_to_lack_capacity(loss, words, tmp_path, monkeypatch):
    """Room would not start it."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {"preempt": "never"}) as cluster:
        cluster.submit(mock_clusters.Gang("first", "bare", 1, 4))
        await asyncio.sleep(30)
        cluster.submit(mock_clusters.Gang("late", "bare", 2, 8, 1000))
        await asyncio.sleep(30)
        monkeypatch.setattr(controllers.Controllers, "_make_claims", lambda *_: None)  # as when a quota refuses them
        steps.take(cluster, loss)
        await asyncio.sleep(30)
        assert words in invariants.records(cluster)["gang-late"][2]
        version = cluster.store.get(mock_clusters.RECORDS, "default", "gang-late")["metadata"]["resourceVersion"]
        cluster.submit(mock_clusters.Gang("small", "bare", 1, 1))
        await asyncio.sleep(30)
        assert (
            cluster.store.get(mock_clusters.RECORDS, "default", "gang-late")["metadata"]["resourceVersion"] == version
        )


@clocks.virtual
async def test_a_gang_that_runs_short_learns_what_others_have_taken_since(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        cluster.submit(mock_clusters.Gang("first", "bare", 1, 4))
        await asyncio.sleep(30)
        cluster.submit(mock_clusters.Gang("elastic", "bare", 2, 8, least=1))
        await asyncio.sleep(300)
        assert "lacks 4 GPUs" in invariants.records(cluster)["gang-elastic"][2]
        cluster.submit(mock_clusters.Gang("small", "bare", 1, 2))
        await asyncio.sleep(60)
        assert "lacks 6 GPUs" in invariants.records(cluster)["gang-elastic"][2]
        assert not any("lacks 6 GPUs" in event["message"] for event in cluster.of("events"))


@clocks.virtual
async def test_a_new_scheduler_says_at_once_that_it_keeps_no_devices(tmp_path, monkeypatch):
    """Only the leader before knew which devices were kept for the next pods."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        cluster.submit(gang := mock_clusters.Gang("ring", "bare", 3, 4))
        await asyncio.sleep(30)
        for name in ("ring-1", "ring-2"):
            cluster.delete("pods", name, 0)
        await asyncio.sleep(5)
        cluster._make(gang)
        await asyncio.sleep(1)
        cluster.delete("pods", "ring-0", 0)
        await asyncio.sleep(15)
        assert "are reserved for a replacement" in invariants.records(cluster)["gang-ring"][2]
        await cluster.restart()
        await asyncio.sleep(1)
        assert invariants.records(cluster)["gang-ring"][2] == "not scheduled yet: waiting for 2 of 3 pods"


N0, N1, N2, N3 = (f"sim-b00-r00-n0{number}" for number in range(4))


def status(cluster, name):
    said = cluster.store.get(mock_clusters.RECORDS, "default", name)["status"]
    return said["phase"], said["reason"], said["message"]


def events(cluster, reason):
    return [event["message"] for event in cluster.of("events") if event["reason"] == reason]


def test_an_episode_with_a_short_patience_and_conflicts():
    episode = episodes.of(418)
    assert not episodes.violations(
        episodes.Episode(episode.fleet, episode.steps, episode.settings | {"queue": "skip", "patience_s": 100.0})
    )


@pytest.mark.parametrize("least", [0, 1], ids=["waits", "runs-short"])
@clocks.virtual
async def test_a_status_is_written_after_many_conflicts(least, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        for gang in (mock_clusters.Gang("first", "bare", 1, 4), mock_clusters.Gang("late", "bare", 2, 8, least=least)):
            cluster.submit(gang)
            await asyncio.sleep(300)
        cluster.failing += [409] * 20
        cluster.taint(invariants.seen(cluster)["first-0"].node, mock_clusters.CORDONED, True)
        await asyncio.sleep(55)
        assert ("1 more cause" if least else "is cordoned") in status(cluster, "gang-late")[2] and not cluster.failing


@pytest.mark.parametrize("code", [409, 429, 500])
@clocks.virtual
async def test_a_gang_that_has_started_is_called_running_after_failed_writes(code, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        answer, left = cluster.server._answer, [code] * 20

        def fail_running(request, target, body):
            if left and target.kind.plural == "gangplacements" and "Running" in str(body):
                cluster.failing.append(left.pop())
            return answer(request, target, body)

        cluster.server._answer = fail_running
        cluster.submit(mock_clusters.Gang("late", "bare", 2, 8))
        await asyncio.sleep(300)
        assert status(cluster, "gang-late")[0] == "Running" and not left


@clocks.virtual
async def test_a_lone_pod_hears_its_new_reason_soon(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
        cluster.submit(mock_clusters.Gang("first", "bare", 1, 4))
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("lone", "bare", 1, 8))
        await asyncio.sleep(32)
        cluster.taint(N0, mock_clusters.CORDONED, True)
        await asyncio.sleep(6)
        [pod] = cluster.pods("lone")
        assert "NodesClosed" in pod["status"]["conditions"][0]["message"]
        assert [text.partition(":")[0] for text in events(cluster, "GangWaiting")] == [
            "InsufficientGPUs",
            "NodesClosed",
        ]
        for step in range(20):  # a node that flaps gives each reason one Event a minute
            cluster.taint(N0, mock_clusters.CORDONED, step % 2 == 1)
            await asyncio.sleep(6)
        waits = [event for event in cluster.of("events") if event["reason"] == "GangWaiting"]
        assert sum((event.get("series") or {}).get("count", 1) for event in waits) <= 7


@pytest.mark.parametrize("least", [0, 1], ids=["waits", "runs-short"])
@clocks.virtual
async def test_a_status_follows_the_users_of_a_claim(least, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        cluster.create(
            mock_clusters.CLAIMS, {"metadata": {"name": "kept"}, "spec": live.template("", 1)["spec"]["spec"]}
        )
        row = {"request": "gpus", "driver": "gpu.muster.dev", "pool": N0, "device": "gpu-0"}
        cluster.patch(
            mock_clusters.CLAIMS, "kept", {"status": {"allocation": {"devices": {"results": [row]}}}}, "status"
        )
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang("late", "bare", 2, 8, least=least))
        await asyncio.sleep(300)
        assert "which no pod uses: delete it" in status(cluster, "gang-late")[2]
        user = {"apiGroup": "example.com", "resource": "notebooks", "name": "mine", "uid": "1234"}
        cluster.patch(mock_clusters.CLAIMS, "kept", {"status": {"reservedFor": [user]}}, "status")
        await asyncio.sleep(35)
        assert "delete the consumers in status.reservedFor" in status(cluster, "gang-late")[2]


@pytest.mark.parametrize(("size", "least"), [(2, 0), (2, 1), (5, 0)], ids=["waits", "runs-short", "rejected"])
@pytest.mark.parametrize("flaw", ["taint", "pool"])
@clocks.virtual
async def test_a_status_follows_a_new_node_that_gives_no_capacity(size, least, flaw, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {}) as cluster:
        cluster.remove(N2)
        await cluster.restart()
        for gang in (
            mock_clusters.Gang("first", "bare", 1, 4),
            mock_clusters.Gang("late", "bare", size, 8, least=least),
        ):
            cluster.submit(gang)
            await asyncio.sleep(300)
        before, (_, *slices) = status(cluster, "gang-late"), cluster.away[N2]
        for part in slices:
            part["spec"]["pool"]["name"] = "other" if flaw == "pool" else N2
        cluster.bring_back(N2)
        cluster.taint(N2, mock_clusters.SERVICE, flaw == "taint")
        await asyncio.sleep(35)
        said = status(cluster, "gang-late")
        await cluster.restart()
        await asyncio.sleep(35)
        assert before != said == status(cluster, "gang-late")


@clocks.virtual
async def test_the_statuses_of_both_sides_follow_a_preemption_at_once(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)
    async with episodes.running_cluster(tmp_path, "hgx-h100=3", {}) as cluster:
        cluster.submit(mock_clusters.Gang("low", "bare", 3, 8))
        await asyncio.sleep(30)
        cluster._make(vip := mock_clusters.Gang("vip", "bare", 3, 8, 1000))
        cluster._make(vip)
        await asyncio.sleep(60)
        assert "waiting for 1 of 3 pods" in status(cluster, "gang-vip")[2]
        cluster._make(vip)
        await asyncio.sleep(2)
        assert status(cluster, "gang-vip")[:2] == ("Allocating", "DevicesInUse")
        assert status(cluster, "gang-low")[2].startswith("evicted: its pods are terminating")
        assert not any("become free" in text for text in events(cluster, "GangWaiting"))
        await asyncio.sleep(10)
        assert any("become free" in text for text in events(cluster, "GangWaiting"))


@clocks.virtual
async def test_the_nearest_node_for_a_gang_that_grows_is_one_that_it_selects(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=4", {}) as cluster:
        for node in (N1, N2, N3):
            cluster.patch("nodes", node, {"metadata": {"labels": {"pool": "a"}}})
        cluster.submit(mock_clusters.Gang("full", "bare", 1, 8, node=N2))
        for name, gpus in (("half", 4), ("small", 1)):
            cluster.submit(mock_clusters.Gang(name, "bare", 1, gpus, node=N3))
        await asyncio.sleep(5)
        for rank in range(4):
            pod = live.pod(f"ring-{rank}", "ring", 4, "gpus-4", min_member="2", segment_size="2", segment_level="node")
            pod["metadata"]["labels"], pod["spec"]["nodeSelector"] = {"gang": "ring"}, {"pool": "a"}
            cluster.create("pods", pod)
        await asyncio.sleep(60)
        message = status(cluster, "gang-ring")[2]
        assert message.startswith("2 pods are running, 2 more are waiting") and f"{N3}, which lacks 5 GPUs" in message


@pytest.mark.parametrize("listed", [False, True], ids=["one-class", "prioritised-list"])
@clocks.virtual
async def test_a_gang_waits_for_the_first_devices_of_its_class(listed, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        cluster.remove(N0)
        cluster.remove(N1)
        await cluster.restart()
        if listed:
            template = live.template("gpus-8", 8)
            [request] = template["spec"]["spec"]["devices"]["requests"]
            request["firstAvailable"] = [{"name": "whole", **request.pop("exactly")}]
            cluster.delete(mock_clusters.TEMPLATES, "gpus-8")
            cluster.create(mock_clusters.TEMPLATES, template)
        cluster.submit(mock_clusters.Gang("early", "bare", 2, 8))
        await asyncio.sleep(60)
        phase, reason, message = status(cluster, "gang-early")
        assert (phase, reason) == ("Waiting", "WaitsForDevices") and f"DeviceClass {live.GPU_CLASS}: no node" in message
        assert message in events(cluster, "GangWaiting") and not events(cluster, "GangInvalid")
        assert all(pod["status"]["conditions"][0]["reason"] == "Unschedulable" for pod in cluster.pods())
        cluster.bring_back(N0)
        cluster.bring_back(N1)
        await asyncio.sleep(30)
        assert status(cluster, "gang-early")[0] == "Running"


@pytest.mark.parametrize("waited", [False, True], ids=["came later", "waited before"])
@clocks.virtual
async def test_no_replica_calls_a_gang_rejected_that_waits_for_devices(waited, tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=1", {}) as cluster:
        if waited:
            cluster.submit(mock_clusters.Gang("first", "bare", 1, 8))
            await asyncio.sleep(10)
            cluster.submit(mock_clusters.Gang("early", "bare", 2, 4))
            await asyncio.sleep(10)
        cluster.remove(N0)
        if not waited:
            await cluster.restart()
            cluster.submit(mock_clusters.Gang("early", "bare", 2, 4))
        loop, phases, states = cluster.home.scheduler.loop, set(), set()
        for _ in range(600):
            await asyncio.sleep(1)
            gang = loop.tracked["default/gang-early"]
            phases.add(invariants.records(cluster).get("gang-early", ("Waiting",))[0])
            states.add(gang_statuses.state(gang).value)
        assert status(cluster, "gang-early")[:2] == ("Waiting", "WaitsForDevices")
        assert phases == {"Waiting"} and "Rejected" not in states and not events(cluster, "GangRejected")
        [seen] = loop.view.see(gang.workload.identity, loop.compiled)
        assert gang_statuses.state(explain_gangs.recognised(seen, loop)).value == "Waiting", "as a standby sees it"
