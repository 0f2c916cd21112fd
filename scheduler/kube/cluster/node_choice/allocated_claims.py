"""What claims of other drivers mean to a pod once they are allocated, mostly for another pod that names them too.

kube-scheduler binds the pod only where their devices can be used, and gives it no further ones for them.
"""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.kube.cluster import world
from scheduler.kube.objects import claims, pods, volumes
from scheduler.model import node_admission


def narrowed(nodes: node_admission.Admission, pod: pods.Pod, known: world.World) -> node_admission.Admission:
    """Return what is left of the nodes of a pod where the devices of these claims have to be usable."""
    several = [_nodes(claim) for claim in _allocated(pod, known)]
    return volumes.joined(nodes, several) if several else nodes


def counted_with_others(pod: pods.Pod, known: world.World) -> set[str]:
    """Return the names of a pod's claims whose devices count with another pod: the first for which they are reserved."""
    first = ((claim.name, claim.reserved[0]) for claim in _allocated(pod, known) if claim.reserved)
    return {name for name, uid in first if uid != pod.uid and uid in known.by_uid}


def _allocated(pod: pods.Pod, known: world.World) -> Iterator[claims.Claim]:
    for claim in (known.claim(pod.namespace, ref.claim) for ref in pod.claims):
        if claim and claim.rows is not None and not any(row.driver in known.options.drivers for row in claim.rows):
            yield claim


def _nodes(claim: claims.Claim) -> volumes.Terms:
    why = f"the devices of claim {claim.name} can't be used there"  # until its last pod has ended
    if claim.node:
        return ((node_admission.Requirement(node_admission.NAME, "In", (claim.node,), field=True, passing=why),),)
    return tuple(tuple(replace(each, passing=why) for each in term) for term in claim.reach)
