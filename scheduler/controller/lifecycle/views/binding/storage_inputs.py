"""Captures the state that decides whether pods can use their volumes on a node. A refusal is obsolete once it changes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods, volumes

type Key = tuple[str, str]

PLUGIN = 'plugin "VolumeBinding"'
"""Appears in kube-scheduler's refusal after provisioning failed, when the claim no longer shows the selected node."""


@dataclass(frozen=True, slots=True)
class Grounds:
    """The node labels and storage objects at the time when pods with volumes were refused on a node.

    Attributes
    ----------
    claims : mapping of (namespace, name)
        The volume that each claim was bound to.
    classes : mapping of name to (str, StorageClass or None)
        The storage classes, by the names that the claims use.
    unmade : tuple of str
        The claims whose volumes were requested but not provisioned.
    """

    node: str
    labels: object
    claims: Mapping[Key, object]
    classes: Mapping[str | None, object]
    unmade: tuple[str, ...]

    def have_changed(self, cache: caches.ClusterCache) -> bool:
        """Return whether a claim, its volume, a storage class or the node's labels have changed since the refusal.

        Deleted claims are ignored, because many owners create a new claim for each pod.
        """
        there = ((cache.store["volumeclaims"].get(key), before) for key, before in self.claims.items())
        return (
            _labels(self.node, cache) != self.labels
            or any(claim is not None and _binding(claim, cache) != before for claim, before in there)
            or any(_class(name, cache) != before for name, before in self.classes.items())
        )


def of(refused: Sequence[pods.Pod], node: str, cache: caches.ClusterCache) -> Grounds | None:
    """Capture the current storage state of pods that were refused on `node`. Return None if they have no volumes."""
    used = {(pod.namespace, volume.claim): pod for pod in refused for volume in pod.volumes}
    there = {key: claim for key in sorted(used) if (claim := cache.store["volumeclaims"].get(key)) is not None}
    if not there:
        return None
    asked = (key for key, claim in there.items() if claim.selected == node or PLUGIN in used[key].unbound)
    return Grounds(
        node,
        _labels(node, cache),
        {key: _binding(claim, cache) for key, claim in there.items()},
        {claim.storage_class: _class(claim.storage_class, cache) for claim in there.values()},
        tuple("/".join(key) for key in asked if not there[key].volume),
    )


def _labels(node: str, cache: caches.ClusterCache) -> object:
    there = cache.live.node(node)
    return there and there.labels


def _binding(claim: volumes.VolumeClaim, cache: caches.ClusterCache) -> object:
    return claim.volume, claim.storage_class, cache.store["volumes"].get(("", claim.volume))


def _class(name: str | None, cache: caches.ClusterCache) -> object:
    return volumes.storage_class(name, cache.store["storageclasses"])
