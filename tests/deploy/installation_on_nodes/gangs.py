"""Gangs in a cluster with real kubelets, and what tells that they went on while Muster was replaced."""

import json
from collections.abc import Callable
from typing import Any

from scheduler.common.apiserver.json_objects import JsonDict
from tests.deploy.chart.releases import SPACE
from tests.live import work
from tests.testbed import clusters
from tests.testbed.machine import process

TEAM, PODS = "ml", 2
PAUSE = "registry.k8s.io/pause:3.10"
"""The image of the documentation's examples."""


def until(what: str, ask: Callable[[], Any]) -> Any:
    """Return the first true answer."""
    answer: Any = None
    for _ in process.until(200, 0.25):
        if answer := ask():
            return answer
    raise AssertionError(f"not in time: {what}; last answer: {answer!r}")


def pods(home: clusters.Cluster) -> dict[str, JsonDict]:
    """Return the team's pods by name."""
    listed = json.loads(home.control.get(f"/api/v1/namespaces/{TEAM}/pods"))["items"]
    return {item["metadata"]["name"]: item for item in listed}


def phases(home: clusters.Cluster, owner: str) -> list[str]:
    """Return the phases of an owner's pods."""
    return [pod["status"].get("phase", "") for name, pod in pods(home).items() if name.startswith(f"{owner}-")]


def running(home: clusters.Cluster, gang: str) -> bool:
    """Return whether all pods of a gang's Job run."""
    return phases(home, gang) == ["Running"] * PODS


def lives(home: clusters.Cluster) -> dict[str, tuple[str, str, int]]:
    """Return what tells that a pod has gone on: its UID, its container and how often that was started again.

    Pods on simulated nodes have no containers.
    """
    return {
        name: (pod["metadata"]["uid"], status.get("containerID", ""), status["restartCount"])
        for name, pod in pods(home).items()
        for status in pod["status"].get("containerStatuses") or ()
    }


def devices(home: clusters.Cluster) -> dict[str, tuple[str, ...]]:
    """Return the devices of each claim; none is given out twice."""
    claims = json.loads(home.kubectl("-n", TEAM, "get", "resourceclaims", "-o", "json"))["items"]
    given = {
        item["metadata"]["name"]: tuple(
            f"{result['pool']}/{result['device']}" for result in item["status"]["allocation"]["devices"]["results"]
        )
        for item in claims
        if (item.get("status") or {}).get("allocation")
    }
    every = [device for held in given.values() for device in held]
    assert len(every) == len(set(every)), given
    return given


def start(home: clusters.Cluster, *jobs: JsonDict) -> None:
    """Apply Jobs all at once."""
    home.kubectl("-n", TEAM, "apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, jobs)))


def job(name: str, claim: str = "one", selector: dict[str, str] | None = None) -> JsonDict:
    """Return a Job that is a gang, or one whose pods have no claims; on nodes with these labels, if any are given."""
    made = work.job(name, PODS, claim)
    pod = made["spec"]["template"]["spec"]
    pod["containers"][0] |= {"image": PAUSE, "resources": {"claims": [{"name": "devices"}]} if claim else {}}
    if not claim:
        del pod["resourceClaims"]
    if selector:
        pod["nodeSelector"] = selector
    return made


def tags(home: clusters.Cluster) -> set[str]:
    """Return the tags of the images that Muster's running pods have."""
    listed = json.loads(home.control.get(f"/api/v1/namespaces/{SPACE}/pods?fieldSelector=status.phase%3DRunning"))
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in listed["items"]}
