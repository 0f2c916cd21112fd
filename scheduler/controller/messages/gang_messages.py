"""Format the messages about a gang for Events, statuses and explanations."""

from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.controller.messages import (
    deciding_causes,
    link_messages,
    refusal_messages,
    step_messages,
    wording,
    workload_names,
)
from scheduler.core.gang import effects
from scheduler.core.gang.preemption import eviction_offers
from scheduler.core.model import fabrics, names, plugin_resources, reasons, requests
from scheduler.core.placement import placements
from scheduler.core.placement.links import comparisons, link_access
from scheduler.core.placement.packing import separate_shares
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, operators

SPARED = {
    "": "it had the least to lose",
    "budget": "workloads with less to lose are protected by a PodDisruptionBudget or an annotation",
    "priority": "workloads with less to lose have a higher priority",
    "resident": "workloads with less to lose are DaemonSet pods, which are preempted last, or would not free enough capacity",
    "final": "workloads with less to lose cannot restart, so they are preempted last, or would not free enough capacity",
    "place": "workloads with less to lose would not free enough capacity",
}
"""Explanations of why this victim was chosen over others, by `effects.Evict.spared`."""

EXCHANGED = (
    "{tenant} has borrowed GPUs for other jobs, and the owner of those GPUs needs the node of this job; one of the "
    "other jobs takes its place in the quota"
)
"""Why a small job is evicted although it is within its tenant's quota."""

NOT_REMADE = "no controller will recreate them: apply them again, or run them in a Job"
"""Advice for evicted pods that have no owner."""

ONE_NOT_REMADE = "no controller will recreate it: apply it again, or run it in a Job"

JOB_ENDED = (
    "the job has finished according to its Kueue Workload; the remaining pods keep their devices until they exit"
)

RUNS_WITHOUT = "the gang is running without"
"""The prefix of the message about a running gang's unbound device-less pods."""

LOST_NODE = "the gang has lost node"
"""The prefix of the message about a gang with pods on a deleted node."""

NO_DRIVER = "no driver publishes the devices of node"
"""The prefix of the message about bound pods that cannot start without their node's driver."""

OFFERED = "it would start in"
"""The prefix of the message that proposes a preemption or defragmentation."""

WORK = (("hour", 3600), ("minute", 60), ("second", 1))
"""Units for lost work. A unit is used when the amount is at least two of it."""

NAMED = 6
"""The maximum number of names listed in a message."""

VICTIMS = 2
"""The maximum number of gangs listed in an offer. `status.offer` has more."""

EXAMPLES = 3
"""The maximum number of unschedulable nodes listed per reason."""


def older_pods(gang: tracked_gangs.TrackedGang) -> str:
    """Return a message suffix if a Deployment was updated before its gang started, else "".

    The Deployment keeps the old pods until new ones run, and creates too few new ones for a gang. So fixing the
    template has no effect.
    """
    members = [
        member.pod
        for member in gang.workload.members
        if not (member.pod.is_finished_or_abandoned or member.pod.deleting)
    ]
    name = "" if gang.plan is not None or gang_specs.latest(members) else gang_specs.updated_deployment(members)
    error = gang.workload.error
    if not name or (isinstance(error, bad_input.BadInput) and error.remedy is gang_specs.END_UPDATE):
        return ""
    return (
        f"; Deployment {name} keeps the pods of its older template, and they count towards the gang: "
        f"{gang_specs.END_UPDATE}"
    )


def incomplete(gang: tracked_gangs.TrackedGang, why: str = "") -> str:
    """Format the status of a gang that cannot be planned yet: what it is waiting for, or that it is terminating."""
    if gang.left:
        ends = (
            f"the pod is terminating, and {ONE_NOT_REMADE}"
            if is_one_pod(gang)
            else f"its pods are terminating, and {NOT_REMADE}"
        )
        return f"evicted: {ends}{f'; {why}' if why else ''}"
    workload = gang.workload
    if is_one_pod(gang) and all(member.pod.deleting and member.pod.node for member in workload.members):
        return f"the pod is being deleted, and holds its devices until it has terminated{f'; {why}' if why else ''}"
    what = step_messages.awaited(gang)
    return f"not scheduled yet: waiting for {what}{f'; {why}' if why else ''}"


def without_group(gang: tracked_gangs.TrackedGang) -> str:
    """Return advice for pods whose PodGroup does not exist, else ""."""
    if not isinstance(gang.workload.error, gang_specs.MissingGroup):
        return ""
    return "that PodGroup does not exist: create it, or recreate the pods without its name"


def running(gang: tracked_gangs.TrackedGang) -> str:
    """Return a message prefix that counts a gang's running and waiting pods, or "" if the gang has not been placed."""
    if gang.plan is None:
        return ""
    planned = {pod.uid for pod in gang.plan.pods}  # lost pods stay in the plan until they are replaced
    present = [member.pod.uid in planned for member in gang.workload.members if not member.pod.is_finished_or_abandoned]
    running, waiting = sum(present), max(len(present) + gang.workload.surplus - sum(present), 1)
    if not running:
        return f"{reasons.format_count(waiting, 'pod is waiting', 'pods are waiting')}: "
    needed = gang.workload.gang.min_pods_to_start - running if gang.workload.gang else 0
    waits = reasons.format_count(waiting, "more is waiting", "more are waiting")
    waits += f" (it needs {needed} to reach its minimum)" if 0 < needed < waiting else ""
    waits += f" (its minimum is {needed + running})" if needed >= waiting and gang.workload.min_member else ""
    return f"{reasons.format_count(running, 'pod is running', 'pods are running')}, {waits}: "


def grows(gang: tracked_gangs.TrackedGang, more: int, refusal: reasons.Rejection | None, named: bool = True) -> str:
    """Format whether a running gang can grow by `more` pods, or why not. `named` includes the reason code."""
    count = len(gang.plan.pods) if gang.plan else 0
    runs = reasons.format_count(count, "pod is running", "pods are running")
    if refusal is None:
        return f"{runs}, and {more} more can be added"
    lacking = "quota" if refusal.reason in (reasons.Reason.QUOTA, reasons.Reason.QUEUED) else "capacity"
    refusal = replace(refusal, gang=workload_names.of(gang.workload))
    why = refusal_messages.text(refusal) if named else refusal_messages.message(refusal)
    return f"{runs}, and there is no {lacking} for {more} more: {why}; {deciding_causes.remedy_for_rejection(refusal)}"


def not_ungated(waiting: list[pods.Pod], after_s: float, why: str) -> str:
    """Format the message that planned pods could not be ungated for `after_s` seconds."""
    which = _some([pod.name for pod in waiting])
    return f"{reasons.format_count(len(waiting), 'pod')} could not be ungated for {after_s:.0f} s ({which}): {why}"


def planned(gang: tracked_gangs.TrackedGang) -> str:
    """Return a planned gang's status message, or a description of its placement if it has no message."""
    return gang.status.message or where(gang)


def where(gang: tracked_gangs.TrackedGang, sharing: int = 0, topology: topologies.Topology | None = None) -> str:
    """Describe a gang's nodes and devices for an Event. `sharing` counts further pods that share its pods' devices.

    With the cluster's `topology`, the text also says how the devices are connected.
    """
    more = f"; {reasons.format_count(sharing, 'more pod shares', 'more pods share')} the devices" if sharing else ""
    if gang.placement is None:
        return "placed"
    links = _links(topology, gang) if topology else ""
    return placed(gang.placement, gang.access) + links + more + _sharing(gang.placement) + _scored(gang.placement)


def _links(topology: topologies.Topology, gang: tracked_gangs.TrackedGang) -> str:
    """Return the suffix of a placement's Event: its links, their source, and how they compare with the best."""
    if gang.placement is None:
        return ""
    described, pods = link_access.describe_usable_links(topology, gang.placement, gang.access), gang.planned_pods
    names = [row.device for claim in pods[0].claims for row in claim.rows] if len(pods) == 1 else []
    if not (text := link_messages.of_gang(described, names, gang.access)):
        return ""
    comparison = gang.links and comparisons.limit_to_access(gang.links, gang.placement, gang.access)
    if comparison is not None and comparison.quality == "single":
        return "" if described.groups[0].links.by_kubelet and not gang.access.nic_resource else f"; {text}"
    verdicts = link_messages.of_comparison(comparison, described) if comparison else []
    prefix = "not the best links: " if comparison and comparison.shortfalls else ""
    return "; " + "; ".join(filter(None, (text, link_messages.SOURCES[described.source], prefix + "; ".join(verdicts))))


def _scored(placement: placements.Placement) -> str:
    """Return a message suffix naming a non-default or fallback scoring policy, else "".

    A standalone pod has no GangPlacement status, so only its Event can show the policy.
    """
    named, used = placement.gang.policy, placement.policy
    if used and named and named != used:
        return f"; scored by the policy {used}, because no ScoringPolicy {named} is in force"
    return f"; scored by the policy {used}" if used not in ("", policies.DEFAULT) else ""


def _sharing(placement: placements.Placement) -> str:
    """Return a message suffix if several pods of the gang share a GPU, except for serving replicas."""
    if placement.gang.serves or not separate_shares.do_pods_share_a_gpu(placement):
        return ""
    why = (
        ", although it prefers separate GPUs"
        if placement.gang.separate_gpus
        else f' ({names.SEPARATE_GPUS}: "true" separates them)'
    )
    return f"; some of its pods share a GPU{why}"


def after_others(everyone: Sequence[pods.Pod]) -> str:
    """Return a warning suffix if new pods start after their peers have succeeded, since they might wait forever."""
    living = [pod for pod in everyone if not pod.is_finished_or_abandoned]
    made = max((pod.created for pod in living), default="")
    done = sum(gang_specs.has_succeeded(pod) and not (pod.ended and pod.ended <= made) for pod in everyone)
    if not done or any(pod.started for pod in living):
        return ""
    ended = reasons.format_count(done, "pod of its gang has", "pods of its gang have")
    return f"; {ended} succeeded, and no other is running: delete the new pods if they depend on those"


def promised(gang: tracked_gangs.TrackedGang) -> str:
    """Describe a gang's placement for Kueue's admission check, with the number of pods that its operator creates later."""
    roles = gang.placement.gang.roles if gang.placement else ()
    later = sum(role.followers.count * (role.count if role.followers.level else 1) for role in roles if role.followers)
    return (
        f"{where(gang)}; {reasons.format_count(later, 'more pod will follow', 'more pods will follow')}"
        if later
        else where(gang)
    )


def placed(placement: placements.Placement, access: link_access.Access | None = None) -> str:
    """Describe a placement: its pod, node and device counts, its domain and the bandwidth that the pods can use."""
    pods, nodes = len(placement.grants), len(placement.nodes)
    place = placement.domain_description
    if placement.level != fabrics.NODE_LEVEL:
        place = f"{reasons.format_count(nodes, 'node')} in {place}"
    total = sum(len(grant.gpus) if grant.milli else len(grant.partitions) for grant in placement.grants)
    total += sum(grant.nic_mask.bit_count() for grant in placement.grants)
    total += sum(count for grant in placement.grants for _, count in grant.accelerators)
    has_only_shared_nics = any(requests.SHARED_NIC_USERS in dict(grant.resources) for grant in placement.grants)
    counted = [reasons.format_count(total, "device")] * bool(total or not has_only_shared_nics)
    counted += ["shared NICs"] * (has_only_shared_nics or bool(access and access.shares_nics))
    mb_s = access.bandwidth_mb_s(placement) if access else link_access.bandwidth_without_access(placement)
    limit, assumed = "up to " if access and access.assumes_nics else "", wording.links(placement.links_assumed)
    speed = f", predicted {limit}{mb_s / 1000:.0f} GB/s for collective operations{assumed}" if mb_s else ""
    if placement.crossing:
        speed += f", expected to run {placement.crossing / 10:g} % longer than within one domain"
    return f"{reasons.format_count(pods, 'pod')} on {place}, {' and '.join(counted)}{speed}{_served(placement)}"


def _served(placement: placements.Placement) -> str:
    """Return a message suffix with an inference replica's pool and satisfied preferences, or "" for other gangs."""
    replica = placement.gang.replica
    if replica is None:
        return ""
    kind = f"{replica.stage} replica" if replica.stage else "replica"
    return f"; {kind} of {replica.pool_or_service_name}{f': {placement.wish}' if placement.wish else ''}"


def offered(offer: eviction_offers.EvictionOffer, named: Callable[[str], str] = str) -> str:
    """Describe a proposed preemption or defragmentation that would let a gang start, and the flag that enables it."""
    place = f"{OFFERED} {offer.placement.domain_description} if"
    if offer.strategy == "defragment":
        moves = [f"{named(entry.running.gang.name)} to {entry.placement.domain_description}" for entry in offer.moves]
        return (
            f"{place} other workloads were moved: {reasons.summarize_names(moves, VICTIMS)}; an administrator can allow that "
            "with --defragment execute"
        )
    victims = []
    for entry, lost, keeps in zip(
        offer.evicted_gangs, offer.lost_gpu_s, offer.keeps or (0,) * len(offer.evicted_gangs), strict=True
    ):
        name, pods = f"{named(entry.gang.name)} (priority {entry.gang.priority})", len(entry.placement.grants)
        victims.append(f"{pods - keeps} of the {pods} pods of {name}" if keeps else f"{name} at a loss of {work(lost)}")
    return (
        f"{place} other workloads were preempted: {reasons.summarize_names(victims, VICTIMS)}; an administrator can allow that "
        "with --preempt execute"
    )


def work(gpu_s: int) -> str:
    """Format an amount of lost work in GPU-seconds, GPU-minutes or GPU-hours.

    >>> work(90), work(5400), work(864_000)
    ('90 GPU-seconds', '90 GPU-minutes', '240 GPU-hours')
    """
    unit, size = next((unit, size) for unit, size in WORK if gpu_s >= 2 * size or size == 1)
    return f"{gpu_s / size:.0f} GPU-{unit}{'' if gpu_s == 1 else 's'}"


def _some(words: list[str]) -> str:
    """Join the first `NAMED` items, followed by a count of the rest."""
    return reasons.summarize_names(words, NAMED)


def left_out(compiled: fleet.Compiled) -> str:
    """Return a message suffix listing the nodes that Muster ignores and why, or ""."""
    listed = _some([f"{node} ({reason})" for node, reason in sorted(compiled.rejected.items())])
    return f"; ignored nodes: {listed}" if listed else ""


def unread(compiled: fleet.Compiled) -> str:
    """Return a message suffix listing the nodes whose devices Muster could not read reliably, or ""."""
    flawed = [(node, reason) for node, reason in compiled.closed.items() if node in compiled.flawed]
    return (f"; unschedulable GPU nodes: {by_reason(flawed)}" if flawed else "") + left_out(compiled)


def by_reason(why: list[tuple[str, str]]) -> str:
    """Summarize (node, reason) pairs as a count and a few example nodes per reason, most frequent first."""
    phrases = []
    for reason, count in sorted(Counter(reason for _, reason in why).items(), key=lambda each: (-each[1], each[0])):
        nodes = sorted({node for node, its in why if its == reason})
        phrases.append(f"{count} ({reason}) [{reasons.abbreviate_names(nodes, EXAMPLES)}]")
    return _some(phrases)


def unbound(waiting: list[pods.Pod], after_s: float, closed: str = "", cause: str = "") -> str:
    """Format the message that ungated pods are still not bound after `after_s` seconds.

    The reason given is `cause`, else kube-scheduler's own message, else `closed`.
    """
    reason = cause or next(
        (pod.unbound.removesuffix(".") for pod in waiting if scheduler_signs.is_refused(pod)), closed
    )
    which = _some([pod.name for pod in waiting])
    count = reasons.format_count(len(waiting), "pod was ungated and is", "pods were ungated and are")
    summary = f"{count} not bound after {after_s:.0f} s ({which})"
    return f"{summary}: {reason}" if reason else summary


def runs_without(refused: list[pods.Pod]) -> str:
    """Format the message that a gang runs without device-less pods that kube-scheduler found unschedulable."""
    which = _some([pod.name for pod in refused])
    by = scheduler_signs.binder_of(refused[0])
    return f"{RUNS_WITHOUT} {which}: {by} places pods without devices, and says: {refused[0].unbound}"


def unattached(waiting: list[pods.Pod], devices: list[str], conditions: list[str]) -> str:
    """Format the message that pods are unbound because the driver has not yet attached their devices."""
    what = f"{_some(devices)} ({_some(conditions)})"
    return f"{unbound_count(waiting)}: kube-scheduler is waiting for the driver to attach {what}"


def unprovisioned(claims: list[str]) -> str:
    """Format the message that kube-scheduler is waiting for PersistentVolumeClaims to be provisioned."""
    what = f"the volume of PersistentVolumeClaim {_some(claims)}"
    return f"kube-scheduler is waiting for {what} to be provisioned; see the Events of the claim"


def unjudged(scheduler: str) -> str:
    """Format the message that ungated pods await their scheduler. It names no pods, so it is stable as they bind."""
    return f"ungated pods are not bound yet, and {scheduler} has not reported why"


def unheard(waiting: list[pods.Pod], for_s: float) -> str:
    """Format the message that ungated pods are unbound, and their scheduler has been inactive for `for_s` seconds."""
    quiet = f"{waiting[0].scheduler} has neither bound nor refused any pod for more than {for_s:.0f} s"
    return f"{unbound_count(waiting)}: {quiet}"


def unbound_count(waiting: list[pods.Pod]) -> str:
    """Format the number and names of ungated pods that are not bound."""
    count = f"{reasons.format_count(len(waiting), 'ungated pod is', 'ungated pods are')} not bound"
    return f"{count} ({_some([pod.name for pod in waiting])})"


def short(
    gang: tracked_gangs.TrackedGang, lost: list[str], kept_s: float, nodeless: Container[str] = (), cause: str = ""
) -> str:
    """Format the status of a placed gang with missing pods, including how long the `lost` pods' devices stay reserved.

    Pods in `nodeless` lost their nodes, so nothing is reserved for them. A non-empty `cause` replaces the default hint.
    """
    workload = gang.workload
    planned = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
    run = [
        member.pod.uid in planned and not (member.pod.is_finished_or_abandoned or member.pod.deleting)
        for member in workload.members
    ]
    what = step_messages.awaited(gang)
    unbound = [member.pod.place and not member.pod.node for member in workload.members]
    bound = any(runs and not waits for runs, waits in zip(run, unbound, strict=True))
    text = f"the gang {'is running, and ' if bound else ''}is waiting for {what}"
    beside = [
        runs or (bool(member.pod.node) and not (member.pod.has_devices or member.pod.deleting))
        for runs, member in zip(run, workload.members, strict=True)
    ]
    if gang.status.growth:
        text = gang.status.growth
    elif workload.members and all(member.pod.deleting for member in workload.members):
        text = "all remaining pods of the gang are being deleted"
    elif workload.missing and bound and all(beside) and not lost:  # possibly scaled down
        text = (
            f"the gang is running with {len(run)} of {len(run) + workload.missing} pods; more will join it when they "
            "are created"
        )
    hint = cause or (unmade(gang) if lost and workload.missing and not gang.status.growth else "")
    return text + kept(gang, [name for name in lost if name not in nodeless], kept_s) + (hint and f"; {hint}")


def unmade(gang: tracked_gangs.TrackedGang) -> str:
    """Return a hint about which Events show why a controller fails to create the missing pods.

    Returns "" if there is no controller, or if it may be waiting for terminating or gated pods.
    """
    members = [member.pod for member in gang.workload.members if not member.pod.is_finished_or_abandoned]
    held_up = any(pod.deleting or set(pod.gates) - {names.GATE} for pod in members)
    if gang.left or held_up or not members or not operators.of(gang.workload.identity).has_templates:
        return ""
    events = operators.of(gang.workload.identity).failure_events
    pause = "a Job waits a while before it replaces a lost pod; " if operators.of(gang.workload.identity).is_job else ""
    return f"{pause}if no more pods are created, look for Events {events} in the namespace"


def futile_replacements(closed: Mapping[str, str], failed: Sequence[pods.Pod], by_kueue: bool) -> str:
    """Explain why replacement pods cannot start: unschedulable nodes (`closed`), or pods that `failed` while unbound."""
    phrases = []
    if closed:
        named = _some([f"{node} ({reason})" for node, reason in closed.items()])
        remedy = ", where Kueue sends the replacements: make the node schedulable, or have the Workload admitted again"
        phrases.append(f"no new pod can start on {named}{remedy if by_kueue else ''}")
    if failed:
        newest = max(failed, key=lambda pod: pod.created)
        phrases.append(
            f"{reasons.format_count(len(failed), 'pod')} failed without a node: see the conditions of {newest.name}"
        )
    return "; ".join(phrases)


def former_pods(former: list[pods.Pod]) -> str:
    """Format the message that pods from before a restart block a JobSet from recreating its Jobs, or "" if none do."""
    if not former:
        return ""
    living = [pod for pod in former if not pod.finished]
    left = reasons.format_count(
        len(living or former), "pod from before the restart has", "pods from before the restart have"
    )
    rule = "the JobSet recreates a Job only when its old pods are gone"
    if not living:
        return f"{left} terminated but not been removed, and {rule}: {_why_they_stay(former)}"
    return f"{left} not terminated ({_some(sorted(pod.name for pod in living))}): {rule}"


def blocked_names(members: list[pods.Pod]) -> str:
    """Return a message suffix if deleted, terminated StatefulSet pods still exist and block their replacements."""
    stay = [pod for pod in members if pod.finished and pod.deleting and pod.owner.kind == "StatefulSet"]
    if not stay:
        return ""
    ended = reasons.format_count(
        len(stay), "deleted pod has terminated but still exists", "deleted pods have terminated but still exist"
    )
    return f"; {ended}, and a StatefulSet creates no replacement until then: {_why_they_stay(stay)}"


def _why_they_stay(stay: list[pods.Pod]) -> str:
    """Explain why deleted, terminated pods still exist: finalizers, the kubelet, or foreground deletion."""
    free = [pod for pod in stay if not pod.awaits_dependents]  # the others would stay without any finalizer too
    if retained := sorted(pod.name for pod in free if pod.retained):
        return f"check the finalizers of {_some(retained)}"
    if free:
        return f"the kubelet has not yet removed {_some(sorted(pod.name for pod in free))}"
    return f"Kubernetes first deletes the dependents of {_some(sorted(pod.name for pod in stay))}"


def kept(gang: tracked_gangs.TrackedGang, lost: list[str], kept_s: float) -> str:
    """Return a message suffix on how long the devices of `lost` pods stay reserved, or "" if none is lost.

    No duration is given while the last pods terminate, because another timeout applies once all are gone.
    """
    planned = {pod.uid for pod in gang.plan.pods} if gang.plan else set()
    left = [
        member.pod
        for member in gang.workload.members
        if member.pod.uid in planned and not member.pod.is_finished_or_abandoned
    ]
    limit = f"for up to {kept_s:.0f} s" if kept_s else "until the gang ends"
    if left and all(pod.deleting for pod in left):
        limit = "while the last old pods terminate"
    return f"; the devices of {_some(lost)} are reserved for a replacement {limit}" if lost else ""


def nodes_deleted_message(nodes: list[str], kept_s: float) -> str:
    """Format the message that a gang's Node objects were deleted while ready, and may register again."""
    waits = f"its pods there keep their devices for up to {kept_s:.0f} s, in case the node registers again"
    return f"{LOST_NODE} {_some(nodes)}, which was deleted while it was ready; {waits}"


def departed(nodes: list[str]) -> str:
    """Format the message that some of a gang's nodes were permanently removed from the cluster."""
    return f"{LOST_NODE} {_some(nodes)}, which left the cluster; its pods there count as lost"


def driverless(waiting: list[pods.Pod], patience_s: float | None) -> str:
    """Format the message that bound pods cannot start because their nodes' DRA driver is down, with a remedy."""
    nodes, which = _some(sorted({pod.node for pod in waiting})), _some([pod.name for pod in waiting])
    stuck = (
        f"{reasons.format_count(len(waiting), 'pod is bound and has', 'pods are bound and have')} not started ({which})"
    )
    remedy = "or delete these pods so that their replacements go to other nodes"
    if patience_s is None:
        remedy = "and they will start"
    elif all(pod.replaceable for pod in waiting):
        remedy = f"or these pods will be replaced after {patience_s:.0f} s"
    return f"{NO_DRIVER} {nodes}, where {stuck}: start the driver there, {remedy}"


def without_sandbox(waiting: list[pods.Pod], after_s: float) -> str:
    """Format the message that bound pods have not started after `after_s` seconds, pointing to the kubelet's Events."""
    nodes, which = _some(sorted({pod.node for pod in waiting})), _some([pod.name for pod in waiting])
    count = reasons.format_count(len(waiting), "pod is bound and has", "pods are bound and have")
    such = "FailedPrepareDynamicResources where a driver is down, FailedAttachVolume, FailedMount, or Pulling for a large image"
    causes = f"the kubelet's Events say why, such as {such}"
    return f"{count} not started after {after_s:.0f} s ({which} on {nodes}): {causes}; the gang keeps its devices"


def vanished(kept_s: float) -> str:
    """Format the message that a gang has no pods left, and its devices stay reserved for `kept_s` seconds."""
    return f"no pod of the gang is left; its devices are reserved for replacements for up to {kept_s:.0f} s"


def deleted(gang: tracked_gangs.TrackedGang, some: Sequence[pods.Pod]) -> str:
    """Format "N of M pods are deleted"."""
    members = reasons.format_count(gang.workload.present, "pod")
    return f"{len(some)} of {members} {'is' if len(some) == 1 else 'are'} deleted"


def given_up(gang: tracked_gangs.TrackedGang, some: Sequence[pods.Pod]) -> str:
    """Format the message that pods are deleted after failing to bind, and whether a controller will recreate them."""
    is_single = len(some) == 1
    what = "the pod is deleted" if is_single else f"all {len(some)} pods are deleted"
    if len(some) < len(gang.workload.members):
        what = deleted(gang, some)
    if all(pod.owner.uid for pod in some):
        return f"{what}, to be recreated"
    return f"{what}; {ONE_NOT_REMADE if is_single else NOT_REMADE}"


def staying(waiting: Sequence[pods.Pod], deleted_after_s: float | None) -> str:
    """Explain what happens next to ungated, unbound pods whose gang is not restarted.

    `deleted_after_s` is the deletion timeout if their node is unschedulable.
    """
    if all(pod.loose for pod in waiting):
        return "it keeps its devices until kube-scheduler finds that another node fits it"
    stay = "an ungated pod can't move to another node"
    if deleted_after_s is not None:
        return f"{stay}: it will be deleted if its node stays unschedulable for {deleted_after_s:.0f} s"
    return (
        f"{stay}, and no controller would recreate the pods, so they keep their devices: delete them to free the "
        "devices"
    )


def is_one_pod(gang: tracked_gangs.TrackedGang) -> bool:
    """Return whether the gang is a standalone pod. Other one-member gangs may also have device-less pods."""
    return gang.workload.identity.kind == "Pod"


def shrunk(reason: effects.Eviction, pods: int) -> str:
    """Format why a gang was shrunk to `pods` pods."""
    return f"{reason.rule.why}; the gang is left with {reasons.format_count(pods, 'pod')}"


def for_whom(by: effects.Claimant | None) -> str:
    """Format the last clause of a message about an eviction, which names who gets the capacity, or "" if nobody does."""
    if by is None:
        return ""
    return f"; evicted for tenant {by.tenant}" + (f" ({by.gang})" if by.gang else "") + why_this_victim(by)


def why_this_victim(by: effects.Claimant) -> str:
    """Format the clause for a victim that is evicted in place of another gang or together with one, or else ""."""
    if by.lost_stages:
        return f", because {loses_roles('its unit of serving', by.lost_stages)}"
    return f", because {EXCHANGED.format(tenant='its tenant')}" if by.in_exchange else ""


def loses_roles(unit: str, roles: Sequence[str]) -> str:
    """Format why a replica is evicted together with those of other roles."""
    return f"{unit} is losing its last replica of {' and of '.join(roles)}, without which it cannot serve"


def why_evicted(reason: effects.Eviction, lost_gpu_s: int, spared: str = "") -> str:
    """Describe an eviction reason. If work was lost, add how much, and why this victim was chosen."""
    if not lost_gpu_s:
        return reason.rule.why
    since = f"{work(lost_gpu_s)} since its last checkpoint or start"
    # Where only backfillers or resumable gangs were candidates, others may have been cheaper.
    if reason in (effects.Eviction.MOVED, effects.Eviction.BACKFILL, effects.Eviction.YIELDED):
        return f"{reason.rule.why}; it has used {since}"
    return f"{reason.rule.why}, and {SPARED[spared]}; it has used {since}"


def asks(request: requests.PodRequest) -> str:
    """Format a pod's request as a list of GPUs, NICs, accelerators, CPU and memory."""
    named = dict.fromkeys(plugin_resources.resource_prefix_of_model(model) or model for model in request.gpu_models)
    models = f" ({' or '.join(named)})" if named else ""
    times = f"{request.gpus} x " if request.gpus > 1 else ""
    gpus = {
        requests.RequestKind.CPU: "",
        requests.RequestKind.MIG: f"{request.gpus} x {request.mig}{models}",
        requests.RequestKind.SHARE: f"{times}{request.gpu_milli / 1000:g} GPU{models}",
        requests.RequestKind.WHOLE: f"{request.gpus} GPU{'' if request.gpus == 1 else 's'}{models}",
    }[request.kind]
    nic_unit = "NIC" if request.nics == 1 else "NICs"
    nics = f"{request.nics} {nic_unit}" if request.nics else ""
    rest = (f"{count} {kind}" for kind, count in request.accelerators)
    cpu_and_memory = wording.cpu_and_memory(request.cpu_milli, request.memory_mib, ", ")
    return ", ".join(part for part in (gpus, nics, *rest, cpu_and_memory) if part)
