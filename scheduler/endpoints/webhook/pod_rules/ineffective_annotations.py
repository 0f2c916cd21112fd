"""Detect placement annotations on pods without devices. Muster does not place such pods, so they have no effect."""

from collections.abc import Mapping
from typing import Any

from scheduler.common import bad_input
from scheduler.core.model import names
from scheduler.core.model.annotations import PLACEMENT_ANNOTATIONS

PROBLEM = "has no effect: Muster only places pods that request GPUs or other devices"
REMEDY = "request GPUs, or remove the annotation and use pod affinity"


def faults(annotations: Mapping[str, str], where: str) -> tuple[bad_input.BadInput, ...]:
    """Return a validation error for each Muster placement annotation, since these have no effect on pods without devices."""
    return tuple(
        bad_input.BadInput(PROBLEM, file=where, field=f"metadata.annotations[{key}]", remedy=REMEDY)
        for key in PLACEMENT_ANNOTATIONS
        if key in annotations
    )


def may_have_devices(annotations: Mapping[str, str], spec: Mapping[str, Any]) -> bool:
    """Return whether a pod without Muster claims names a gang or has extended resources, and so may involve devices."""
    if names.GANG_NAME in annotations:
        return True
    limits = ((container.get("resources") or {}).get("limits") or {} for container in spec.get("containers") or ())
    return any("/" in resource for amounts in limits for resource in amounts)  # a device class may back it
