"""Each Job of a JobSet, and each group of a LeaderWorkerSet, keeps to itself by ``matchLabelKeys``."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.kube.gangs import marks
from scheduler.model import names
from tests.kube import live
from tests.kube.days import test_later_runs, towns
from tests.kube.loop import test_kinds_live

RACK, BLOCK = "muster.dev/rack", "muster.dev/block"
JOBSET, LWS = "jobset.x-k8s.io/v1alpha2", "leaderworkerset.x-k8s.io/v1"


async def arrange(town: towns.Town, version: str, kind: str, racks: str, blocks: str) -> dict[str, str]:
    """Install a kind, and return the rack that each node is put in."""
    await test_kinds_live.install(town.home, version, kind)
    nodes = sorted(node["metadata"]["name"] for node in town.of("nodes"))
    for node, rack, block in zip(nodes, racks, blocks, strict=True):
        town.patch("nodes", node, {"metadata": {"labels": {RACK: rack, BLOCK: block}}})
    await town.restart()
    return dict(zip(nodes, racks, strict=True))


def template(key: str, notes: dict[str, str]) -> dict[str, Any]:
    term = {"topologyKey": RACK, "labelSelector": {}, "matchLabelKeys": [key]}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return {"metadata": {"annotations": notes}, "spec": live.pod("x", gated=False)["spec"] | {"affinity": affinity}}


def make(town: towns.Town, name: str, made: dict[str, Any], labels: dict[str, str], owner: dict[str, Any]) -> None:
    pod = live.pod(name)
    pod["spec"]["affinity"] = made["spec"]["affinity"]
    pod["metadata"] |= {"labels": labels, "annotations": made["metadata"]["annotations"]} | owned(owner)
    town.create("pods", pod)


def owned(owner: dict[str, Any]) -> dict[str, Any]:
    named = {key: owner["metadata"][key] for key in ("name", "uid")}
    return {"ownerReferences": [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True} | named]}


def placed(town: towns.Town, racks: dict[str, str]) -> str:
    """Return the rack of each pod in the order of their names, a dot for none."""
    pods = sorted(town.pods(), key=lambda pod: pod["metadata"]["name"])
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
    async def play(town: towns.Town) -> None:
        racks = await arrange(town, JOBSET, "JobSet", "xxxyzz", blocks)
        made = template(marks.JOBSET_JOB, notes)
        job = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": made}
        spec = {"replicatedJobs": [{"name": "w", "replicas": 2, "template": {"spec": job}}]}
        owner = town.create("jobsets.jobset.x-k8s.io", {"metadata": {"name": "g"}, "spec": spec})
        for number in "01":
            own = {"jobset-name": "g", "replicatedjob-name": "w", "job-index": number, "restart-attempt": "0"}
            labels = {f"jobset.sigs.k8s.io/{key}": value for key, value in own.items()}
            metadata = {"name": f"g-w-{number}", "labels": labels} | owned(owner)
            parent = town.create("jobs.batch", {"metadata": metadata, "spec": job})
            for index in "01":
                numbered = labels | {"batch.kubernetes.io/job-completion-index": index}
                make(town, f"g-w-{number}-{index}", made, numbered, parent)
        await asyncio.sleep(15)
        fits = "q" not in blocks or names.REQUIRED_LEVEL not in notes
        assert placed(town, racks) in (("xxzz", "zzxx") if fits else ("....",))
        before = placed(town, racks)
        await town.restart()
        town.delete("pods", "g-w-1-1", 0)
        make(town, "g-w-1-2", made, numbered, parent)
        await asyncio.sleep(15)
        assert placed(town, racks) == before

    test_later_runs.live(tmp_path, monkeypatch, play, "hgx-h100=6")


@pytest.mark.parametrize(("layout", "expected"), [("xxyyyz", "yyy"), ("xxyyzz", ".")])
def test_a_leader_that_starts_first_goes_where_its_workers_can_be_beside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, layout: str, expected: str
) -> None:
    async def play(town: towns.Town) -> None:
        racks = await arrange(town, LWS, "LeaderWorkerSet", layout, "pppppp")
        made = template(marks.LWS_GROUP_KEY, {})
        spec = {"startupPolicy": "LeaderReady", "leaderWorkerTemplate": {"size": 3, "workerTemplate": made}}
        owner = town.create("leaderworkersets.leaderworkerset.x-k8s.io", {"metadata": {"name": "g"}, "spec": spec})
        for indexes in ("0", "12" if "y" in expected else ""):
            for index in indexes:
                own = {"name": "g", "group-index": "0", "group-key": "k", "worker-index": index}
                make(town, f"g-{index}", made, {f"leaderworkerset.sigs.k8s.io/{key}": own[key] for key in own}, owner)
            await asyncio.sleep(15)
        assert placed(town, racks) == expected

    test_later_runs.live(tmp_path, monkeypatch, play, "hgx-h100=6")
