"""Internal device taints that Muster uses to exclude devices from scheduling."""

from scheduler.core.model import names, node_constraints
from scheduler.core.model.resource_slices import device_attributes
from scheduler.inputs.cluster import ownership_rules
from scheduler.inputs.objects import resource_slices

UNPUBLISHED = resource_slices.DeviceTaint("muster.dev/unpublished", "", "NoSchedule")
"""Taints GPUs that their driver no longer publishes. Running pods continue, and no new pod gets them."""

PLUGGED = resource_slices.DeviceTaint("muster.dev/device-plugin", "", "NoSchedule")
"""Taints GPUs that a device plugin also allocates. Only the kubelet knows which of them are in use."""

RENAMED = resource_slices.DeviceTaint("muster.dev/renamed", "", "NoSchedule")
"""Taints GPUs that are allocated under a former device name. The claim's pod still uses the same hardware."""

CONTESTED = resource_slices.DeviceTaint("muster.dev/other-driver", "", "NoSchedule")
"""Taints GPUs that a second driver also serves. The two drivers' device names may refer to different GPUs."""

OF_OTHER_OWNER = {ownership_rules.OtherOwner.DEVICE_PLUGIN: PLUGGED, ownership_rules.OtherOwner.DRIVER: CONTESTED}

PASSED = resource_slices.DeviceTaint("muster.dev/passthrough", "", "NoSchedule")
"""Taints GPUs allocated for VM passthrough. Their driver withdraws them only after it has prepared the claim."""


OWN = {
    UNPUBLISHED: "no longer published",
    RENAMED: "in use under a former name",
    PASSED: "passed through to a virtual machine",
    CONTESTED: "another driver serves their node too",
    PLUGGED: "a device plugin allocates them too",
}
"""The user-facing description of each internal taint. No pod can tolerate these taints."""


def in_words(taint: resource_slices.DeviceTaint) -> str:
    """Return the user-facing reason why a GPU with this taint is unavailable."""
    return OWN.get(taint) or f"has taint {node_constraints.format_taint((taint.key, taint.value, taint.effect))}"


def bars(taint: resource_slices.DeviceTaint) -> bool:
    """Return whether a taint keeps Muster from allocating a device.

    The taint that reserves devices for Muster does so only with `NoExecute`. That of a GPU without a full-size
    instance would block its partitions too, and `mig_modes` has the same rule.
    """
    return taint.effect == "NoExecute" or taint.key not in (names.OWNED, device_attributes.NO_FULL_INSTANCE["key"])
