"""Replaces bound pods that can't start because their driver or their claim has gone: the kubelet would try for ever."""

import dataclasses

from scheduler.cluster import fleet
from scheduler.gang import effects
from scheduler.lifecycle import tracked_gangs
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs


def replace(core: decisions.Decisions, gang: tracked_gangs.TrackedGang, patience_s: float, now: float) -> None:
    """Have such pods deleted after some time. A driver may return, so a pod without a controller waits for that."""
    starting = (member for member in gang.workload.members if member.pod.unprepared and member.pod.replaceable)
    stuck = [member.pod for member in starting if _lacks_driver(core, gang.workload, member)]
    lost = without_devices(core, gang)
    due = gang.lacks_driver(bool(stuck or lost), now) + patience_s
    if now < due:
        core.registry.look_at(gang, due)
        return
    gang.lacks_driver(False, now)
    if stuck:
        core.request_eviction(gang, effects.Eviction.DEVICE_FAILED, now, "the driver has gone", only=stuck)
    else:
        core.request_eviction(gang, effects.Eviction.CLAIM_REPLACED, now, lost_text(lost), only=lost)


def without_devices(core: decisions.Decisions, gang: tracked_gangs.TrackedGang) -> list[pods.Pod]:
    """Return the pods that were bound while a claim of theirs was replaced. Nobody allocates a claim for a bound pod."""

    def has_empty_claim(pod: pods.Pod) -> bool:
        own = (core.known.claim(pod.namespace, entry.claim) for entry in pod.claims)
        return any(claim and claim.rows is None and claim.uid not in core.known.holders for claim in own)

    members = (member.pod for member in gang.workload.members)
    return [pod for pod in members if pod.unprepared and pod.released and has_empty_claim(pod)]


def lost_text(lost: list[pods.Pod]) -> str:
    """Say why the first of such pods does not start."""
    return f"pod {lost[0].name} is bound and has a claim without devices, so it can't start and has to be made anew"


def _lacks_driver(
    core: decisions.Decisions, workload: observed_gangs.ObservedGang, member: observed_gangs.Member
) -> bool:
    """Return whether the node of a pod has withdrawn its devices, under this leader or before."""
    withdrawn = core.compiled.closed.get(member.pod.node) == fleet.WITHDRAWN
    return withdrawn or bool(core.view.hidden(dataclasses.replace(workload, members=(member,)), core.compiled))
