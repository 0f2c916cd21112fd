"""Structured causes of a gang's wait. Code branches on them, and `scheduler.controller.messages` puts them into words."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any


class Source(StrEnum):
    """Where a constraint on the nodes of a pod comes from."""

    NONE = ""
    POD_AFFINITY = "PodAffinity"
    POD_ANTI_AFFINITY = "PodAntiAffinity"
    EXISTING_ANTI_AFFINITY = "ExistingPodsAntiAffinity"
    EXCLUSIVE_PLACEMENT = "ExclusivePlacement"
    TOPOLOGY_SPREAD = "PodTopologySpread"
    VOLUMES = "Volumes"
    PEER_VOLUMES = "PeerVolumes"
    LOCAL_DISKS = "LocalDisks"
    ALLOCATED_CLAIMS = "AllocatedClaims"
    OTHER_DEVICES = "OtherDevices"
    NODE_FEATURES = "NodeDeclaredFeatures"
    OWNERSHIP = "Ownership"
    HOST_PROGRAMS = "HostPrograms"
    TOPOLOGY_MANAGER = "TopologyManager"
    ABSENT_LABELS = "AbsentLabels"


@dataclass(frozen=True, slots=True)
class Cause:
    """One thing that keeps a gang waiting.

    Attributes
    ----------
    reason : str
        A code in CamelCase, like the reason of a condition. It selects the wording.
    source : Source
        Of the constraint that the cause is about, if any.
    facts : tuple of (str, object)
        The arguments of the wording. The decision log stores them, so they are immutable values and no NumPy scalars.
        The fact ``causes`` holds nested causes.
    """

    reason: str
    source: Source = Source.NONE
    facts: tuple[tuple[str, Any], ...] = ()

    @classmethod
    def from_facts(cls, reason: str, source: Source = Source.NONE, **facts: object) -> Cause:
        """Build a cause of a gang's wait from a reason code and the named values that its message needs.

        >>> Cause.from_facts("Role", role="worker").get_fact("role")
        'worker'
        """
        return cls(reason, source, tuple(facts.items()))

    def get_fact(self, name: str, default: object = None) -> Any:
        """Return the value that this cause stores under `name` for its message, or `default`."""
        return next((value for key, value in self.facts if key == name), default)


def flatten_nested_causes(causes: Iterable[Cause]) -> Iterator[Cause]:
    """Yield each cause of a gang's wait, followed by the causes nested in it."""
    for cause in causes:
        yield cause
        yield from flatten_nested_causes(cause.get_fact("causes", ()))


UNPROVEN = Cause("Unproven")
"""The search gave up without proving that the gang cannot fit."""

DEVICE_SEARCH_CUT_OFF = Cause("DeviceSearchCutOff")
"""The search for devices that meet the constraints of a pod's claims did not try every combination."""

TOO_FEW_NODES = Cause("TooFewNodes")
"""The nodes that the gang may use could not hold it even when idle."""

QUOTA_RESERVED = Cause("QuotaReserved")

PODS_TERMINATING = Cause("PodsTerminating")
DAEMONS_EXPECTED = Cause("DaemonsExpected")
VOLUMES_DETACHING = Cause("VolumesDetaching")
NOTICE_GIVEN = Cause("NoticeGiven")
CAPACITY_FREE_SOON = (PODS_TERMINATING, DAEMONS_EXPECTED, VOLUMES_DETACHING, NOTICE_GIVEN)
"""The causes which mean that enough capacity is about to become free."""
