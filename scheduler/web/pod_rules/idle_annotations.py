"""Annotations that ask for a place, on pods that ask for no devices: Muster places none of these, so they do nothing."""

from collections.abc import Mapping
from typing import Any

from scheduler.common import bad_input
from scheduler.model import names
from scheduler.model.annotations import PLACING

PROBLEM = "does nothing: Muster only places pods that ask for GPUs or other devices"
REMEDY = "ask for GPUs, or remove it and use pod affinity"


def faults(annotations: Mapping[str, str], where: str) -> tuple[bad_input.BadInput, ...]:
    """Return a fault for each annotation that does nothing without devices."""
    return tuple(
        bad_input.BadInput(PROBLEM, file=where, field=f"metadata.annotations[{key}]", remedy=REMEDY)
        for key in PLACING
        if key in annotations
    )


def may_have_devices(annotations: Mapping[str, str], spec: Mapping[str, Any]) -> bool:
    """Return whether a pod without claims on our devices may have some all the same, or belong to pods that have."""
    if names.GANG_NAME in annotations:
        return True
    limits = ((container.get("resources") or {}).get("limits") or {} for container in spec.get("containers") or ())
    return any("/" in resource for amounts in limits for resource in amounts)  # a device class may back it
