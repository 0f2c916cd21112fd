"""Decides which pods of a Job are its surplus (`surplus_pods`), and whether the gang can be derived without them.

Gated pods behind more equal ones than the empty cluster could run are only counted. That surplus is part of
`Gang.size` and `ObservedGang.present`, but not of any `members`. Code that must reach every pod adds
`GangIndex.surplus`. A pod that changes becomes a member again. `tests/scenarios/starting/test_backlogs.py` plays the
same history with and without a surplus.
"""

import bisect
from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.model import annotations, gangs
from scheduler.inputs.cluster import caches
from scheduler.inputs.cluster.indexes import surplus_pods
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators, roles
from scheduler.inputs.workloads.groups import group_labels

MANY = 256
"""A Job with fewer pods is always read whole."""


def update_surplus(
    cache: caches.ClusterCache, identity: observed_gangs.Identity, request_of: roles.RequestOf, hopeless: roles.Hopeless
) -> list[pods.Pod]:
    """Move pods into or out of a gang's surplus. Return the equal pods ahead of it in rank order, or [] if it has none."""
    index, key, made = cache.gangs, identity.key, cache.store["claims"]
    members, surplus = index.members(key) if operators.of(identity).has_uniform_pods else [], index.surplus(key)
    if len(members) + len(surplus) < MANY or (key in index.derived and not _is_simple(index.derived[key].stages[0])):
        return []
    waiting = [(pod, alike) for pod in members if (alike := surplus_pods.likeness(pod, made))]
    example = next(iter(surplus), waiting[len(waiting) // 2][0] if waiting else None)
    if example is None or not surplus_pods.is_plain(example):
        return []
    common = surplus_pods.likeness(example, made)
    try:
        request = request_of(example)
        # The bounds are constant, so that the engine has cached its answers.
        counts = range(annotations.MAX_PODS)
        ahead = bisect.bisect(counts, False, 1, key=lambda n: hopeless(gangs.Gang("", (gangs.Role("", n, request),))))
        equal = [pod for pod, alike in waiting if alike == common]
        return index.add_surplus(key, equal, ahead) if roles.has_devices(request) else []
    except ValueError:
        return []


def stand_for_surplus(ahead: Sequence[pods.Pod], seen: Sequence[observed_gangs.ObservedGang]) -> bool:
    """Return whether a gang would be the same with its surplus: that continues its last role, behind the pods `ahead`."""
    if len(seen) != 1 or not _is_simple(seen[0]):
        return False
    gang, role_of = seen[0].gang, {member.pod.uid: member.role for member in seen[0].members}
    if gang is None:
        return True
    are_ranked = seen[0].missing >= 0 and all(pod.uid in role_of for pod in ahead)
    return are_ranked and role_of[ahead[-1].uid] == gang.roles[-1].name


def _is_simple(seen: observed_gangs.ObservedGang) -> bool:
    """Return whether no hint for an autoscaler and no protection depends on the single pods of a gang."""
    if (gang := seen.gang) is None:
        return True
    if any(role.segment or role.spread or role.places or role.constraint.required for role in gang.roles):
        return False
    is_mixed = not gang.preemptible and len({group_labels.is_protected(each.pod) for each in seen.members}) > 1
    return not (is_mixed or gang.constraint.required or gang.has_inter_pod_rules)


def with_surplus(part: observed_gangs.ObservedGang, count: int) -> observed_gangs.ObservedGang:
    """Add a gang's surplus to a part of it that has all the pods ahead."""
    if part.gang is None or not count:
        return part
    *others, last = part.gang.roles
    return replace(
        part, gang=replace(part.gang, roles=(*others, replace(last, count=last.count + count))), surplus=count
    )
