"""The feature gates that turn off topology-aware scheduling in each release of Kueue.

Kueue does not start if a gate is on while a gate that it depends on is off, or if a gate is unknown or locked. Even patch
releases add such gates, so nothing here applies to a release that is not in `NEWEST`.

References
----------
kubernetes-sigs/kueue: ``LoadAndValidateFeatureGates`` and ``pkg/features/kube_features.go``, at the tag of each release.
"""

import re
from typing import NamedTuple


class Release(NamedTuple):
    """A release of Kueue."""

    major: int
    minor: int
    patch: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


NEWEST = (Release(0, 19, 16), Release(0, 20, 11), Release(0, 21, 2))
"""The last known patch release of each known minor release."""

TOPOLOGY_GATE = "TopologyAwareScheduling"

_DEPENDENT_SINCE = {
    "TASFailedNodeReplacement": Release(0, 19, 0),
    "TASFailedNodeReplacementFailFast": Release(0, 19, 0),
    "TASHandleOverlappingFlavors": Release(0, 19, 0),
    "TASMultiLayerTopology": Release(0, 19, 0),
    "TASProfileMixed": Release(0, 19, 0),
    "TASReplaceNodeOnNodeTaints": Release(0, 19, 0),
    "TASReplaceNodeOnPodTermination": Release(0, 19, 0),
    "TASRecomputeAssignmentWithinSchedulingCycle": Release(0, 19, 1),
    "TASPartialSlices": Release(0, 19, 6),
    "TASGroupedPodSetSlicing": Release(0, 20, 0),
    "TASLeaderPodSetFeasibility": Release(0, 20, 0),
    "TASNodeFeasibilityForAllLevels": Release(0, 20, 0),
    "TASResidualPodAccounting": Release(0, 21, 0),
}
"""The first release in which each gate is on by default and needs `TOPOLOGY_GATE`."""

_LOCKED_SINCE = {"TASHandleOverlappingFlavors": Release(0, 21, 0), "TASProfileMixed": Release(0, 21, 0)}

_TAG = re.compile(r":v?(\d{1,4})\.(\d{1,4})\.(\d{1,4})(?:@.*)?$")


def find_known_release(image: str) -> Release | None:
    """Return the release in the tag of an image, or None if it is not a known one. Modified builds are not known."""
    if (tag := _TAG.search(image)) is None:
        return None
    release = Release(*map(int, tag.groups()))
    return release if any(release[:2] == newest[:2] and release <= newest for newest in NEWEST) else None


def gates_to_turn_off(release: Release) -> list[str]:
    """Return the gates that must all be off to turn off topology-aware scheduling."""
    dependent = {gate for gate, since in _DEPENDENT_SINCE.items() if since <= release}
    return [TOPOLOGY_GATE, *sorted(dependent - locked_gates(release))]


def locked_gates(release: Release) -> set[str]:
    """Return the gates that earlier releases need off, and that this release does not allow to be off."""
    return {gate for gate, since in _LOCKED_SINCE.items() if since <= release}


def gates_of_later_releases(release: Release) -> set[str]:
    """Return the gates that only later releases need off. This release may not have them."""
    return {gate for gate, since in _DEPENDENT_SINCE.items() if since > release}
