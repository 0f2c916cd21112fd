"""What a gang costs in requests. Each write costs the API server, etcd and all watchers more than it costs Muster."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from tests.scenarios.device_plugin import plugin_clusters
from tests.support import clocks, episodes, mock_clusters, scenarios

RECORD, STATUS = "gangplacements", "gangplacements/status"
COUNTED = (RECORD, "pods", "resourceclaims", "events")


def run(folder, monkeypatch, with_claims, nodes, play):
    """Give a scenario the mock cluster, a function that submits a Job, and the count of the scheduler's requests."""

    async def live_through():
        async with episodes.running_cluster(
            folder, f"hgx-h100={nodes}" if with_claims else plugin_clusters.fleet(nodes), {}
        ) as cluster:
            cluster.own_devices()
            await asyncio.sleep(5)
            answer, asked = cluster.server._answer, Counter()

            def count(request, target, body):
                if target.kind.plural in COUNTED and (target.name or request.method != "GET"):
                    asked[request.method, f"{target.kind.plural}/{target.sub}".rstrip("/")] += 1
                return answer(request, target, body)

            def submit(name, size):
                cluster.submit(
                    mock_clusters.Gang(name, "job", size, 2, resource="" if with_claims else mock_clusters.GPU)
                )

            cluster.server._answer = count
            await play(cluster, submit, asked)

    mock_clusters.quiet_scheduler(monkeypatch)
    clocks.run(live_through(), monkeypatch)


@pytest.mark.parametrize("with_claims", [True, False], ids=["claims", "plugin"])
@pytest.mark.parametrize("size", [4, 32])
def test_a_start_takes_one_request_for_a_pod_two_for_a_claim_and_a_few_for_the_gang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, with_claims: bool, size: int
) -> None:
    async def play(cluster, submit, asked):
        submit("train", size)
        await asyncio.sleep(20)
        assert scenarios.count_running(cluster, "train") == size
        assert asked.pop(("POST", "events")) <= 3
        expected = Counter({("POST", RECORD): 1, ("PATCH", "pods"): size, ("PATCH", STATUS): 1})
        if with_claims:
            expected.update({("PATCH", "resourceclaims"): size, ("PUT", "resourceclaims/status"): size})
            expected["PATCH", STATUS] += 1
        assert asked == expected

    run(tmp_path, monkeypatch, with_claims, size // 4, play)


@pytest.mark.parametrize("disturbance", ["", "labelled", "deleted"])
def test_the_record_of_a_waiting_gang_is_read_only_if_somebody_else_has_changed_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disturbance: str
) -> None:
    async def play(cluster, submit, asked):
        for name in ("first", "second"):
            submit(name, 4)
            await asyncio.sleep(5)
        if disturbance == "labelled":
            cluster.patch(mock_clusters.RECORDS, "job-second", {"metadata": {"labels": {"team": "a"}}})
        elif disturbance:
            cluster.delete(mock_clusters.RECORDS, "job-second")
        asked.clear()
        cluster.end("first")
        await asyncio.sleep(20)
        [record] = cluster.of(mock_clusters.RECORDS)
        assert (record["metadata"]["name"], record["status"]["phase"]) == ("job-second", "Running")
        assert len(record["spec"]["plan"]["pods"]) == scenarios.count_running(cluster, "second") == 4
        assert ("team" in record["metadata"].get("labels", {})) == (disturbance == "labelled")
        if not disturbance:
            assert asked["POST", RECORD] == 0 and asked["PUT", RECORD] == 1
            assert asked["PATCH", STATUS] == 2, "that the other gang's pods are terminating, and that this one runs"
            assert asked["GET", RECORD] == 1, "for the gang that has ended"

    run(tmp_path, monkeypatch, False, 1, play)
