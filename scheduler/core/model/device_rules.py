"""Which combinations of a node's devices satisfy a pod's claims, if numbers of GPUs and NICs do not say that.

The rules name no driver, and compare no attribute themselves. `scheduler.inputs.claims.constrained_devices` has evaluated
the selectors, and has replaced the values of each constrained attribute by numbers.
"""

from dataclasses import dataclass

from scheduler.core.model import nodes

GPU, NIC, OTHER = "gpu", "nic", "other"
"""The kinds of request. A MIG partition counts as its GPU, and a device of any other driver as node resources."""


@dataclass(frozen=True, slots=True, order=True)
class Constraint:
    """A DRA ``matchAttribute`` or ``distinctAttribute``. `attribute` is only for messages, and "" if the rule is implied.

    Matching devices all have one value in common. No two distinct devices have a value in common.
    """

    attribute: str
    distinct: bool = False


@dataclass(frozen=True, slots=True, order=True)
class Candidate:
    """A device that can serve a request.

    Attributes
    ----------
    index : int
        The index of a GPU or NIC on its node.
    values : tuple of tuple of int
        The device's values for each constraint of the request. A list attribute has several.
    takes : tuple of (str, int)
        The node resources that the request takes on another driver's device.
    near : tuple of int
        For such a device, the masks of the GPUs on its PCIe root and on its NUMA node.
    """

    index: int = 0
    values: tuple[tuple[int, ...], ...] = ()
    takes: tuple[tuple[str, int], ...] = ()
    near: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, order=True)
class DeviceRequest:
    """A request for `count` of the `candidates`. `constraints` has positions in `DeviceRules.constraints`."""

    kind: str
    count: int
    candidates: tuple[Candidate, ...] = ()
    constraints: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, order=True)
class DeviceRules:
    """The requests of one pod on nodes with equal devices. They cover all its GPUs and NICs.

    Attributes
    ----------
    other_classes : tuple of str
        The DeviceClasses of its requests for other drivers' devices, for messages.
    nodes : tuple of str
        The nodes that the rules are for. If there are none, they are for all other nodes whose `model_of` is `model`. So
        a request does not grow with the number of equal nodes.
    alternatives : int
        How many of the pod's alternatives have rules. They divide the steps of the search among them.
    omits_groupings : bool
        Whether the pod's shares can also be grouped on GPUs in a way that none of its alternatives describes.
    """

    requests: tuple[DeviceRequest, ...]
    constraints: tuple[Constraint, ...] = ()
    other_classes: tuple[str, ...] = ()
    model: str = ""
    nodes: tuple[str, ...] = ()
    alternatives: int = 1
    omits_groupings: bool = False


def model_of(machine: nodes.NodeTopology) -> str:
    """Return the model of a node's first GPU, or "" if it has none."""
    return machine.gpus[0].model.name if machine.gpus else ""
