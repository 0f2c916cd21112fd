"""CompositePodGroups of scheduling.k8s.io: groups of PodGroups, or of other groups, that start together.

Pods name their PodGroup only. `joined` climbs from there while each group above has a gang rule; the pods below the last one
are one gang, with a role for each PodGroup.
"""

from collections.abc import Sequence

from scheduler import bad_input
from scheduler.apiserver.json_objects import JsonObject
from scheduler.kube.gangs import identities, marks, observed_gangs, outlines
from scheduler.kube.gangs.owners import disruptions
from scheduler.kube.objects import pods

KIND = marks.COMPOSITE_POD_GROUP
DEEPEST = 8
"""Levels that are climbed; the API has four."""


def joined(identity: observed_gangs.Identity, objects: outlines.Objects) -> observed_gangs.Identity:
    """Return the identity of the gang that a PodGroup belongs to, as far as its groups are known; that of others as it is."""
    if identity.kind != marks.POD_GROUP:
        return identity
    above = _above(identity.namespace, identity.owner, objects)
    return identities.composite(identity.namespace, above[-1]) if above else identity


def read(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
) -> tuple[outlines.GangOutline, ...]:
    """Outline the gang of all PodGroups below a group.

    It is whole when there are so many of them as the group asks for, each with its least number of pods. Groups above that
    number start with the others too, pods above it where there is room.
    """
    item = outlines.required(objects, marks.COMPOSITE_POD_GROUP, identity.namespace, identity.owner)
    where, spec = f"{KIND} {identity.namespace}/{identity.owner}", item.get("spec") or {}
    seated: dict[str, list[pods.Pod]] = {}
    for member in members:
        seated.setdefault(member.group, []).append(member)
    below = {_below(identity, name, objects) for name in seated}
    least = outlines.amount(
        outlines.gang_rule(item).get("minGroupCount"), 1, where, "spec.schedulingPolicy.gang.minGroupCount"
    )
    if len(below) < least:
        raise outlines.NotYet(f"{least - len(below)} of {least} groups of {where}")
    held_up = (
        any(map(_waits, members))
        and sum(_is_ready(identity.namespace, *each, objects) for each in seated.items()) < least
    )
    parts = tuple(_part(identity, name, several, objects, held_up) for name, several in sorted(seated.items()))
    owner = outlines.owner_of(item, "scheduling.k8s.io/v1beta1", KIND)
    required = outlines.topology(spec, where)
    priority = spec.get("priority")
    return (outlines.GangOutline(identity, owner, where, parts, item, required=required, priority=priority),)


def check_alone(identity: observed_gangs.Identity, item: JsonObject, objects: outlines.Objects) -> None:
    """Check that a PodGroup may start by itself: the group above it has no gang rule, and asks for nothing else.

    Raises
    ------
    NotYet
        The group above is not there.
    BadInput
        It wants groups that start one by one in one domain, or is itself part of a group.
    """
    parent = (item.get("spec") or {}).get("parentCompositePodGroupName")
    if not parent:
        return
    above = outlines.required(objects, marks.COMPOSITE_POD_GROUP, identity.namespace, parent)
    spec, where = above.get("spec") or {}, f"{KIND} {identity.namespace}/{parent}"
    fields = {
        "schedulingConstraints.topology": outlines.topology(spec, where),
        "parentCompositePodGroupName": spec.get("parentCompositePodGroupName"),
    }
    for name, value in fields.items():
        if value:
            raise bad_input.BadInput(
                "can't be planned by Muster for groups that start one by one",
                file=where,
                field=f"spec.{name}",
                remedy="give the group the policy gang, so that its PodGroups start together",
            )


def _above(namespace: str, group: str, objects: outlines.Objects) -> list[str]:
    """Return the groups above a PodGroup that have a gang rule, the nearest first, up to the first without one."""
    above: list[str] = []
    item = objects(marks.POD_GROUP, namespace, group)
    while item is not None and len(above) < DEEPEST:
        parent = str((item.get("spec") or {}).get("parentCompositePodGroupName") or "")
        item = objects(marks.COMPOSITE_POD_GROUP, namespace, parent) if parent else None
        if item is None or not outlines.gang_rule(item):
            break
        above.append(parent)
    return above


def _below(identity: observed_gangs.Identity, group: str, objects: outlines.Objects) -> str:
    """Return the child of a gang's group that a PodGroup is, or is in.

    Raises
    ------
    BadInput
        A group between the two wants its pods in one domain, which no role of a gang can say.
    """
    between = _above(identity.namespace, group, objects)[:-1]
    for name in between:
        item = objects(marks.COMPOSITE_POD_GROUP, identity.namespace, name) or {}
        where = f"{KIND} {identity.namespace}/{name}"
        if outlines.topology(item.get("spec") or {}, where):
            raise bad_input.BadInput(
                "stands between a group and its PodGroups, where Muster plans no topology",
                file=where,
                field="spec.schedulingConstraints.topology",
                remedy="write it on the PodGroups, or on the topmost group",
            )
    return between[-1] if between else group


def _least(namespace: str, name: str, objects: outlines.Objects) -> int:
    """Return the minimum of a PodGroup."""
    rule = outlines.gang_rule(outlines.required(objects, marks.POD_GROUP, namespace, name))
    where = f"PodGroup {namespace}/{name}"
    return outlines.amount(rule.get("minCount"), 1, where, "spec.schedulingPolicy.gang.minCount") or 1


def _is_ready(namespace: str, name: str, members: Sequence[pods.Pod], objects: outlines.Objects) -> bool:
    """Return whether a PodGroup has its minimum as kube-scheduler counts it: without pods that have ended."""
    return sum(not member.gone for member in members) >= _least(namespace, name, objects)


def _waits(pod: pods.Pod) -> bool:
    return not (pod.node or pod.gone)


def _part(
    identity: observed_gangs.Identity, name: str, members: Sequence[pods.Pod], objects: outlines.Objects, held_up: bool
) -> outlines.RoleOutline:
    """Return the role of a PodGroup: the pods that exist, at least as many as it asks for.

    Those that succeeded have done their part, unless kube-scheduler misses them: a pod of this group waits, or the gang is
    `held_up` by too few whole groups.
    """
    namespace = identity.namespace
    spec = outlines.required(objects, marks.POD_GROUP, namespace, name).get("spec") or {}
    where, least = f"PodGroup {namespace}/{name}", _least(namespace, name, objects)
    done = 0 if held_up or any(map(_waits, members)) else sum(map(outlines.has_succeeded, members))
    count = max(least - done, disruptions.places(members, least))
    above = (objects(KIND, namespace, each) or {} for each in _above(namespace, name, objects))
    if any(map(disruptions.only_whole, (spec, *(each.get("spec") or {} for each in above)))):
        least = max(least, disruptions.running(members))
    seated = tuple(outlines.IndexedPod(None, member) for member in members)
    required = outlines.topology(spec, where)
    return outlines.RoleOutline(
        name,
        where,
        range(count),
        seated,
        numbered=False,
        full=count + done,
        span=count + done,
        required=required,
        least=min(least, count),
    )
