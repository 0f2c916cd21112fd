"""Treats a PodGang of Grove, on which NVIDIA Dynamo builds, as a gang with one role for each PodClique.

Grove creates all pods at once, behind a gate of its own. ``startsAfter`` only delays their containers.
"""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import custom_workloads, gang_specs, identities, interfaces, observed_gangs

KIND = "PodGang"
POD_GANG, CLIQUE = "grove.io/podgang", "grove.io/podclique"
POD_GANGS = custom_workloads.watch("scheduler.grove.io", KIND, "v1alpha1")


class PodGang(interfaces.GangOperator):
    """The operator that forms a gang from the pods of a PodGang, unless they name a pod group."""

    kind, prefix = KIND, "podgang"
    watches, grouping_keys = (POD_GANGS,), (POD_GANG,)
    is_service = is_provisional = recreates_controllers = True

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return ""

    def is_preempted_separately(self, pod: pods.Pod) -> bool:
        """Return whether this is one of Grove's pods. A frontend or router also serves the workers of other PodGangs."""
        return CLIQUE in pod.labels

    def find_adopting_gang(
        self, own: interfaces.GangOperator, pod: pods.Pod, objects: gang_specs.Objects
    ) -> observed_gangs.Identity | None:
        """Return the PodGang of an otherwise standalone pod, provided that Muster may watch PodGangs."""
        name = pod.labels.get(POD_GANG) if own.kind == identities.STANDALONE else None
        return self.gang_identity_of_owner(pod.namespace, name) if name and objects.is_watched(POD_GANGS) else None

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        item = gang_specs.required(objects, KIND, identity.namespace, identity.owner)
        spec = item.get("spec") or {}
        if not spec.get("podgroups"):
            raise gang_specs.NotYet(f"Grove to list the pod groups of {identity.where}")
        configs = filter(_level, spec.get("topologyConstraintGroupConfigs") or ())
        shared = {name: config for config in configs for name in config.get("podGroupNames") or ()}
        parts = tuple(_part(group, shared.get(group["name"]), identity.where, members) for group in spec["podgroups"])
        # The level of a set that has all devices becomes the gang's. Grove ensures that it is no wider.
        sets = {part.together for part in parts if part.claims and part.slots}
        level = "" if len(sets) == 1 and all(sets) else _level(spec)
        owner = gang_specs.owner_of(item, POD_GANGS.api_version, KIND)
        return (gang_specs.GangSpec(identity, owner, identity.where, parts, item, required=level),)

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return not self.describe_why_owner_stopped(stage, objects)

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: interfaces.PodControllers, objects: gang_specs.Objects
    ) -> interfaces.Replacement:
        return (
            interfaces.Replacement.SOON
            if self.would_recreate_missing_pods(identity, objects)
            else interfaces.Replacement.NONE
        )


def _part(group: JsonObject, shared: JsonObject | None, where: str, members: Sequence[pods.Pod]) -> gang_specs.RoleSpec:
    """Build the role of a PodClique's existing pods. `shared` is a topology constraint that it has with others."""
    name, level = group["name"], _level(group)
    where = f"{where}, pod group {name}"
    own = tuple(gang_specs.IndexedPod(None, pod) for pod in members if pod.labels.get(CLIQUE) == name)
    least = gang_specs.amount(group.get("minReplicas"), 1, where, "minReplicas")
    count = max(least, sum(not (each.pod.is_finished_or_abandoned or each.pod.deleting) for each in own))
    part = gang_specs.RoleSpec(
        name, where, range(count), own, numbered=False, full=count, least=least or min(1, count), required=level
    )
    if shared is None:
        return part
    if level and count:  # a role has only one level, so its own becomes a segment of all its pods
        part = replace(part, segment=gangs.Segment(count, level), least=count)
    return replace(part, required=_level(shared), together=shared.get("name") or shared["podGroupNames"][0])


def _level(item: JsonObject) -> str:
    return str(((item.get("topologyConstraint") or {}).get("packConstraint") or {}).get("required") or "")
