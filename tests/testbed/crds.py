"""Deletes CustomResourceDefinitions without waiting for a retry that the API server has lost.

The server's finalizer (`crd_finalizer.go` of 1.37) fails once for a kind whose storage has not started. If its retry reads
a stale cache, it stops until the definition changes or until the next resync, which comes every five minutes.
"""

import time

from tests.testbed import clusters
from tests.testbed.machine import process

TERMINATING = "jsonpath={.items[?(@.metadata.deletionTimestamp)].metadata.name}"


def delete(home: clusters.Cluster, *names: str) -> None:
    """Delete those of the definitions that exist, and wait until they are gone."""
    home.kubectl("delete", "--ignore-not-found", "--wait=false", "crd", *names)
    finish_deletions(home)


def finish_deletions(home: clusters.Cluster) -> None:
    """Wait until no definition is terminating. An annotation makes the finalizer try again."""
    left: list[str] = []
    for _ in process.until(30, 0.5):
        if not (left := home.kubectl("get", "crd", "-o", TERMINATING).split()):
            return
        # This fails for a definition that has gone meanwhile.
        home.kubectl("annotate", "--overwrite", "crd", *left, f"retried-at={time.time()}", check=False)
    raise process.Failed(f"these CustomResourceDefinitions are still terminating: {', '.join(left)}")
