"""CompositePodGroups of scheduling.k8s.io, which make several PodGroups or nested composite groups start together.

Pods reference only their PodGroup. `find_adopting_gang` follows its parents while they have a gang policy. All pods
under the last such parent form one gang, with one role per PodGroup.
"""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import disruptions, gang_specs, interfaces, observed_gangs, watched_kinds, well_known
from scheduler.inputs.workloads.groups import group_rules

KIND = well_known.COMPOSITE_POD_GROUP


class CompositePodGroup(interfaces.GroupOperator):
    """The operator that forms one gang from all PodGroups under the topmost CompositePodGroup with a gang policy."""

    kind, prefix = KIND, "compositepodgroup"
    watches = (
        watched_kinds.WatchedKind(
            "scheduling.k8s.io",
            "compositepodgroups",
            ("v1", "v1beta1", "v1alpha3"),
            "The PodGroups below one are a gang.",
            KIND,
            affects=watched_kinds.Affects.NAMESPACE,
        ),
    )
    is_native_group = has_nested_groups = starts_roles_whole = True

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return ""

    def find_adopting_gang(
        self, own: interfaces.GangOperator, pod: pods.Pod, objects: gang_specs.Objects
    ) -> observed_gangs.Identity | None:
        above = _above(pod.namespace, pod.group, objects) if own.is_native_group else ()
        return self.gang_identity_of_owner(pod.namespace, above[-1]) if above else None

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang of all PodGroups under a CompositePodGroup, with one role per PodGroup.

        The gang is complete when ``minGroupCount`` groups have their minimum pods. Extra groups and pods start with it
        if capacity allows. An incomplete extra group does not block the others.
        """
        item = gang_specs.required(objects, well_known.COMPOSITE_POD_GROUP, identity.namespace, identity.owner)
        where, spec = f"{KIND} {identity.namespace}/{identity.owner}", item.get("spec") or {}
        by_group: dict[str, list[pods.Pod]] = {}
        for member in members:
            by_group.setdefault(member.group, []).append(member)
        child = {name: _below(identity, name, objects) for name in by_group}
        _check_counts(identity.namespace, by_group, objects)
        ready = {name for name, several in by_group.items() if _is_ready(identity.namespace, name, several, objects)}
        unready = {child[name] for name in by_group if name not in ready}
        spare = len(set(child.values()) - unready) - _least_groups(identity.namespace, identity.owner, objects)
        held_up = spare < 0 and any(map(_waits, members))
        parts = []
        for name, several in sorted(by_group.items()):
            optional = (
                spare >= 0
                and child[name] == name
                and not any(pod.ungated for pod in several if not pod.is_finished_or_abandoned)
            )
            part = replace(_part(identity, name, several, objects, held_up), optional=optional)
            parts.append(part if name in ready or not optional else replace(part, slots=(), least=0))
        owner = gang_specs.owner_of(item, "scheduling.k8s.io/v1beta1", KIND)
        whole = gang_specs.GangSpec(
            identity, owner, where, tuple(parts), item, required=gang_specs.topology(spec, where)
        )
        return (replace(whole, priority=spec.get("priority"), spare_parts=max(0, spare)),)

    def group_object_exists(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return super().group_object_exists(identity, objects) and group_rules.has_parent(
            self.object_with_gang_settings(identity, objects), identity.namespace, objects
        )

    def unranked_pod_message_and_is_error(
        self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str
    ) -> tuple[str, bool]:
        group = f"PodGroup {pod.namespace}/{pod.group}"
        if problem:
            return f"the other groups continue without {group}: {problem}", True
        return f"{group} has fewer pods than its minCount; the other groups continue without it", False


def _above(namespace: str, group: str, objects: gang_specs.Objects) -> list[str]:
    """Return the names of a PodGroup's ancestors, nearest first, stopping before the first one without a gang policy."""
    above: list[str] = []
    item = objects.get(well_known.POD_GROUP, namespace, group)
    while item is not None and len(above) < group_rules.DEEPEST:
        parent = str((item.get("spec") or {}).get("parentCompositePodGroupName") or "")
        item = objects.get(well_known.COMPOSITE_POD_GROUP, namespace, parent) if parent else None
        if item is None or not gang_specs.gang_rule(item):
            break
        above.append(parent)
    return above


def _below(identity: observed_gangs.Identity, group: str, objects: gang_specs.Objects) -> str:
    """Return the direct child of the gang's root group that is, or contains, the given PodGroup.

    Raises
    ------
    BadInput
        An intermediate group has a topology constraint, which gang roles cannot express.
    """
    between = _above(identity.namespace, group, objects)[:-1]
    for name in between:
        item = objects.get(well_known.COMPOSITE_POD_GROUP, identity.namespace, name) or {}
        where = f"{KIND} {identity.namespace}/{name}"
        if gang_specs.topology(item.get("spec") or {}, where):
            raise bad_input.BadInput(
                "is set between a group and its PodGroups, where Muster does not support a topology",
                file=where,
                field="spec.schedulingConstraints.topology",
                remedy="set it on the PodGroups, or on the topmost group",
            )
    return between[-1] if between else group


def _check_counts(namespace: str, groups: Iterable[str], objects: gang_specs.Objects) -> None:
    """Raise `NotYet` unless the given PodGroups give each of their ancestors at least ``minGroupCount`` children."""
    children: dict[str, set[tuple[bool, str]]] = {}
    for group in groups:
        chain = [group, *_above(namespace, group, objects)]
        for depth, (name, parent) in enumerate(itertools.pairwise(chain)):
            children.setdefault(parent, set()).add((depth > 0, name))
    for parent, below in sorted(children.items()):
        least = _least_groups(namespace, parent, objects)
        if len(below) < least:
            raise gang_specs.NotYet(f"{least - len(below)} of {least} groups of {KIND} {namespace}/{parent}")


def _least_groups(namespace: str, name: str, objects: gang_specs.Objects) -> int:
    """Return a CompositePodGroup's ``minGroupCount``, which defaults to 1."""
    rule, where = gang_specs.gang_rule(objects.get(KIND, namespace, name) or {}), f"{KIND} {namespace}/{name}"
    return gang_specs.amount(rule.get("minGroupCount"), 1, where, "spec.schedulingPolicy.gang.minGroupCount")


def _least(namespace: str, name: str, objects: gang_specs.Objects) -> int:
    """Return a PodGroup's ``minCount``, at least 1."""
    rule = gang_specs.gang_rule(gang_specs.required(objects, well_known.POD_GROUP, namespace, name))
    where = f"PodGroup {namespace}/{name}"
    return gang_specs.amount(rule.get("minCount"), 1, where, "spec.schedulingPolicy.gang.minCount") or 1


def _is_ready(namespace: str, name: str, members: Sequence[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether a PodGroup has ``minCount`` pods. Like kube-scheduler, do not count finished pods."""
    return sum(not member.is_finished_or_abandoned for member in members) >= _least(namespace, name, objects)


def _waits(pod: pods.Pod) -> bool:
    return not (pod.node or pod.is_finished_or_abandoned)


def _part(
    identity: observed_gangs.Identity,
    name: str,
    members: Sequence[pods.Pod],
    objects: gang_specs.Objects,
    lacks_groups: bool,
) -> gang_specs.RoleSpec:
    """Build the role for one PodGroup, sized to its existing pods but at least its minimum.

    Succeeded pods count toward the minimum, unless kube-scheduler, which ignores them, still has to bind pods: a pod of
    this group is waiting, or the gang has too few complete groups (`lacks_groups`).
    """
    namespace = identity.namespace
    spec = gang_specs.required(objects, well_known.POD_GROUP, namespace, name).get("spec") or {}
    where, least = f"PodGroup {namespace}/{name}", _least(namespace, name, objects)
    done = 0 if lacks_groups or any(map(_waits, members)) else sum(map(gang_specs.has_succeeded, members))
    count = max(least - done, disruptions.places(members, least))
    above = (objects.get(KIND, namespace, each) or {} for each in _above(namespace, name, objects))
    if any(map(disruptions.only_whole, (spec, *(each.get("spec") or {} for each in above)))):
        least = max(least, disruptions.running(members))
    indexed_pods = tuple(gang_specs.IndexedPod(None, member) for member in members)
    required = gang_specs.topology(spec, where)
    return gang_specs.RoleSpec(
        name,
        where,
        range(count),
        indexed_pods,
        numbered=False,
        full=count + done,
        span=count + done,
        required=required,
        least=min(least, count),
    )
