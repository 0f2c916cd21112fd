"""Messages of the control loop's own Events: about pods that it deletes or cannot ungate, and about devices."""

from collections.abc import Sequence

from scheduler.controller.messages import audiences
from scheduler.core.model import names, reasons
from scheduler.inputs.cluster import double_allocation, ownership
from scheduler.inputs.objects.pods import Pod
from scheduler.inputs.workloads.groups import group_objects

NAMED = 3
"""The maximum number of pods listed in an Event."""

GATED = "Scheduling is blocked due to non-empty scheduling gates"
"""The message that the API server puts in the PodScheduled condition of a gated pod."""

REMEDY = (
    "apply deploy/scheduler/ownership.yaml, or have the driver publish the taint; "
    "docs/reference/gpu-nodes.md says what protects devices on servers without device taints"
)

CURE = "Muster gives way if its own pod has not started and can be recreated; otherwise, delete one of the pods"


def started_without_muster(living: Sequence[Pod]) -> str:
    """Format the warning that Muster leaves a partly started job to kube-scheduler."""
    bound = sum(bool(pod.node) for pod in living)
    return (
        f"kube-scheduler has bound {bound} of {len(living)} pods, which were created without Muster's gate, and "
        "cannot find a node for the others; Muster neither places nor evicts these pods; if they need each other, "
        "suspend and resume the job, or recreate it"
    )


def still_gated(error: str) -> str:
    """Format the message that a pod's scheduling gate could not be removed."""
    return f"the scheduling gate {names.GATE} can't be removed from the pod: {error}"


def without_level(group: group_objects.PodGroup, pod: Pod) -> str:
    """Format the warning that a PodGroup's required topology level is not enforced for a pod without Muster's devices."""
    return (
        f"the required level of {group.where} applies only to pods whose devices Muster allocates, not to pods such "
        f"as {pod.name}; keep these together with a required pod affinity"
    )


def unowned(own: Sequence[str]) -> str:
    """Format the warning that the devices in `own` lack the taint that stops other schedulers from allocating them."""
    return (
        f"{reasons.format_count(len(own), 'device')} ({reasons.abbreviate_names(own, 1)}) "
        f"{'lack' if own[1:] else 'lacks'} the taint {ownership.TAINT}: "
        f"any pod can get them without Muster; {REMEDY}"
    )


def given_twice(conflict: double_allocation.Conflict, namespace: str) -> str:
    """Format the warning that a device is allocated to several claims, for the users of `namespace`."""
    claims = ", ".join(audiences.Audience(namespace).objects("ResourceClaim", conflict.claims))
    return f"device {conflict.device} is allocated twice, to {claims}: {conflict.why}; {CURE}"
