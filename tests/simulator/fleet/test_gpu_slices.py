"""Resources that count slices instead of devices, of nodes and of pods."""

import json
from pathlib import Path

import pytest

from simulator.fleet import dump, fleets
from simulator.trace import pods
from tests.simulator.trace import record_files

GPU, SHARED = "nvidia.com/gpu", "nvidia.com/gpu.shared"
A100 = "NVIDIA-A100-SXM4-40GB"


def node(name: str, allocatable: dict[str, int], **labels: object) -> dict[str, object]:
    named = {key if "/" in key else f"{GPU}.{key}": str(value) for key, value in labels.items()}
    offered = {"cpu": "96", "memory": "900Gi"} | {key: str(value) for key, value in allocatable.items()}
    return {"kind": "Node", "metadata": {"name": name, "labels": named}, "status": {"allocatable": offered}}


def fleet_of(*nodes: dict[str, object]):
    return dump.read("dump", json.dumps({"items": nodes}).encode())


SLICED = node("sliced", {GPU: 12}, count=1, replicas=12, product="NVIDIA-A10G-SHARED")
RENAMED = node("renamed", {GPU: 0, SHARED: 32}, count=8, replicas=4, product="NVIDIA-H100-80GB-HBM3")
WHOLE = node("whole", {GPU: 8}, count=8, replicas=1, product=A100)


@pytest.mark.parametrize(
    ("item", "gpus"),
    [
        (SLICED, 1),
        (RENAMED, 8),
        (node("no-count", {SHARED: 8}, replicas=4), 2),
        (node("no-replicas", {GPU: 20}, count=2), 2),
        (node("gke", {GPU: 6}, **{"cloud.google.com/gke-max-shared-clients-per-gpu": 3}), 2),
        (node("mig-single", {GPU: 56}, count=56, product=f"{A100}-MIG-1g.5gb"), 8),
        (node("mig-halves", {GPU: 16}, count=16, product=f"{A100}-MIG-3g.20gb"), 8),
        (node("mig-mixed", {GPU: 6, "nvidia.com/mig-1g.5gb": 14}, count=8, product=A100), 8),
        (node("memory", {"aliyun.com/gpu-mem": 160}), 0),
    ],
    ids=lambda value: value["metadata"]["name"] if isinstance(value, dict) else "",
)
def test_a_node_has_its_whole_gpus_and_a_note(item: dict, gpus: int) -> None:
    fleet = fleet_of(item, WHOLE)
    name = item["metadata"]["name"]
    assert {each.name: len(each.gpus) for each in fleet.nodes()} == {name: gpus, "whole": 8}
    [note] = fleets.notes(fleet)
    assert note.startswith(f"{name}: ") and "slices" in note


def pod(resource: str, count: int, **spec: object) -> dict[str, object]:
    containers = [{"resources": {"limits": {resource: str(count)}}}]
    return record_files.pod("p") | {"spec": {"containers": containers, **spec}}


@pytest.mark.parametrize(
    ("item", "nodes", "gpus", "words"),
    [
        (pod(GPU, 3, nodeName="sliced"), (SLICED, WHOLE), 0.25, "their share"),
        (pod(GPU, 3), (SLICED,), 0.25, "their share"),
        (pod(SHARED, 1), (RENAMED, WHOLE), 0.25, "their share"),
        (pod(SHARED, 4), (), 1, "unknown size"),
        (pod(GPU, 3), (SLICED, WHOLE), 3, "name no node"),
        (pod(GPU, 3, nodeName="whole"), (SLICED, WHOLE), 3, ""),
    ],
)
def test_a_pod_has_its_share(tmp_path: Path, item: dict, nodes: tuple, gpus: float, words: str) -> None:
    """The nodes may be in the same dump, or the fleet."""
    size = pods.of_fleet(fleet_of(*nodes).nodes()) if nodes else pods.DEFAULT
    for content, options in (([item, *nodes], {}), ([item], {"pod_size": size})):
        trace = record_files.read(tmp_path, {"items": content}, **options)
        assert trace.gpus().tolist() == [gpus]
        assert [words in note for note in trace.notes] == [True] * bool(words)


@pytest.mark.parametrize(("resource", "gpus"), [("nvidia_com_gpu_shared", 0.25), ("nvidia_com_mig_1g_5gb", 0.143)])
def test_metrics_of_slices_are_shares(tmp_path: Path, resource: str, gpus: float) -> None:
    series = {"metric": {"pod": "p", "resource": resource}, "values": [[1_800_000_000, "1"], [1_800_000_060, "1"]]}
    size = pods.of_fleet(fleet_of(RENAMED).nodes())
    trace = record_files.read(tmp_path, {"resultType": "matrix", "result": [series]}, pod_size=size)
    assert (trace.gpus().tolist(), "their share" in trace.notes[0]) == ([gpus], True)
