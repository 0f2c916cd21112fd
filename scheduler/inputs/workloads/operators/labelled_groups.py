"""Forms gangs from pods with another scheduler's group labels, if the pods or a PodGroup declare a minimum.

A group label without a minimum never blocks a pod. Operators and Spark set such labels for any scheduler, even on
workloads that need no gang.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import annotations, names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    gang_specs,
    identities,
    interfaces,
    observed_gangs,
    operators,
    recreated_owners,
    replacements,
)
from scheduler.inputs.workloads.groups import (
    batch_pod_groups,
    group_labels,
    group_rules,
    pod_group_specs,
    task_minimums,
)

KIND = "Group"

JOINT = "+"
"""The separator between the names of linked groups in a gang's owner name. Object names and labels cannot contain it."""


class BatchGroup(interfaces.GroupOperator):
    """The operator that forms gangs from the pod groups of every `BatchScheduler`, such as Volcano and KAI."""

    kind, prefix = KIND, "group"
    of_batch_scheduler = is_provisional = gates_members = True

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return group_labels.counted(pod.labels, pod.annotations)

    def find_adopting_gang(
        self, own: interfaces.GangOperator, pod: pods.Pod, objects: gang_specs.Objects
    ) -> observed_gangs.Identity | None:
        """Return the gang for a pod that is in linked groups or whose group is defined only by a PodGroup object, else None."""
        if not (own.is_provisional and group_rules.key_of(pod)) or identities.is_cleanup(pod):
            return None
        group = batch_pod_groups.of(pod, objects)
        name = JOINT.join(batch_pod_groups.linked(pod, objects)) or (group.name if group else "")
        return self.gang_identity_of_owner(pod.namespace, name) if name else None

    def linked_pod_group_names(self, identity: observed_gangs.Identity) -> Sequence[str]:
        return identity.owner.split(JOINT) if JOINT in identity.owner else ()

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe a gang of the group's existing pods, with the minimums and topology from its labels or PodGroups."""
        groups = batch_pod_groups.all_named_by(members, objects)
        only = groups[0] if len(groups) == 1 and JOINT not in identity.owner else None
        where = only.where if only else f"group {identity.namespace}/{identity.owner}"
        members = recreated_owners.without_former(members, only.item if only else None)
        living = [pod for pod in members if not pod.is_finished_or_abandoned]
        needs = _needs(identity, members, objects)
        if living and not any(pod.ungated for pod in living):
            for group in groups:
                batch_pod_groups.check(group)
            if not needs.least:
                raise (gang_specs.MissingGroup if needs.is_missing else gang_specs.NotYet)(needs.awaited)
        edited = any(group.item["metadata"].get("generation") != 1 for group in groups if group.item)
        declared = {
            (group_labels.name_of(pod), least) for pod in living if (least := group_labels.least(pod)) is not None
        }
        edited |= len(declared) > len(dict(declared))
        members, least, tasks = pod_group_specs.settled(members, needs.least, needs.tasks)
        if only and only.was_satisfied(members):
            whole = pod_group_specs.rest(identity, members, where, least, done=least)
        else:
            whole = pod_group_specs.grown(identity, members, where, least or 1, edited=edited)
        whole = task_minimums.applied(whole, tasks, needs.beside)
        gathered = next(
            filter(None, (each.required_topology_level(living, objects) for each in operators.registry().schedulers)),
            "",
        )
        if only and only.item:
            living = [pod for pod in members if not pod.is_finished_or_abandoned]
            whole = _with_neighbours(whole, only.neighbours(living))
            return (replace(whole, owner=only.reference, item=only.item, required=only.required(living) or gathered),)
        return (
            replace(whole, owner=pod_group_specs.eldest(members), item=described(members, objects), required=gathered),
        )

    def object_with_gang_settings(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> JsonObject:
        return described(objects.members(identity), objects)

    def count_pods_short_of_minimum(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> int:
        try:
            needs = _needs(identity, members, objects)
        except ValueError:
            return 0
        members = recreated_owners.without_former(members)
        groups = batch_pod_groups.all_named_by(members, objects) if JOINT not in identity.owner else []
        if any(group.was_satisfied(members) for group in groups):
            return 0
        in_all = needs.least and pod_group_specs.below(needs.least, members)
        return max(in_all, task_minimums.lacking(needs.tasks, members, needs.beside))

    def describe_conflicting_minimums(self, workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> str:
        """Return a message if the pods declare different minimums. A started gang is exempt, as a rollout may change them."""
        members = [member.pod for member in workload.members]
        groups = [] if any(pod.ungated for pod in members) else sorted(set(map(group_labels.name_of, members)))
        texts = (
            group_labels.disagreement(name, objects.pods_naming(workload.identity.namespace, name)) for name in groups
        )
        return next(filter(None, texts), "")

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: interfaces.PodControllers, objects: gang_specs.Objects
    ) -> interfaces.Replacement:
        return replacements.by_controllers(identity.namespace, controllers, objects)

    def shows_signs_of_restart(
        self, identity: observed_gangs.Identity, controllers: Collection[tuple[str, str]], objects: gang_specs.Objects
    ) -> bool:
        """Return whether the group's PodGroup still exists and is not being deleted, so that the job may restart."""
        kinds = {group.watch.kind for group in operators.registry().groups_by_key.values()}
        items = (objects.get(kind, identity.namespace, identity.owner) for kind in sorted(kinds))
        return any(item is not None and "deletionTimestamp" not in item["metadata"] for item in items)

    def unranked_pod_message_and_is_error(
        self, identity: observed_gangs.Identity, pod: pods.Pod, problem: str
    ) -> tuple[str, bool]:
        subgroups = (pod.labels.get(each.subgroup_label) for each in operators.registry().schedulers)
        if subgroup := next(filter(None, subgroups), ""):
            return (
                f"subgroup {subgroup} or one above it lacks pods for its minimum; the other subgroups continue "
                "without it"
            ), False
        return super().unranked_pod_message_and_is_error(identity, pod, problem)


def _needs(
    identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> task_minimums.Needs:
    beside = group_rules.beside(identity.namespace, group_rules.marked(identity.owner), members, objects)
    for scheduler in operators.registry().schedulers:
        if needs := scheduler.group_start_requirements(identity, members, beside, objects):
            return needs
    if not (groups := batch_pod_groups.all_named_by(members, objects)):
        return task_minimums.Needs(group_labels.needed(members, beside) or 0, beside=beside)
    if groups[0].item is None:
        return task_minimums.Needs(0, groups[0].where, is_missing=True)
    least, tasks = groups[0].needs(members, beside)
    return task_minimums.Needs(max(1, least - sum(bool(pod.place) for pod in beside)), tasks=tasks, beside=beside)


def _with_neighbours(whole: gang_specs.GangSpec, near: Mapping[str, gang_specs.Neighbours]) -> gang_specs.GangSpec:
    """Attach to each pod in a gang's description the subgroup with which it must share a domain. `near` is keyed by pod UID."""
    if not near:
        return whole
    [part] = whole.parts
    indexed_pods = tuple(replace(indexed, neighbours=near.get(indexed.pod.uid)) for indexed in part.indexed_pods)
    return replace(whole, parts=(replace(part, indexed_pods=indexed_pods),))


def described(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> JsonObject:
    """Merge the labels and annotations of the pods' PodGroups into one object.

    Raises
    ------
    BadInput
        Linked PodGroups have conflicting values for a key that Muster reads.
    """
    merged: dict[str, dict[str, str]] = {"labels": {}, "annotations": {}}
    for group in batch_pod_groups.all_named_by(members, objects):
        for kind, entries in merged.items():
            for key, value in ((group.item or {}).get("metadata", {}).get(kind) or {}).items():
                if entries.setdefault(key, value) != value and key in (*annotations.READ_ANNOTATIONS, names.TENANT):
                    raise bad_input.BadInput(
                        f"is {value}, but a linked PodGroup has {entries[key]}, and they are one gang",
                        file=group.where,
                        field=f"metadata.{kind}[{key}]",
                        remedy=f"use the same value, or set it on the pods and give each group a {names.ROLE}",
                    )
    return {"metadata": merged} if any(merged.values()) else {}
