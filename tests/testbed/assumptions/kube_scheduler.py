"""Restarts kube-scheduler with other settings."""

from typing import Any

from tests.testbed import clusters


def restart(home: clusters.Cluster, settings: dict[str, Any]) -> None:
    home.parts.stop("kube-scheduler")
    home.control.start_scheduler(settings)
