"""Messages about a PodGroup with fewer pods than its minimum, for example after an operator scaled it down."""

from collections.abc import Sequence

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.phases import missing_pods
from scheduler.core.model import reasons
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, operators, well_known

ROLLING_UPDATE = (
    "in a rolling update a Deployment creates more pods only when these are running: set maxSurge: 100% or the "
    "strategy Recreate"
)
"""Advice for Deployments: if each revision has its own PodGroup, older pods do not count toward the minimum."""


def failed_without_group(
    gang: tracked_gangs.TrackedGang, everyone: Sequence[pods.Pod], objects: gang_specs.Objects
) -> str:
    """Return a message if a gang keeps running although a pod has failed and its PodGroup is deleted, else ""."""
    failed = sorted(pod.name for pod in everyone if pod.phase == "Failed")
    if not failed or not missing_pods.is_pod_group_missing(gang, list(everyone), objects):
        return ""
    rest = "if its job has ended, delete the other pods, which keep their devices"
    return f"pod {failed[0]} has failed, and the gang continues without its PodGroup, which is gone; {rest}"


def new_pods(gang: tracked_gangs.TrackedGang) -> str:
    """Return a message suffix on when a PodGroup's replacement pods will start, or "" if it has none."""
    new, when = missing_pods.count_new(gang), "when the others exist"
    if not operators.of(
        gang.workload.identity
    ).is_native_group:  # kube-scheduler never binds an incomplete native PodGroup
        when += ", or after that time"
    return f"; {reasons.format_count(new, 'new pod will start', 'new pods will start')} {when}" if new else ""


def remedy(gang: tracked_gangs.TrackedGang) -> str:
    """Return a message suffix that suggests lowering the group's minimum, or "" if the workload has no such field."""
    identity = gang.workload.identity
    if operators.of(identity).of_batch_scheduler and gang.workload.owner.kind == "PodGroup":
        what = f"the minimums of PodGroup {identity.namespace}/{identity.owner}"
    elif field := operators.of(identity).minimum_field:
        what = f"{field} of {identity.where}"
    else:
        return ""
    lower = f"; if no more pods will be created, lower {what} (if an operator reverts that, change its job instead)"
    of_deployment = any(well_known.TEMPLATE_HASH in member.pod.labels for member in gang.workload.members)
    return f"; {ROLLING_UPDATE}{lower}" if of_deployment and gang.plan is None else lower
