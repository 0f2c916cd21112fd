"""Decides whether the driver serves the node or stands by, as a pure function of the Node, its pods and its slices.

While a device plugin or another DRA driver serves accelerators of the node, or pods that got devices from one remain, the
driver stands by: it publishes nothing, prepares no new claim and changes no hardware. `ownership_observer` gathers the facts.

The driver also stands by while such a program is about to start, and for a pod that sets ``nodeName`` and requests
``nvidia.com/gpu``, even on a node without a device plugin. It takes over 20 seconds after a device plugin is gone, or
45 seconds after another DRA driver is gone.
"""

import enum
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from scheduler.core.model import other_owners
from scheduler.core.model.resource_slices import nvidia_reader

ADOPT_MIG_INSTANCES = "muster.dev/adopt-mig-instances"
"""Allows Muster's driver to delete MIG instances on this node that the driver did not create and that no claim is
using. This also applies to instances that appear later. The annotation has no effect while the driver is on standby
because a device plugin or another driver serves the node.

Kind: annotation
Object: Node
Set by: administrator
Values: `"true"`
"""

PLUGIN = "a device plugin"

OPERATOR_LABELS = {PLUGIN: other_owners.DEPLOY_PLUGIN, nvidia_reader.DRIVER: other_owners.DEPLOY_DRIVER}
"""The owners that the GPU Operator may run, each with the node label that controls it."""

PLUGIN_RETURN_S = 20.0
"""A plugin registers again within seconds of a kubelet's restart, and the kubelet updates the Node every 10 s."""
DRIVER_RETURN_S = 45.0
"""The library that DRA drivers use recreates deleted ResourceSlices after 30 s, and a kubelet deletes them when it starts."""

NAMED_PODS = 3


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod of the node that has not finished.

    Attributes
    ----------
    name : str
        With its namespace.
    resources : frozenset of str
        Extended resources that it requests and that no claim provides.
    drivers : frozenset of str
        DRA drivers of the devices in its claims.
    runs : str
        `PLUGIN` or the name of a DRA driver if the pod is that program, else "".
    """

    name: str
    resources: frozenset[str] = frozenset()
    drivers: frozenset[str] = frozenset()
    runs: str = ""


@dataclass(frozen=True, slots=True)
class Facts:
    """The inputs of the decision, as read from the API server for one node.

    Attributes
    ----------
    driver : str
        This driver's name.
    resources : mapping of str to bool
        The names in the Node's capacity, and whether the amount is above zero.
    allocatable : frozenset of str
        The names whose allocatable amount is above zero.
    publishers : frozenset of str
        DRA drivers with devices in ResourceSlices of the node.
    unread : str
        What could not be read, so that the other fields may be incomplete or old; "" if everything was.
    """

    driver: str
    resources: Mapping[str, bool] = field(default_factory=dict)
    allocatable: frozenset[str] = frozenset()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    publishers: frozenset[str] = frozenset()
    pods: tuple[Pod, ...] = ()
    unread: str = ""


class Kind(enum.Enum):
    """Why the driver stands by; the value is the message."""

    UNKNOWN = "it is not known yet which driver serves the node: {names}"
    RESOURCES = "{owner} serves {names}"
    SLICES = "{owner} publishes devices of the node"
    PROGRAM = "{owner} runs in pod {names}"
    PAUSED = "the GPU Operator has paused {owner} ({names})"
    PODS = "pods still use devices from {owner}: {names}"
    MAY_RETURN = "{owner} may be starting or restarting"


@dataclass(frozen=True, slots=True)
class Cause:
    """One reason to stand by.

    Attributes
    ----------
    owner : str
        `PLUGIN` or the name of a DRA driver.
    names : tuple of str
        The resources or pods that show it.
    until : float
        When a cause of kind `MAY_RETURN` ends, on the clock of `decide`.
    """

    kind: Kind
    owner: str = ""
    names: tuple[str, ...] = ()
    until: float = 0.0

    def __str__(self) -> str:
        more = f" and {len(self.names) - NAMED_PODS} more" if len(self.names) > NAMED_PODS else ""
        owner = self.owner if self.owner == PLUGIN else f"the DRA driver {self.owner}"
        return self.kind.value.format(owner=owner, names=", ".join(self.names[:NAMED_PODS]) + more)

    @property
    def remedy(self) -> str:
        """What hands the node over to Muster."""
        if self.kind is Kind.UNKNOWN:
            return "check the connection to the API server and the driver's RBAC permissions"
        if self.kind is Kind.PODS:
            return "let these pods finish or drain the node"
        if self.kind is Kind.MAY_RETURN:
            return "wait a minute"
        remove = f"remove {'the device plugin' if self.owner == PLUGIN else self.owner} from the node"
        label = OPERATOR_LABELS.get(self.owner)
        return (
            f"{remove} (with the GPU Operator, label the node {other_owners.disable_component_and_mig_label_args(label)})"
            if label
            else remove
        )


@dataclass(frozen=True, slots=True)
class Ownership:
    """The decision; without a cause the node is Muster's."""

    causes: tuple[Cause, ...] = ()
    adopts_mig_instances: bool = False

    @property
    def stands_by(self) -> bool:
        return bool(self.causes)

    @property
    def known(self) -> bool:
        """Whether it rests on facts; while it does not, ResourceSlices are neither published nor withdrawn."""
        return not self.causes or any(cause.kind is not Kind.UNKNOWN for cause in self.causes)

    @property
    def reason(self) -> str:
        """All causes in words."""
        return "; ".join(map(str, self.causes))

    @property
    def remedy(self) -> str:
        """All remedies in words."""
        return ", and ".join(dict.fromkeys(cause.remedy for cause in self.causes))

    @property
    def message(self) -> str:
        """Causes and remedies, for Events and errors. Any team may read those, so users' pods are only counted."""
        causes = (
            replace(each, names=(f"{len(each.names)} in all",)) if each.kind is Kind.PODS else each
            for each in self.causes
        )
        return f"Muster's driver stands by: {'; '.join(map(str, causes))}. For Muster to serve the node, {self.remedy}"


UNOBSERVED = Ownership((Cause(Kind.UNKNOWN, names=("the API server has not answered",)),))


def decide(facts: Facts, before: Ownership | None = None, now: float = 0.0) -> Ownership:
    """Return who owns the node.

    Parameters
    ----------
    before : Ownership or None
        The last decision of a running driver, `UNOBSERVED` at its start. An owner that has just vanished is then given time to
        return. None evaluates the facts alone.
    now : float
        Seconds on a monotonic clock.
    """
    serving = (*_plugin(facts), *_drivers(facts))
    serving += tuple(_paused(facts, {cause.owner for cause in serving}))
    causes = (*serving, *_remaining_pods(facts))
    if before is not None:
        present = {cause.owner for cause in serving}
        causes += tuple(cause for cause in _may_return(facts, before, now) if cause.owner not in present)
    if facts.unread and not causes and (before is None or before.stands_by):
        causes = (Cause(Kind.UNKNOWN, names=(facts.unread,)),)
    return Ownership(causes, facts.annotations.get(ADOPT_MIG_INSTANCES) == "true")


def _operator_label(facts: Facts, owner: str) -> str:
    return facts.labels.get(OPERATOR_LABELS.get(owner, ""), "")


def _handed_over(facts: Facts, owner: str) -> bool:
    return _operator_label(facts, owner) == "false"


def _plugin(facts: Facts) -> Iterator[Cause]:
    """When a plugin stops, the kubelet zeroes the allocatable amount at once and the capacity five minutes later."""
    listed = () if _handed_over(facts, PLUGIN) else (name for name, some in facts.resources.items() if some)
    if served := sorted(filter(other_owners.is_gpu_resource, {*facts.allocatable, *listed})):
        yield Cause(Kind.RESOURCES, PLUGIN, tuple(served))
    elif pods := sorted(pod.name for pod in facts.pods if pod.runs == PLUGIN):
        yield Cause(Kind.PROGRAM, PLUGIN, tuple(pods))


def _paused(facts: Facts, serving: set[str]) -> Iterator[Cause]:
    for owner in OPERATOR_LABELS:
        if owner not in serving and (label := _operator_label(facts, owner)).startswith("paused-"):
            yield Cause(Kind.PAUSED, owner, (label,))


def _is_other_driver(facts: Facts, name: str) -> bool:
    return name != facts.driver and other_owners.is_other_gpu_driver(name)


def _drivers(facts: Facts) -> Iterator[Cause]:
    for name in sorted(facts.publishers | {pod.runs for pod in facts.pods}):
        if not _is_other_driver(facts, name):
            continue
        if name in facts.publishers:
            yield Cause(Kind.SLICES, name)
        else:
            yield Cause(Kind.PROGRAM, name, tuple(sorted(pod.name for pod in facts.pods if pod.runs == name)))


def _remaining_pods(facts: Facts) -> Iterator[Cause]:
    users: dict[str, list[str]] = {}
    for pod in facts.pods:
        if any(map(other_owners.is_gpu_resource, pod.resources)):
            users.setdefault(PLUGIN, []).append(pod.name)
        for name in pod.drivers:
            if _is_other_driver(facts, name):
                users.setdefault(name, []).append(pod.name)
    for owner, pods in sorted(users.items()):
        yield Cause(Kind.PODS, owner, tuple(sorted(pods)))


def _may_return(facts: Facts, before: Ownership, now: float) -> Iterator[Cause]:
    """Yield the owners that served a moment ago; at the start, those that a Node without our slices hints at."""
    until = {}
    if not before.known and not facts.unread and facts.driver not in facts.publishers:
        until = {owner: now + _return_s(owner) for owner in OPERATOR_LABELS if _hints_at(facts, owner)}
    for cause in before.causes:
        if cause.kind is Kind.MAY_RETURN:
            until[cause.owner] = cause.until
        elif cause.kind not in (Kind.UNKNOWN, Kind.PODS):
            until[cause.owner] = now + _return_s(cause.owner)
    for owner, end in sorted(until.items()):
        if now < end and not _handed_over(facts, owner):
            yield Cause(Kind.MAY_RETURN, owner, until=end)


def _return_s(owner: str) -> float:
    return PLUGIN_RETURN_S if owner == PLUGIN else DRIVER_RETURN_S


def _hints_at(facts: Facts, owner: str) -> bool:
    listed = owner == PLUGIN and any(map(other_owners.is_gpu_resource, facts.resources))
    return listed or _operator_label(facts, owner) == "true"
