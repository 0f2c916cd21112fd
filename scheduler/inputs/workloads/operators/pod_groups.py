"""Native PodGroups (scheduling.k8s.io) as gangs. `group_rules` has the rules that kube-scheduler enforces on their pods."""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    disruptions,
    interfaces,
    observed_gangs,
    outlines,
    recreated_owners,
    watched_kinds,
    well_known,
)
from scheduler.inputs.workloads.groups import group_outlines, group_rules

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
    native, minimum_field = True, MIN_COUNT

    def owner_name(self, pod: pods.Pod) -> str:
        return pod.group

    def outline(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
    ) -> tuple[outlines.GangOutline, ...]:
        """Describe the gang of a native PodGroup. With the ``basic`` policy, the minimum is one pod."""
        item = outlines.required(objects, well_known.POD_GROUP, identity.namespace, identity.owner)
        where, spec = f"PodGroup {identity.namespace}/{identity.owner}", item.get("spec") or {}
        check_alone(identity, item, objects)
        least = outlines.amount(outlines.gang_rule(item).get("minCount"), 0, where, MIN_COUNT) or 1
        least = group_outlines.remaining(least, identity.namespace, identity.owner, members, objects)
        members = recreated_owners.without_former(members, item)
        # kube-scheduler ignores finished pods, and binds no pod while the group is below its minimum.
        waits = any(not (member.node or member.gone) for member in members)
        # This kind has no `metadata.generation`. `keeps` already makes new pods wait for a raised minimum.
        whole = group_outlines.of_any_pods(identity, members, where, least, keeps=waits, edited=False)
        if disruptions.only_whole(spec):
            whole = replace(whole, min_member=max(whole.min_member, disruptions.running(members)))
        return (
            replace(
                whole,
                owner=outlines.owner_of(item, "scheduling.k8s.io/v1beta1", "PodGroup"),
                item=item,
                required=outlines.topology(spec, where),
                priority=group_rules.priority(item),
            ),
        )

    def lacking(self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects) -> int:
        if (item := self.owner(identity, objects)) is None:
            return 0
        least = int(outlines.gang_rule(item).get("minCount") or 1)
        least = group_outlines.remaining(least, identity.namespace, identity.owner, members, objects)
        return group_outlines.below(least, recreated_owners.without_former(members, item))

    def exists(self, identity: observed_gangs.Identity, objects: outlines.Objects) -> bool:
        return super().exists(identity, objects) and group_rules.has_parent(
            self.described(identity, objects), identity.namespace, objects
        )


def check_alone(identity: observed_gangs.Identity, item: JsonObject, objects: outlines.Objects) -> None:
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
    above = outlines.required(objects, well_known.COMPOSITE_POD_GROUP, identity.namespace, parent)
    spec, where = above.get("spec") or {}, f"{well_known.COMPOSITE_POD_GROUP} {identity.namespace}/{parent}"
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
