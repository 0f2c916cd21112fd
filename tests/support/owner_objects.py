"""Jobs, JobSets and LeaderWorkerSets on the embedded API server, and their pods."""

import asyncio
from typing import Any

import orjson

from scheduler.common.apiserver import paths
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets
from tests.support import live, mock_clusters
from tests.support.cluster_nodes import change, nodes
from tools.demo import jobset

JOBSETS = "jobsets.jobset.x-k8s.io"
POOL, KEY = "example.com/pool", leader_worker_sets.SUBGROUP_KEY


async def define_sets(home: live.Cluster) -> None:
    """Have the API server know LeaderWorkerSets."""
    text = orjson.dumps(jobset.DEFINITION).decode().replace(jobset.VERSION, "v1")
    text = text.replace("jobset", "leaderworkerset").replace("JobSet", leader_worker_sets.KIND)
    await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), orjson.loads(text))


async def created(home: live.Cluster, api: str, kind: str, spec: dict[str, Any], **notes: str) -> dict[str, Any]:
    """Create an owner called "first", and return the reference to it."""
    body = {"apiVersion": api, "kind": kind, "metadata": {"name": "first", "annotations": notes}, "spec": spec}
    made = await home.api.create(paths.of(api, f"{kind.lower()}s", "default"), body)
    return {"apiVersion": api, "kind": kind, "name": "first", "uid": made["metadata"]["uid"], "controller": True}


def member(name: str, owner: dict[str, Any], labels: dict[str, str]) -> dict[str, Any]:
    pod = live.pod(name)
    pod["metadata"] |= {"labels": labels, "ownerReferences": [owner]}
    return pod


def replicated(name: str, count: int, **fields: Any) -> dict[str, Any]:
    template = {"spec": {"containers": [{"name": "main", "image": "none"}]}}
    spec = {"completionMode": "Indexed", "parallelism": count, "completions": count, "template": template}
    return {"name": name, "replicas": 1, "template": {"spec": spec}, **fields}


def jobset_member(role: str, index: int) -> dict[str, Any]:
    """Return a pod as JobSet and the Job controller make it."""
    pod = live.pod(f"train-{role}-0-{index}")
    labels = {
        jobsets.NAME: "train",
        jobsets.REPLICATED_JOB: role,
        jobsets.JOB_INDEX: "0",
        jobsets.ATTEMPT: "0",
    }
    labels["batch.kubernetes.io/job-completion-index"] = str(index)
    pod["metadata"] |= {"labels": labels}
    return pod


async def create_and_wait(cluster: mock_clusters.MockCluster, member: dict[str, Any], wait_s: float = 5) -> None:
    cluster.create("pods", member | {"metadata": dict(member["metadata"])})
    await asyncio.sleep(wait_s)


def indexed(name: str, owner: dict[str, Any], index: int) -> dict[str, Any]:
    pod, mark = live.pod(name), {well_known.COMPLETION_INDEX: str(index)}
    pod["metadata"] |= {"ownerReferences": [owner], "labels": mark, "annotations": mark}
    return pod


async def pooled(home: live.Cluster, *sizes: int) -> dict[str, str]:
    """Divide the nodes into pools of some sizes, and return the pool of each."""
    pools = dict(zip(await nodes(home), (f"p{n}" for n, size in enumerate(sizes) for _ in range(size)), strict=True))
    for node, pool in pools.items():
        await change(home, node, metadata={"labels": {POOL: pool}})
    await define_sets(home)
    return pools
