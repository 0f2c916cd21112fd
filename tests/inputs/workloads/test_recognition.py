"""Gangs of objects as a real cluster had them (1.37, with JobSet 0.12, LeaderWorkerSet 0.9 and Kueue 0.19), cut down."""

import json
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import requests
from scheduler.inputs.objects.pods import Pod, read
from scheduler.inputs.workloads import identities, observed_gangs, recognition
from tests.support import bodies

SEEN = Path(__file__).parent
EXPECTED = {
    "jobset": [
        "Workload is about jobset-train",
        "jobset-train: driver x1, workers x6 in example.com/rack; 60 s",
        "  0 driver train-driver-0-0",
        *(f"  {1 + 3 * job + index} workers train-workers-{job}-{index}" for job in range(2) for index in range(3)),
    ],
    "job": [
        "Workload is about job-ring",
        "job-ring: pods x3",
        *(f"  {rank} pods ring-{index}" for rank, index in enumerate((0, 2, 3))),
    ],
    "leader-worker-set": [
        "Workload is about lws-decode-0",
        "Workload is about lws-decode-1",
        *(
            line
            for group in range(2)
            for line in (
                f"lws-decode-{group}: leader x1, worker x2",
                f"  0 leader decode-{group}",
                f"  1 worker decode-{group}-1",
                f"  2 worker decode-{group}-2",
            )
        ),
    ],
    "pod-group": [
        "Workload is about kueue-podgroup-pair",
        "kueue-podgroup-pair: pods x2",
        "  0 pods p1",
        "  1 pods p0",
    ],
    "exclusive-jobset": [
        "jobset-train: workers x2",
        "  0 workers train-workers-0-0",
        "  1 workers train-workers-1-0",
        "jobset-train.workers.0: workers x1",
        "  beside node-1 in example.com/rack",
        "  0 workers train-workers-0-1",
        "jobset-train.workers.1: waits for 1 of 1 pod; a node for the leader",
    ],
}


@pytest.mark.parametrize("name", EXPECTED)
def test_what_was_seen_is_recognised(name: str) -> None:
    seen = json.loads((SEEN / f"{name}.json").read_text())
    pods: dict[observed_gangs.Identity, list[Pod]] = {}
    for item in seen["pods"]:
        identity = identities.of(read(item))
        assert identity is not None
        pods.setdefault(identity, []).append(read(item))
    items = {(owner["kind"], "ml", owner["metadata"]["name"]): owner for owner in seen["owners"]}
    items |= {("Workload", "ml", workload["metadata"]["name"]): workload for workload in seen["workloads"]}
    lines = sorted(f"Workload is about {_about(workload)}" for workload in seen["workloads"])
    for pod in sorted(pods):
        for identity in recognition.recognize(pod, pods[pod], bodies.Objects(items), _request):
            lines += _told(identity)
    assert lines == EXPECTED[name]


def test_all_that_was_seen_is_tested() -> None:
    assert {path.stem for path in SEEN.glob("*.json")} == set(EXPECTED)


def _request(pod: Pod) -> requests.PodRequest:
    return requests.PodRequest(pod.cpu_milli, pod.memory_mib)


def _about(item: dict[str, Any]) -> str:
    identity = identities.of_workload(item)
    return identity.name if identity else "nothing"


def _told(observed_gang: observed_gangs.ObservedGang) -> list[str]:
    if not observed_gang.complete or observed_gang.gang is None:
        return [f"{observed_gang.identity.name}: waits for {observed_gang.waiting_for}{observed_gang.problem}"]
    roles = ", ".join(
        f"{role.name} x{role.count}" + (f" in {role.constraint.required}" if role.constraint.required else "")
        for role in observed_gang.gang.roles
    )
    return [
        f"{observed_gang.identity.name}: {roles}"
        + (f"; {observed_gang.gang.expected_s:.0f} s" if observed_gang.gang.expected_s else ""),
        *(f"  beside {domain.node} in {domain.level}" for domain in observed_gang.within),
        *(f"  {member.rank} {member.role} {_stem(member.pod)}" for member in observed_gang.members),
    ]


def _stem(pod: Pod) -> str:
    """Leave out the five letters that the API server made up."""
    return pod.name.rpartition("-")[0] if pod.owner.kind == "Job" else pod.name
