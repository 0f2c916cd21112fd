"""A unit of serving: the replicas that answer a request together, each doing one stage, such as prefill or decode.

A unit serves only while each of its stages has a replica.
"""

from typing import NamedTuple

from scheduler.core.model import gangs


class UnitKey(NamedTuple):
    """Identifies the replicas that pass work to each other. Those of different tenants never wait for each other."""

    name: str
    revision: str
    tenant: str


class JointGang(NamedTuple):
    """One gang that stands for several `replicas`. Its ranks are those of the gangs `with_followers`, in turn."""

    gang: gangs.Gang
    replicas: tuple[gangs.Gang, ...]
    with_followers: tuple[gangs.Gang, ...]


def unit_of(gang: gangs.Gang) -> UnitKey | None:
    """Return the unit for which a gang does one stage, or None if it is no replica or serves alone."""
    replica = gang.replica
    if replica is None or not (replica.stage and replica.service and replica.unit_name):
        return None
    return UnitKey(replica.unit_name, replica.unit_revision, gang.tenant)


def stage_of(gang: gangs.Gang) -> str:
    return gang.replica.stage if gang.replica else ""
