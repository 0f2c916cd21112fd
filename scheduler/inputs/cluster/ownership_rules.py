"""Decides which nodes, devices and pods belong to Muster, as specified in docs/reference/gpu-nodes.md.

`fleet` and `ownership` only collect the inputs for these functions.
"""

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from scheduler.core.model import claims, names, other_owners
from scheduler.core.model.resource_slices import nvidia_reader
from scheduler.inputs.objects import node_selection, resource_slices, taint_rules
from scheduler.inputs.objects.claims import Request

# Nodes.


class OtherOwner(enum.Enum):
    """A competing allocator of the GPUs that a DRA driver publishes on a node. Muster avoids the GPUs while one exists."""

    DEVICE_PLUGIN = enum.auto()
    DRIVER = enum.auto()


def other_owners_of(
    driver: str, offered: Iterable[tuple[str, int]], publishing: Iterable[str], allocated: Iterable[str]
) -> list[OtherOwner]:
    """Return the competitors (a device plugin, another driver) that also allocate the GPUs of `driver` on a node.

    Parameters
    ----------
    offered : iterable of (str, int)
        The node's extended resources.
    publishing, allocated : iterable of str
        The drivers that publish slices for the node, and the drivers with allocated GPUs on it.
    """
    owners = []
    if any(count and other_owners.is_gpu_resource(resource) for resource, count in offered):
        owners.append(OtherOwner.DEVICE_PLUGIN)
    # Muster's driver yields to any other GPU driver. Its slices may be stale, or come from a version that did not
    # yield.
    stands_by = driver == claims.DRIVER and any(map(other_owners.is_other_gpu_driver, publishing))
    if stands_by or any(other != driver for other in allocated):
        owners.append(OtherOwner.DRIVER)
    return owners


# Devices.


def is_ownership_taint(taint: resource_slices.DeviceTaint | None) -> bool:
    """Return whether this is the taint that reserves a device for Muster."""
    return taint is not None and taint.key == names.OWNED


def unowned_devices(part: resource_slices.ResourceSlice, rules: Sequence[taint_rules.Rule]) -> tuple[str, ...]:
    """Return the names of a slice's devices that neither the slice nor a DeviceTaintRule taints as reserved for Muster.

    Other allocators can take these devices. Passthrough GPUs are omitted, because Muster never allocates them.
    """
    owning = [rule for rule in rules if is_ownership_taint(rule.taint)]
    tainted = {name for name, taint in part.taints if is_ownership_taint(taint)}
    return tuple(
        name
        for name in (entry["name"] for entry in part.content.entries())
        if name not in tainted
        and not nvidia_reader.is_vm_passthrough_device(part.driver, name)
        and not any(rule.selects(part.driver, part.pool, name) for rule in owning)
    )


# Pods.


def tolerates(request: Request) -> bool:
    """Return whether a request tolerates the taint that reserves devices for Muster, so kube-scheduler can allocate them."""
    tolerations = node_selection.device_tolerations(request.tolerations)
    return any(each.tolerates((names.OWNED, "", "NoSchedule")) for each in tolerations)


@dataclass(frozen=True, slots=True)
class Candidates:
    """The nodes with devices that match a request, split by whether a taint reserves their devices for Muster.

    Attributes
    ----------
    owned : frozenset of str
        Nodes whose devices all have Muster's ownership taint.
    unowned : frozenset of str
        Nodes with devices that another allocator can take.
    """

    owned: frozenset[str] = frozenset()
    unowned: frozenset[str] = frozenset()

    def __or__(self, other: Candidates) -> Candidates:
        return Candidates(self.owned | other.owned, self.unowned | other.unowned)

    @property
    def only_owned(self) -> bool:
        """Return whether no allocator but Muster can serve the request."""
        return bool(self.owned) and not self.unowned


def adopts(candidates: Candidates, unschedulable: bool) -> bool:
    """Return whether Muster should allocate devices that are reserved for it ("owned") for a pod that did not opt in.

    It does so if only owned nodes match, or if some match and kube-scheduler found every pod of the gang
    `unschedulable`.
    """
    return candidates.only_owned or (bool(candidates.owned) and unschedulable)
