"""Messages and remedies for pods that are stuck terminating while they hold devices."""

from collections.abc import Iterable

from scheduler.controller.lifecycle.overdue_pods import OverduePods
from scheduler.controller.messages import audiences, wording
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import topologies
from scheduler.inputs.objects import pods

NAMED = 1
"""The maximum number of pods listed in a message."""

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"


def _overdue(pod: str, ends: str, causes: Iterable[Cause], awaited_until: str) -> str:
    spares = f" (it was preempted, and no other pod will be preempted in its place before {awaited_until})"
    keeps = f"{wording.called('pod', pod)} should have terminated at {ends} and still holds its devices"
    return wording.describe(causes, keeps) + (awaited_until and spares)


wording.define(PodOverdue=_overdue)
wording.define(
    ", ",
    KubeletSilent=(
        "because node {node} is unreachable: once you are sure that the machine is off, put the taint "
        f"{OUT_OF_SERVICE} on the node"
    ),
    KubeletNotReady=(
        "because node {node} is not ready: repair it, or turn the machine off and put the taint "
        f"{OUT_OF_SERVICE} on the node"
    ),
)
wording.define(
    ": ",
    KubeletLacksDriver=(
        "the kubelet needs their driver to terminate it, and no driver publishes them on node {node}; start the "
        "driver there, or run kubectl delete pod --force"
    ),
    PodHangs=lambda node, finalizers: f"check {'its finalizers, and ' * finalizers}its containers on node {node}",
)


def describe(overdue: OverduePods, namespace: str, members: Iterable[pods.Pod] | None = None) -> str:
    """Describe the pods stuck terminating among `members` (None for all pods), to the users of `namespace`, or return ""."""
    late = overdue.causes(members)
    others = reasons.format_count(len(late) - NAMED, "more pod is", "more pods are")
    return wording.describe(
        map(audiences.Audience(namespace).cause, late[:NAMED])
    ) + f"; {others} stuck terminating too" * (len(late) > NAMED)


def text(overdue: OverduePods, namespace: str, members: Iterable[pods.Pod] | None = None) -> str:
    """Describe the pods stuck terminating among `members` as a message suffix that starts with "; ", or return ""."""
    words = describe(overdue, namespace, members)
    return words and f"; {words}"


def describe_blocking_pods(
    overdue: OverduePods, namespace: str, gang: gangs.Gang | None, fleet: topologies.Topology
) -> str:
    """Return a message suffix about pods stuck terminating on nodes that `gang` may use, or on any node if it is None."""
    return text(overdue, namespace, overdue.on_nodes_of(gang, fleet) if gang else None)
