"""Messages about pods that cannot get their devices from a device plugin."""

from collections.abc import Iterator, Sequence

from scheduler.controller.lifecycle.views.planning import plugin_capacity
from scheduler.controller.messages import audiences, deciding_causes, waits, wording
from scheduler.core.gang.queries import competing_pods
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.claims import plugin_requests
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods

NAMED = 3
"""The maximum number of pods or nodes listed in a message."""


wording.define(
    NoDevicePlugin="no node advertises {resource} from a device plugin; check that the plugin is running on the GPU nodes",
    QueueBypassed=lambda workloads: (
        f"{reasons.summarize_names(workloads, NAMED)} bypassed Muster's queue and would take freed GPUs first, so Muster evicts "
        "nothing to free those GPUs"
    ),
    PluginBesideDriver=lambda resource, nodes: (
        f"a DRA driver publishes the GPUs of the nodes that offer {resource}, so Muster places no pods there: "
        f"{reasons.abbreviate_names(nodes, NAMED)}; remove the driver or the device plugin from them"
    ),
)


@waits.when()
def unserved(wait: waits.Wait, _: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause for each device plugin resource that the gang requests and no usable node offers."""
    live = wait.cache.live
    asked = {name for member in wait.workload.members for name, _ in member.pod.plugin_devices}
    for resource in sorted(name for name in asked if not plugin_requests.is_offered(name, live.catalog())):
        nodes = filter(None, (live.node(node.name) for node in wait.compiled.topology.nodes))
        if offering := tuple(node.name for node in nodes if dict(node.extended).get(resource)):
            yield Cause.from_facts("PluginBesideDriver", resource=resource, nodes=offering)
        else:
            yield Cause.from_facts("NoDevicePlugin", resource=resource)


@waits.when(deciding_causes.CAPACITY_REASONS)
def bypassed(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Name the workloads whose pods wait in kube-scheduler's queue for the gang's nodes."""
    if workloads := tuple(
        dict.fromkeys(each.workload for each, _ in competing_pods.find_competing_pods_and_nodes(wait.machine, gang))
    ):
        yield Cause.from_facts("QueueBypassed", workloads=workloads)


def taken(shortage: plugin_capacity.Shortage, namespace: str) -> str:
    """Explain why a node lacks the device plugin resources that a gang needs: allocatable shrank, or other pods took them."""
    if not shortage.holders:
        return f"node {shortage.node} has less allocatable {shortage.resource} than was planned"
    holders = reasons.abbreviate_names(
        audiences.Audience(namespace).objects("pod", [pod.key for pod in shortage.holders]), NAMED
    )
    return f"pods that Muster did not place took the {shortage.resource} of node {shortage.node} first ({holders})"


def outrun(cache: caches.ClusterCache, refused: Sequence[pods.Pod]) -> str:
    """Explain why pods cannot be bound to the nodes that Muster chose for them.

    The text names a shortage of device plugin resources there, or else repeats kube-scheduler's message.
    """
    shortage = next(filter(None, (plugin_capacity.shortage_of(cache, pod) for pod in refused)), None)
    why = taken(shortage, refused[0].namespace) if shortage else refused[0].unbound
    return f"{why}, so {reasons.abbreviate_names([pod.name for pod in refused], NAMED)} can't be bound"


def rejected(failed: Sequence[pods.Pod]) -> str:
    """Format the message that a gang cannot start because a kubelet rejected one of its pods."""
    return f"the kubelet of node {failed[0].node} rejected pod {failed[0].name}, and the gang can't start without it"


def not_replaced(bound: Sequence[pods.Pod]) -> str:
    """Format the message that a gang is partly bound, and the pods that lost their devices could not be replaced."""
    waiting = reasons.format_count(len(bound), "pod is", "pods are")
    return f"{waiting} bound, and the pods that lost their devices at the start could not be replaced"
