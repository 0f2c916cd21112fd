"""Native PodGroups (scheduling.k8s.io) as gangs. `group_rules` has the rules that kube-scheduler enforces on their pods."""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    disruptions,
    gang_specs,
    interfaces,
    observed_gangs,
    recreated_owners,
    watched_kinds,
    well_known,
)
from scheduler.inputs.workloads.groups import group_rules, pod_group_specs

KIND = well_known.POD_GROUP
MIN_COUNT = "spec.schedulingPolicy.gang.minCount"


class PodGroup(interfaces.GroupOperator):
    """The operator that forms a gang from the pods that reference one PodGroup in ``spec.schedulingGroup``."""

    kind, prefix = KIND, "podgroup"
    watches = (
        watched_kinds.WatchedKind(
            "scheduling.k8s.io",
            "podgroups",
            ("v1", "v1beta1", "v1alpha3", "v1alpha2"),
            "The pods that name one are a gang.",
            KIND,
            affects=watched_kinds.Affects.MEMBERS,
        ),
    )
    is_native_group, minimum_field = True, MIN_COUNT

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return pod.group

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang of a native PodGroup. With the ``basic`` policy, the minimum is one pod."""
        item = gang_specs.required(objects, well_known.POD_GROUP, identity.namespace, identity.owner)
        where, spec = f"PodGroup {identity.namespace}/{identity.owner}", item.get("spec") or {}
        check_alone(identity, item, objects)
        least = gang_specs.amount(gang_specs.gang_rule(item).get("minCount"), 0, where, MIN_COUNT) or 1
        least = pod_group_specs.remaining(least, identity.namespace, identity.owner, members, objects)
        members = recreated_owners.without_former(members, item)
        # kube-scheduler ignores finished pods, and binds no pod while the group is below its minimum.
        waits = any(not (member.node or member.is_finished_or_abandoned) for member in members)
        # This kind has no `metadata.generation`. `keeps` already makes new pods wait for a raised minimum.
        whole = pod_group_specs.of_any_pods(identity, members, where, least, keeps=waits, edited=False)
        if disruptions.only_whole(spec):
            whole = replace(whole, min_member=max(whole.min_member, disruptions.running(members)))
        return (
            replace(
                whole,
                owner=gang_specs.owner_of(item, "scheduling.k8s.io/v1beta1", "PodGroup"),
                item=item,
                required=gang_specs.topology(spec, where),
                priority=group_rules.priority(item),
            ),
        )

    def count_pods_short_of_minimum(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> int:
        if (item := self.find_owner_object(identity, objects)) is None:
            return 0
        least = int(gang_specs.gang_rule(item).get("minCount") or 1)
        least = pod_group_specs.remaining(least, identity.namespace, identity.owner, members, objects)
        return pod_group_specs.below(least, recreated_owners.without_former(members, item))

    def group_object_exists(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return super().group_object_exists(identity, objects) and group_rules.has_parent(
            self.object_with_gang_settings(identity, objects), identity.namespace, objects
        )


def check_alone(identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects) -> None:
    """Check that a PodGroup whose parent has no gang policy can be scheduled independently.

    Raises
    ------
    NotYet
        The parent group does not exist.
    BadInput
        The parent has a topology constraint or a parent of its own.
    """
    parent = (item.get("spec") or {}).get("parentCompositePodGroupName")
    if not parent:
        return
    above = gang_specs.required(objects, well_known.COMPOSITE_POD_GROUP, identity.namespace, parent)
    spec, where = above.get("spec") or {}, f"{well_known.COMPOSITE_POD_GROUP} {identity.namespace}/{parent}"
    fields = {
        "schedulingConstraints.topology": gang_specs.topology(spec, where),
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
