"""Each Job of a JobSet, and each group of a LeaderWorkerSet, keeps to itself by ``matchLabelKeys``."""

import asyncio
import copy
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads import roles, well_known
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.support import custom_resources, live, mock_clusters, scenarios

RACK, BLOCK = "muster.dev/rack", "muster.dev/block"
JOBSET, LWS = "jobset.x-k8s.io/v1alpha2", "leaderworkerset.x-k8s.io/v1"


async def arrange(
    cluster: mock_clusters.MockCluster, version: str, kind: str, racks: str, blocks: str
) -> dict[str, str]:
    """Install a kind, and return the rack that each node is put in."""
    await custom_resources.install(cluster.home, version, kind)
    nodes = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
    for node, rack, block in zip(nodes, racks, blocks, strict=True):
        cluster.patch("nodes", node, {"metadata": {"labels": {RACK: rack, BLOCK: block}}})
    await cluster.restart()
    return dict(zip(nodes, racks, strict=True))


def template(key: str, notes: dict[str, str]) -> dict[str, Any]:
    term = {"topologyKey": RACK, "labelSelector": {}, "matchLabelKeys": [key]}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return {"metadata": {"annotations": notes}, "spec": live.pod("x", gated=False)["spec"] | {"affinity": affinity}}


def make(
    cluster: mock_clusters.MockCluster, name: str, made: dict[str, Any], labels: dict[str, str], owner: dict[str, Any]
) -> None:
    pod = live.pod(name)
    pod["spec"]["affinity"] = made["spec"]["affinity"]
    pod["metadata"] |= {"labels": labels, "annotations": made["metadata"]["annotations"]} | owned(owner)
    cluster.create("pods", pod)


def owned(owner: dict[str, Any]) -> dict[str, Any]:
    named = {key: owner["metadata"][key] for key in ("name", "uid")}
    return {"ownerReferences": [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True} | named]}


def placed(cluster: mock_clusters.MockCluster, racks: dict[str, str]) -> str:
    """Return the rack of each pod in the order of their names, a dot for none."""
    pods = sorted(cluster.pods(), key=lambda pod: pod["metadata"]["name"])
    return "".join(racks.get(pod["spec"].get("nodeName"), ".") for pod in pods)


@pytest.mark.parametrize(
    "notes",
    [
        {names.REQUIRED_LEVEL: BLOCK},
        {names.PREFERRED_LEVEL: BLOCK},
        {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: BLOCK},
    ],
    ids=["required", "preferred", "segments"],
)
@pytest.mark.parametrize("blocks", ["pppppp", "ppppqq"])
def test_jobs_of_a_role_with_a_topology_keep_to_their_racks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, notes: dict[str, str], blocks: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        racks = await arrange(cluster, JOBSET, "JobSet", "xxxyzz", blocks)
        made = template(jobsets.JOB_INDEX, notes)
        job = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": made}
        spec = {"replicatedJobs": [{"name": "w", "replicas": 2, "template": {"spec": job}}]}
        owner = cluster.create("jobsets.jobset.x-k8s.io", {"metadata": {"name": "g"}, "spec": spec})
        for number in "01":
            own = {"jobset-name": "g", "replicatedjob-name": "w", "job-index": number, "restart-attempt": "0"}
            labels = {f"jobset.sigs.k8s.io/{key}": value for key, value in own.items()}
            metadata = {"name": f"g-w-{number}", "labels": labels} | owned(owner)
            parent = cluster.create("jobs.batch", {"metadata": metadata, "spec": job})
            for index in "01":
                numbered = labels | {"batch.kubernetes.io/job-completion-index": index}
                make(cluster, f"g-w-{number}-{index}", made, numbered, parent)
        await asyncio.sleep(15)
        fits = "q" not in blocks or names.REQUIRED_LEVEL not in notes
        assert placed(cluster, racks) in (("xxzz", "zzxx") if fits else ("....",))
        before = placed(cluster, racks)
        await cluster.restart()
        cluster.delete("pods", "g-w-1-1", 0)
        make(cluster, "g-w-1-2", made, numbered, parent)
        await asyncio.sleep(15)
        assert placed(cluster, racks) == before

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")


def rule(field: str, label: str = RACK, keys: str = "matchLabelKeys") -> dict[str, Any]:
    term = {"topologyKey": label, "labelSelector": {}, keys: [jobsets.JOB_INDEX]}
    return {field: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def apply_jobs(
    cluster: mock_clusters.MockCluster, jobs: int, notes: dict[str, str], rules: dict[str, Any]
) -> list[dict[str, Any]]:
    """Create a JobSet of Jobs with two pods; return the manifests of the pods."""
    made = {"metadata": {"annotations": notes}, "spec": live.pod("x", gated=False)["spec"] | rules}
    job = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": made}
    spec = {"replicatedJobs": [{"name": "w", "replicas": jobs, "template": {"spec": job}}]}
    owner, members = cluster.create("jobsets.jobset.x-k8s.io", {"metadata": {"name": "g"}, "spec": spec}), []
    for number in map(str, range(jobs)):
        own = {"jobset-name": "g", "replicatedjob-name": "w", "job-index": number, "restart-attempt": "0"}
        labels = {f"jobset.sigs.k8s.io/{key}": value for key, value in own.items()}
        metadata = {"name": f"g-w-{number}", "labels": labels} | owned(owner)
        parent = cluster.create("jobs.batch", {"metadata": metadata, "spec": job})
        for index in "01":
            pod = live.pod(f"g-w-{number}-{index}")
            numbered = labels | {"batch.kubernetes.io/job-completion-index": index}
            pod["metadata"] |= {"labels": numbered, "annotations": notes} | owned(parent)
            members.append(pod | {"spec": pod["spec"] | rules})
            cluster.create("pods", copy.deepcopy(members[-1]))
    return members


WHOLE_ROLES = {
    "spread": {names.SPREAD_LEVEL: BLOCK, names.SPREAD_MAX: "6"},
    "kueue": {well_known.KUEUE_REQUIRED: BLOCK},
    "segments": {names.SEGMENT_SIZE: "3", names.SEGMENT_LEVEL: BLOCK},
    "many": {},
}


@pytest.mark.parametrize(
    ("why", "layout", "exclusive", "expected"),
    [
        *((why, "wwwxxxy", False, "......") for why in WHOLE_ROLES),
        *((why, "wwwxxyy", False, "wwxxyy") for why in WHOLE_ROLES),
        ("spread", "wwwwxxy", True, "......"),
        ("many", "wwwwxxyy", True, "wwxxyy"),
    ],
)
def test_jobs_that_are_one_role_keep_to_their_racks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, why: str, layout: str, exclusive: bool, expected: str
) -> None:
    if why == "many":
        monkeypatch.setattr(roles, "MOST_RUNS", 2)

    async def play(cluster: mock_clusters.MockCluster) -> None:
        racks = await arrange(cluster, JOBSET, "JobSet", layout, "p" * len(layout))
        apart = rule("podAntiAffinity", keys="mismatchLabelKeys") if exclusive else {}
        members = apply_jobs(cluster, 3, WHOLE_ROLES[why], {"affinity": rule("podAffinity") | apart})
        await asyncio.sleep(15)
        before = placed(cluster, racks)
        assert "".join(sorted(before)) == expected and before[::2] == before[1::2]
        assert bool(cluster.of(mock_clusters.RECORDS)[0]["status"]["message"]) == ("." in before)
        await cluster.restart()
        cluster.delete("pods", "g-w-1-1", 0)
        cluster.create("pods", members[3])
        await asyncio.sleep(15)
        assert placed(cluster, racks) == before

    scenarios.run(tmp_path, monkeypatch, play, f"hgx-h100={len(layout)}")


def spread_over(label: str) -> dict[str, Any]:
    term = {"topologyKey": label, "labelSelector": {}, "matchLabelKeys": [jobsets.JOB_INDEX]}
    return {"topologySpreadConstraints": [term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]}


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        (spread_over(RACK), f"a topology spread of each Job over {RACK} can't be planned"),
        (spread_over("kubernetes.io/hostname"), ""),
        ({"affinity": rule("podAffinity", "kubernetes.io/os")}, "kubernetes.io/os, which is not a topology level"),
    ],
    ids=["spread", "one to a node", "label"],
)
def test_rules_that_a_whole_role_cannot_keep_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rules: dict[str, Any], said: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        racks = await arrange(cluster, JOBSET, "JobSet", "xxyy", "pppp")
        apply_jobs(cluster, 2, WHOLE_ROLES["spread"], rules)
        await asyncio.sleep(15)
        [record] = cluster.of(mock_clusters.RECORDS)
        assert said in record["status"].get("message", "") and placed(cluster, racks).count(".") == (4 if said else 0)

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


@pytest.mark.parametrize(("layout", "expected"), [("xxyyyz", "yyy"), ("xxyyzz", ".")])
def test_a_leader_that_starts_first_goes_where_its_workers_can_be_beside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, layout: str, expected: str
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        racks = await arrange(cluster, LWS, "LeaderWorkerSet", layout, "pppppp")
        made = template(leader_worker_sets.GROUP_KEY, {})
        spec = {"startupPolicy": "LeaderReady", "leaderWorkerTemplate": {"size": 3, "workerTemplate": made}}
        owner = cluster.create("leaderworkersets.leaderworkerset.x-k8s.io", {"metadata": {"name": "g"}, "spec": spec})
        for indexes in ("0", "12" if "y" in expected else ""):
            for index in indexes:
                own = {"name": "g", "group-index": "0", "group-key": "k", "worker-index": index}
                make(
                    cluster, f"g-{index}", made, {f"leaderworkerset.sigs.k8s.io/{key}": own[key] for key in own}, owner
                )
            await asyncio.sleep(15)
        assert placed(cluster, racks) == expected

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")
