"""Owners that were deleted and applied again under their names: the gang has the same name, and is other work.

The pods of the first one take their time to end, and those of the second may be there by then.
"""

from collections.abc import Iterable, Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, operators

Owners = Mapping[tuple[str, str], str]
"""UIDs by kind and name."""


def owners(gang: observed_gangs.ObservedGang) -> Owners:
    """Return the object that describes a gang, and the controllers of its pods."""
    described = [gang.owner] if gang.owner.uid and gang.owner.kind != "Pod" else []
    return _by_name([*_controllers(member.pod for member in gang.members), *described])


def differ(before: Owners, now: Owners) -> bool:
    """Return whether another object has the name of an owner."""
    return any(now.get(name, uid) != uid for name, uid in before.items())


def without_former(members: Sequence[pods.Pod], group: JsonObject | None = None) -> Sequence[pods.Pod]:
    """Return the pods of a group without those that end, and are older than it or of a namesake of the others' controller.

    Those that Muster evicts stay: their marks tell a leader to go on with that.
    """
    made = group["metadata"].get("creationTimestamp", "") if group else ""
    staying = _by_name(_controllers(pod for pod in members if not (pod.deleting or pod.gone)))

    def is_former(pod: pods.Pod) -> bool:
        return pod.created < made or differ(_by_name(_controllers([pod])), staying)

    return [pod for pod in members if not pod.deleting or pod.evicted or not is_former(pod)]


def _controllers(members: Iterable[pods.Pod]) -> list[pods.Owner]:
    """Return the controllers of pods, but for those that an operator recreates to restart the same work."""
    own = (pod for pod in members if not any(each.recreates_controllers for each in operators.owning(pod)))
    return [pod.owner for pod in own if pod.owner.uid]


def _by_name(several: Iterable[pods.Owner]) -> Owners:
    return {(owner.kind, owner.name): owner.uid for owner in several}
