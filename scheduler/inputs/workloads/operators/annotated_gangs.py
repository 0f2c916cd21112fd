"""Gangs defined by ``muster.dev/gang-name`` on their pods, which takes precedence over every other operator."""

from collections.abc import Collection, Container, Sequence
from dataclasses import replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import (
    gang_specs,
    identities,
    interfaces,
    observed_gangs,
    operators,
    recreated_owners,
    replacements,
    well_known,
)
from scheduler.inputs.workloads.groups import group_labels, pod_group_specs


class Annotated(interfaces.GangOperator):
    """The operator for pods with Muster's gang name annotation, set by the user or by the Kueue admission check."""

    kind, prefix = identities.ANNOTATED, "gang"
    grouping_keys = (names.GANG_NAME,)

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return identities.written_name(pod)

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        """Return the gang named in a Workload's templates, or else a gang named after its `UnwatchedJob` owner, or None.

        Elastic jobs, such as autoscaling Ray clusters, get no generated name, because they have no fixed size to
        annotate.
        """
        name, elastic = _gang_name(item, owner), gang_specs.annotations(item).get(well_known.KUEUE_ELASTIC) == "true"
        if not name and owner.kind in operators.registry().unwatched_jobs and not elastic:
            name = f"{owner.kind.lower()}-{owner.name}"
        return self.gang_identity_of_owner(item["metadata"].get("namespace", ""), name) if name else None

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe a gang from the name and size annotations on its pods.

        Pods beyond the size also join it, such as a rolling update's surge pods or pods that an autoscaler adds.
        """
        where = f"gang {identity.namespace}/{identity.owner}"
        for member in members:
            _same_name(member)
        members = pod_group_specs.latest_run(
            recreated_owners.without_former(members), lambda pod: pod_group_specs.written_size(pod, names.GANG_SIZE)
        )
        size = pod_group_specs.agreed_size(members, names.GANG_SIZE, where)
        size += _has_late_pod(members, size) - sum(map(gang_specs.has_succeeded, members))
        living = sum(not member.is_finished_or_abandoned and not member.deleting for member in members)
        elastic = any(names.MIN_MEMBER in member.annotations for member in members)
        least = 0 if living <= size or elastic else max(1, size)
        in_part = elastic or living > size  # the last ranks are optional
        indexed_pods = tuple(
            gang_specs.IndexedPod(None, pod, turn=(0, in_part and not group_labels.leads(pod), False))
            for pod in members
        )
        part = replace(pod_group_specs.mixed_role(where, indexed_pods, max(living, size)), full=size)
        owner, item = pod_group_specs.eldest(members), self.object_with_gang_settings(identity, objects)
        return (gang_specs.GangSpec(identity, owner, where, (part,), item, min_member=least),)

    def find_owner_object(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> JsonObject | None:
        """Return the labels and annotations of the job after which the admission check has named a gang."""
        prefix, _, name = identity.owner.partition("-")
        kind = next((kind for kind in operators.registry().unwatched_jobs if kind.lower() == prefix), "")
        if not kind or (item := objects.get(kind, identity.namespace, name)) is None:
            return None
        notes = {key: text for key, text in gang_specs.annotations(item).items() if key != names.GANG_NAME}
        return {"metadata": {"labels": gang_specs.labels(item), "annotations": notes}}

    def should_gate_pod_without_claims(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: gang_specs.Objects
    ) -> bool:
        """Always gate a pod without claims, because the first pod does not show whether later pods will need devices."""
        return True

    def predict_pod_recreation(
        self, identity: observed_gangs.Identity, controllers: interfaces.PodControllers, objects: gang_specs.Objects
    ) -> interfaces.Replacement:
        return replacements.by_controllers(identity.namespace, controllers, objects)

    def shows_signs_of_restart(
        self, identity: observed_gangs.Identity, controllers: Collection[tuple[str, str]], objects: gang_specs.Objects
    ) -> bool:
        return any(kind in operators.registry().unwatched_jobs for kind, _ in controllers)


def _gang_name(item: JsonObject, owner: pods.Owner) -> str:
    """Return the gang name on all of a Workload's device templates, or "" if they have none or disagree."""
    sets = ((each.get("name"), each.get("template") or {}) for each in (item.get("spec") or {}).get("podSets") or ())
    templates = [template for name, template in sets if _named(template) or name != identities.late_pod_set(owner.kind)]
    claiming = list(filter(gang_specs.has_devices, templates))
    gang_names = set(map(_named, claiming or templates))
    return gang_names.pop() if len(gang_names) == 1 else ""


def _named(template: JsonObject) -> str:
    return (
        gang_specs.annotations(template).get(names.GANG_NAME) or gang_specs.labels(template).get(names.GANG_NAME) or ""
    )


def _has_late_pod(members: Sequence[pods.Pod], size: int) -> bool:
    """Return whether the gang's late-created pod, such as a launcher, exists or existed when the other pods were placed."""
    marked = [pod for pod in members if names.LATE_POD in pod.annotations]
    return any(
        pod.annotations[names.LATE_POD] == names.THIS_POD or pod_group_specs.planned_size(pod) > size for pod in marked
    )


def _same_name(pod: pods.Pod) -> None:
    """Raise `BadInput` if a pod's gang name label and annotation differ."""
    label, note = pod.labels.get(names.GANG_NAME), pod.annotations.get(names.GANG_NAME)
    if label and note and label != note:
        raise bad_input.BadInput(
            f"differs from the annotation, {note}",
            file=f"pod {pod.key}",
            field=f"metadata.labels[{names.GANG_NAME}]",
            value=label,
            remedy="set only one of the two, or the same value in both",
        )
