"""A pod that is in no gang is a gang of its own."""

from collections.abc import Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, interfaces, observed_gangs, operators
from scheduler.inputs.workloads.groups import pod_group_specs


class StandalonePod(interfaces.GangOperator):
    """The fallback operator, which treats a pod that no other operator recognizes as a gang of one."""

    kind, prefix = identities.STANDALONE, "pod"
    is_provisional = True

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return pod.name

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        return (
            self.gang_identity_of_owner(item["metadata"].get("namespace", ""), owner.name)
            if owner.kind == "Pod"
            else None
        )

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        indexed_pods = tuple(gang_specs.IndexedPod(0, member) for member in members)
        where = f"pod {identity.namespace}/{identity.owner}"
        slots = range(0 if members and all(member.finished for member in members) else 1)
        part = gang_specs.RoleSpec("pod", where, slots, indexed_pods, full=1)
        owner = next((pod_group_specs.as_owner(member) for member in members), pods.Owner())
        # A cleanup pod inherits a larger gang's minimum, so it counts as that gang's last stage.
        whole = gang_specs.MAX_COMPLETIONS if any(map(identities.is_cleanup, members)) else 0
        item = _inherited(members, objects)
        return (gang_specs.GangSpec(identity, owner, where, (part,), item, in_all_stages=whole),)

    def object_with_gang_settings(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> JsonObject:
        return _inherited(objects.members(identity), objects)

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: interfaces.PodControllers, objects: gang_specs.Objects
    ) -> interfaces.Replacement:
        """Return ``AT_ONCE`` if a controller, such as a StatefulSet, recreates the pod under the same name, else ``NONE``."""
        same_name = controllers.complete and not controllers.renamed
        return interfaces.Replacement.AT_ONCE if same_name else interfaces.Replacement.NONE


def _inherited(members: Sequence[pods.Pod], objects: gang_specs.Objects) -> JsonObject:
    """Return the metadata of an independent pod's Job, whose tenant, limits and protection apply to the pod, or {}."""
    for pod in members:
        operator = operators.registry().workloads.get(pod.owner.kind)
        if operator and operator.is_pod_independent_of_siblings(pod, objects):
            return {"metadata": gang_specs.required(objects, operator.kind, pod.namespace, pod.owner.name)["metadata"]}
    return {}
