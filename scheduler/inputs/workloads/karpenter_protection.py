"""Protects the pods of gangs from Karpenter's consolidation, which ignores their pins and evicts them one by one."""

from collections.abc import Mapping

from scheduler.core.model import names
from scheduler.inputs.workloads import well_known


def protection(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the annotations to add to a pod of a gang: none if the pod says itself whether it may be disrupted."""
    if well_known.DO_NOT_DISRUPT in annotations or annotations.get(well_known.SAFE_TO_EVICT) == "true":
        return {}
    return {well_known.DO_NOT_DISRUPT: "true", names.ADDED_DO_NOT_DISRUPT: "true"}


def end_of_protection(annotations: Mapping[str, str]) -> dict[str, None]:
    """Return the annotations to remove from a pod whose node is being deleted: only those that Muster has added."""
    return dict.fromkeys(protection({})) if names.ADDED_DO_NOT_DISRUPT in annotations else {}


def is_refused_by_user(annotations: Mapping[str, str]) -> bool:
    """Return whether a pod opts out of disruption by an annotation that Muster did not add."""
    refused = annotations.get(well_known.DO_NOT_DISRUPT, "false") != "false"
    return refused and names.ADDED_DO_NOT_DISRUPT not in annotations
