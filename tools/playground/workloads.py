"""Submits the workloads of the playground's teams."""

import contextlib
import json

from tests.live import sites
from tests.testbed import clusters
from tests.testbed.machine import process

GUIDE, OWN = sites.DEPLOY / "small-cluster", sites.ROOT / "deploy/trial/playground"
NAMESPACE = sites.DEPLOY / "examples/namespace.yaml"
"""The namespace ml, which the guides assume."""

START_S = 60
"""How long the pods of one file may take to start."""


def submit(home: clusters.Cluster) -> None:
    """Apply the files in turn, so that the same workloads run at every start."""
    home.kubectl("apply", "-f", str(GUIDE / "teams.yaml"), "-f", str(NAMESPACE))
    for name, running in (("services", 4), ("running", 14), ("borrowing", 18), ("inference-pool", 21)):
        path = OWN / f"{name}.yaml"
        for _ in process.until(START_S, 0.2):  # A new namespace refuses pods until it has its service account.
            with contextlib.suppress(process.Failed):
                home.kubectl("apply", "-f", str(path))
                break
        if not any(_running(home) >= running for _ in process.until(START_S, 0.2)):
            raise process.Failed(f"the pods of {path.name} did not start:\n{home.parts.parts[sites.NAME].tail()}")
    home.kubectl("apply", "-f", str(OWN / "waiting.yaml"))


def _running(home: clusters.Cluster) -> int:
    return len(json.loads(home.control.get("/api/v1/pods?fieldSelector=status.phase=Running"))["items"])
