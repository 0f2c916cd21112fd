"""The coscheduling plugin of scheduler-plugins: PodGroups of scheduling.x-k8s.io, and the labels of its early releases."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, observed_gangs, recreated_owners, watched_kinds
from scheduler.inputs.workloads.groups import batch_pod_groups, group_objects, group_rules, pod_group_specs

KIND = "SigsPodGroup"
GROUP = "scheduling.x-k8s.io/pod-group"
"""The pod label that names a coscheduling PodGroup."""


class PodGroup(group_objects.PodGroup):
    """A PodGroup of the coscheduling plugin (scheduling.x-k8s.io)."""

    watch = watched_kinds.WatchedKind(
        "scheduling.x-k8s.io",
        "podgroups",
        ("v1alpha1",),
        "The pods that name one are a gang.",
        KIND,
        "podgroups.x-k8s.io",
        watched_kinds.Affects.LABELLED,
    )

    def unread(self, planned: bool, members: Sequence[pods.Pod] = ()) -> Iterator[str]:
        """Report no ignored fields, because the other fields of this kind do not affect where or when pods start."""
        return iter(())


class Coscheduling(interfaces.GroupOperator, interfaces.BatchScheduler):
    """The operator that forms a gang from the pods of a coscheduling PodGroup."""

    kind, prefix = KIND, "sigs-podgroup"
    watches, pod_group, group_label = (PodGroup.watch,), PodGroup, GROUP
    name_keys = ("pod-group.scheduling.sigs.k8s.io/name", "pod-group.scheduling.x-k8s.io/name")
    minimum_keys = ("pod-group.scheduling.sigs.k8s.io/min-available", "pod-group.scheduling.x-k8s.io/min-available")
    grouping_keys = (GROUP, *name_keys)
    is_provisional = gates_members = True
    minimum_field = "spec.minMember"

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return pod.labels.get(GROUP, "")

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        item = gang_specs.required(objects, KIND, identity.namespace, identity.owner)
        group = PodGroup(identity.namespace, identity.owner, item)
        if not any(member.ungated for member in members if not member.is_finished_or_abandoned):
            batch_pod_groups.check(group)
        least = pod_group_specs.remaining(
            group.least(), identity.namespace, group_rules.sigs(identity.owner), members, objects
        )
        edited, members = item["metadata"].get("generation") != 1, recreated_owners.without_former(members, item)
        whole = pod_group_specs.of_any_pods(identity, members, group.where, least, edited=edited)
        return (replace(whole, owner=group.reference, item=item),)

    def count_pods_short_of_minimum(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> int:
        if (item := self.find_owner_object(identity, objects)) is None:
            return 0
        least = int((item.get("spec") or {}).get("minMember") or 1)
        least = pod_group_specs.remaining(least, identity.namespace, group_rules.sigs(identity.owner), members, objects)
        return pod_group_specs.below(least, recreated_owners.without_former(members, item))
