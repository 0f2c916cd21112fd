"""Detects owners that were deleted and recreated under the same name. The gang's name is the same, but the job is new.

The old owner's pods may still be terminating when the new owner's pods appear.
"""

from collections.abc import Iterable, Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators

type Owners = Mapping[tuple[str, str], str]
"""UIDs by kind and name."""


def owners(gang: observed_gangs.ObservedGang) -> Owners:
    """Return the UIDs of a gang's owner object and of its pods' controllers, keyed by (kind, name)."""
    described = [gang.owner] if gang.owner.uid and gang.owner.kind != "Pod" else []
    return _by_name([*_controllers(member.pod for member in gang.members), *described])


def differ(before: Owners, now: Owners) -> bool:
    """Return whether any owner was recreated: it has the same kind and name in both mappings, but a different UID."""
    return any(now.get(name, uid) != uid for name, uid in before.items())


def without_former(members: Sequence[pods.Pod], group: JsonObject | None = None) -> Sequence[pods.Pod]:
    """Filter out terminating pods that predate the PodGroup or belong to an earlier controller with the same name.

    Pods that Muster is evicting are retained, because a newly elected scheduler replica resumes the eviction from their
    conditions.
    """
    made = group["metadata"].get("creationTimestamp", "") if group else ""
    staying = _by_name(_controllers(pod for pod in members if not (pod.deleting or pod.is_finished_or_abandoned)))

    def is_former(pod: pods.Pod) -> bool:
        return pod.created < made or differ(_by_name(_controllers([pod])), staying)

    return [pod for pod in members if not pod.deleting or pod.evicted or not is_former(pod)]


def _controllers(members: Iterable[pods.Pod]) -> list[pods.Owner]:
    """Return the pods' controllers, except controllers that an operator recreates in order to restart the same job."""
    own = (pod for pod in members if not any(each.recreates_controllers for each in operators.owning(pod)))
    return [pod.owner for pod in own if pod.owner.uid]


def _by_name(several: Iterable[pods.Owner]) -> Owners:
    return {(owner.kind, owner.name): owner.uid for owner in several}
