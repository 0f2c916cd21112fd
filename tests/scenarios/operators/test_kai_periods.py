"""KAI's times: for how long a gang evicts nobody, and whether one that has lost pods stays."""

import asyncio
import math
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.workloads.groups import batch_pod_groups
from scheduler.inputs.workloads.operators import kai, volcano
from tests.scenarios.operators.batch_groups import KAI, STORAGE, marked, said, serve, started
from tests.support import affinities, bodies, live, mock_clusters, scenarios
from tests.support.groups import job, running


@pytest.mark.parametrize("written", ["field", "annotation"])
@pytest.mark.parametrize("restart", [False, True])
def test_nobody_is_evicted_before_the_delay_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, written: str, restart: bool
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        await job(cluster, "low", priority=0)
        pod = live.pod("a-0")
        pod["spec"]["priority"] = 100
        pod["metadata"]["labels"] = {"gang": "g"}
        if written == "field":
            cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": {"preemptionDelay": "4m60s"}})
        pod["metadata"]["annotations"] |= marked(KAI)["annotations"] if written == "field" else {kai.DELAY[1]: "5m"}
        cluster.create("pods", pod)
        await asyncio.sleep(200)
        if restart:
            await cluster.restart()
        await asyncio.sleep(60)
        assert started(cluster, "low") and not started(cluster)
        assert "its preemption delay lasts until" in said(cluster) and "does not read" not in said(cluster)
        await asyncio.sleep(120)
        assert started(cluster) == "a"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(("period", "wanted"), [("-1s", "a"), ("1h", "a"), ("1s", "")])
def test_a_gang_that_opts_out_stays_when_it_loses_a_pod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, period: str, wanted: str
) -> None:
    def create(cluster: mock_clusters.MockCluster, name: str, uid: str) -> None:
        pod = live.pod(name, claim="four")
        # Pods without a controller are never moved.
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "g", "uid": uid, "controller": True}
        pod["metadata"] |= marked(KAI) | {"labels": {"gang": "g"}, "ownerReferences": [owner]}
        cluster.create("pods", pod)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, KAI)
        level = {"topology": "t", "requiredTopologyLevel": "kubernetes.io/hostname"}
        spec = {"minMember": 2, "stalenessGracePeriod": period, "topologyConstraint": level}
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": spec})
        uid = cluster.create("configmaps", {"metadata": {"name": "g"}})["metadata"]["uid"]
        create(cluster, "a", uid)
        create(cluster, "b", uid)
        await asyncio.sleep(30)
        assert started(cluster) == "ab"
        await cluster.restart()
        node = cluster.pods("g")[0]["spec"]["nodeName"]
        cluster.taint(node, mock_clusters.CORDONED, True)
        cluster.delete("pods", "b")
        await asyncio.sleep(10)
        create(cluster, "c", uid)
        await asyncio.sleep(60)
        assert started(cluster) == wanted
        assert "does not read" not in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def _annotate(monkeypatch: pytest.MonkeyPatch, storage: str, notes: dict[str, str], drawn: bool = False) -> None:
    """Have the Job ``train`` or its pods made with some annotations; `drawn` pods keep to one node by affinity."""
    create = mock_clusters.MockCluster.create

    def annotated(cluster: mock_clusters.MockCluster, kind: str, item: JsonDict) -> JsonDict:
        if item["metadata"].get("name", "").startswith("train"):
            if kind == storage:
                item["metadata"]["annotations"] = item["metadata"].get("annotations", {}) | notes
            if drawn and kind == "pods":
                item = affinities.on_one_node(item, "train")
        return create(cluster, kind, item)

    monkeypatch.setattr(mock_clusters.MockCluster, "create", annotated)


def test_the_delay_of_an_owner_holds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await job(cluster, "low")
        await job(cluster, "train", priority=100)
        await asyncio.sleep(260)
        assert running(cluster, "low") and not running(cluster, "train")
        await asyncio.sleep(100)
        assert running(cluster, "train")

    _annotate(monkeypatch, "jobs.batch", {kai.DELAY_KEY: "5m"})
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=1")


@pytest.mark.parametrize(
    ("period", "storage", "tie"),
    [
        *((period, "pods", tie) for period in ("-1s", "20m") for tie in ("level", "affinity")),
        ("-1s", "jobs.batch", "affinity"),
    ],
)
def test_a_gang_moves_only_after_its_grace_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, period: str, storage: str, tie: str
) -> None:
    """The period is longer than the devices of a lost pod are kept without one, and each loss has its own."""

    async def play(cluster: mock_clusters.MockCluster) -> None:
        def nodes() -> list[str]:
            return sorted(scenarios.nodes_of(cluster, "train"))

        cluster.submit(mock_clusters.Gang("train", "job", 2, 4, level="node" if tie == "level" else ""))
        await asyncio.sleep(10)
        [home] = set(nodes())
        for mended in (True, False):
            cluster.taint(home, mock_clusters.CORDONED, True)
            cluster.delete("pods", cluster.pods("train")[-1]["metadata"]["name"])
            await asyncio.sleep(1150)
            assert nodes() == ["", home]
            cluster.taint(home, mock_clusters.CORDONED, not mended)
            await asyncio.sleep(150)
            if mended:
                assert nodes() == [home, home]
        first, second = nodes()
        assert (first, second) == ("", home) if period == "-1s" else first == second not in ("", home)

    _annotate(monkeypatch, storage, {kai.STALENESS_KEY: period}, drawn=tie == "affinity")
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("periods", "wanted"), [(["", "-1s"], math.inf), (["1m", "x", "90s"], 90), (["0s", ""], 0)])
def test_the_longest_grace_period_of_the_pods_counts(periods: list[str], wanted: float) -> None:
    members = [bodies.pod(f"p-{rank}", annotations={kai.STALENESS_KEY: text}) for rank, text in enumerate(periods)]
    assert batch_pod_groups.grace_s(members, bodies.Cluster().objects) == wanted


def test_a_negative_delay_of_the_owner_hides_none_of_the_pod() -> None:
    owner = bodies.job("train", bodies.job_spec(1))
    owner["metadata"]["annotations"] = {kai.DELAY_KEY: "-1s"}
    [pod] = bodies.job_pods("train", range(1), annotations={kai.DELAY_KEY: "1m"})
    made = replace(pod, created="1970-01-01T00:01:00Z")
    assert batch_pod_groups.evicts_from([made], bodies.Cluster(owner).objects) == 120


@pytest.mark.parametrize("text", ["300", "5 m", "m", "-5m", "1d", "9999999999h", 5])
def test_a_delay_that_is_no_time_is_named(text: object) -> None:
    group = kai.PodGroup("ml", "g", {"spec": {"preemptionDelay": text}})
    assert list(group.unread(planned=True)) == ["spec.preemptionDelay"]


def test_the_policy_whose_minimum_is_not_read_is_named() -> None:
    policies: list[JsonDict] = [
        {"name": "head", "minSubGroups": 1},
        {"name": "gpu", "minSubGroups": 2, "matchLabelKeys": ["replica"]},
    ]
    group = volcano.PodGroup("ml", "g", {"spec": {"subGroupPolicy": policies}})
    assert list(group.unread(planned=True)) == [
        "spec.subGroupPolicy[].minSubGroups (of head, which has no matchLabelKeys)"
    ]
