"""Turns a listing into the fleet, the jobs and the usage of its cluster."""

from dataclasses import dataclass

from scheduler import policies
from scheduler.cluster import fleet, world
from scheduler.model import node_admission
from scheduler.service.offline import jobs, listings, usage

ANY_TAINT = node_admission.Admission(tolerations=(node_admission.Toleration(operator="Exists"),))
"""With it a tainted node is open to the pods that tolerate the taint, even while the cluster has no such pod."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster at one moment. Decide on a copy of `Usage.machine`."""

    known: world.World
    compiled: fleet.Compiled
    jobs: tuple[jobs.Job, ...]
    usage: usage.Usage


def read(listing: listings.Listing) -> Cluster:
    """Return the cluster of a listing to which all objects were added, under the default scoring policy."""
    known, policy = listing.known, policies.load(policies.DEFAULT)
    known.look_for(ANY_TAINT)
    with_devices = [pod for pod in known.store["pods"].values() if jobs.asks_for_devices(pod)]
    for nodes in {pod.nodes for pod in with_devices}:
        known.look_for(nodes)
    # The scheduler finds that out by a dry run, which is a write. One pod without the toleration disproves it.
    known.adds_tolerations = all(
        pod.nodes.tolerates([(resource, "", "NoSchedule")]) for pod in with_devices for resource, _ in pod.extended
    )
    while True:  # the fleet keeps only the node labels that were asked for, and reading a job may ask for more
        compiled = known.compile(policy)
        known.fleet_changed = False
        every = tuple(jobs.JobReader(known, compiled).all())
        if not known.fleet_changed:
            return Cluster(known, compiled, every, usage.Usage(known, compiled))
