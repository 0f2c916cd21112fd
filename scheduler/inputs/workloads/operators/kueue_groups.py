"""The gangs that Kueue defines itself: plain pod groups, and prebuilt Workloads that have no job yet."""

from collections.abc import Sequence

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import reasons
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, identities, interfaces, observed_gangs, well_known
from scheduler.inputs.workloads.groups import pod_group_specs


class KueuePodGroup(interfaces.GangOperator):
    """The operator that forms a gang from the pods of a Kueue plain pod group."""

    kind, prefix = well_known.KUEUE_POD_GROUP, "kueue-podgroup"

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        """Return the pod's Kueue pod group, or "" for a StatefulSet pod that Kueue admits before the whole group exists.

        A StatefulSet may create each pod only after the previous one is ready, so a gang of all its pods would wait
        forever.
        """
        whole = well_known.KUEUE_TOTAL in pod.annotations and pod.annotations.get(well_known.KUEUE_FAST) != "true"
        return identities.kueue_group_of(pod) if whole or pod.owner.kind != "StatefulSet" else ""

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        """Return the pod group's gang if the Workload is owned only by pods and has no controller, else None."""
        metadata = item["metadata"]
        of_pods = not owner.kind and {each.get("kind") for each in metadata.get("ownerReferences") or ()} == {"Pod"}
        return self.gang_identity_of_owner(metadata.get("namespace", ""), metadata["name"]) if of_pods else None

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang of a Kueue plain pod group, whose size is annotated on its pods.

        If the size includes StatefulSet pods that are placed individually, the gang has only the other existing pods,
        because the set may not create its next pod until these run.
        """
        where = f"pod group {identity.namespace}/{identity.owner}"
        size = pod_group_specs.agreed_size(members, well_known.KUEUE_TOTAL, where)
        if objects.has_standalone_pod(identity.namespace, identity.owner):
            living = sum(not (member.is_finished_or_abandoned or member.deleting) for member in members)
            unfinished = sum(not member.is_finished_or_abandoned for member in members)
            size = min(size, max(1, (living or unfinished) + sum(member.phase == "Succeeded" for member in members)))
        indexed_pods = tuple(gang_specs.IndexedPod(_kueue_index(member), member) for member in members)
        return (_sized(identity, indexed_pods, where, size, well_known.KUEUE_TOTAL),)


class PrebuiltWorkload(interfaces.GangOperator):
    """The operator for the podless placeholder gang of a prebuilt Kueue Workload that has no job yet."""

    kind, prefix = identities.PREBUILT, "workload"

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return ""

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        metadata = item["metadata"]
        return (
            self.gang_identity_of_owner(metadata.get("namespace", ""), metadata["name"])
            if kueue.is_unclaimed(metadata)
            else None
        )

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        raise gang_specs.NotYet(f"the job of {identity.where}")


def _sized(
    identity: observed_gangs.Identity, indexed_pods: tuple[gang_specs.IndexedPod, ...], where: str, size: int, key: str
) -> gang_specs.GangSpec:
    """Describe a gang of `size` pods minus the succeeded pods. Like Kueue, count succeeded pods that are being deleted.

    Raises
    ------
    NotYet
        There are too many active pods, but Kueue still gates the excess and will delete it.
    BadInput
        Too many active pods have passed Kueue's gate.
    """
    size -= sum(indexed.pod.phase == "Succeeded" for indexed in indexed_pods)
    living = [
        indexed.pod for indexed in indexed_pods if not indexed.pod.is_finished_or_abandoned and not indexed.pod.deleting
    ]
    if sum(well_known.KUEUE_ADMISSION_GATE not in pod.gates for pod in living) <= size < len(living):
        raise gang_specs.NotYet(
            f"Kueue to delete {reasons.format_count(len(living) - size, 'pod')} above the size of {where}"
        )
    if len(living) > size:
        raise bad_input.BadInput(
            f"has {len(living)} pods, but its size allows only {size} that have not succeeded",
            file=where,
            field=f"metadata.annotations[{key}]",
            remedy="raise the size, or delete the extra pods",
        )
    return gang_specs.GangSpec(
        identity,
        pod_group_specs.eldest([indexed.pod for indexed in indexed_pods]),
        where,
        (pod_group_specs.mixed_role(where, indexed_pods, size),),
    )


def _kueue_index(pod: pods.Pod) -> int | None:
    key = pod.annotations.get(well_known.KUEUE_INDEX_LABEL) or well_known.KUEUE_INDEX
    return gang_specs.index(pod, key)
