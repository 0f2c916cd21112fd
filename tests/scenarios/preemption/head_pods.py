"""Gangs whose head needs no GPU, and a node for such heads."""

from scheduler.core.model import names
from tests.support import live


def pod(cluster, name, size, gpus, cpu=1, **spec):
    """Make a pod of the gang that the first part of its name says; those of x and y are important."""
    gang = name.partition("-")[0]
    item = live.pod(name, gang, size, f"gpus-{gpus}")
    item["metadata"]["labels"] = {"gang": gang, names.TENANT: "owner" if gang == "own" else "guest"}
    item["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpu)
    if not gpus:
        del item["spec"]["resourceClaims"]
        item["spec"]["schedulerName"] = "nobody"
    item["spec"] |= {"priority": 10 * (gang in "xy")} | spec
    cluster.create("pods", item)


def head_node(cluster, **spec):
    status = cluster.of("nodes")[0]["status"]
    cluster.create("nodes", {"metadata": {"name": "cpu", "labels": {"pool": "heads"}}, "spec": spec, "status": status})
    cluster.patch("nodes", "cpu", {"status": status}, "status")
