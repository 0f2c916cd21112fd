"""A base class for operators whose custom resource has pod templates with replica counts and directly owns its pods."""

from abc import abstractmethod
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, interfaces, observed_gangs, watched_kinds


def watch(
    group: str,
    kind: str,
    *versions: str,
    purpose: str = "Each is a gang.",
    failure: watched_kinds.Failure | None = None,
) -> watched_kinds.WatchedKind[JsonObject]:
    """Build an optional watch for a workload CRD. Without the RBAC permission, Muster places its pods individually."""
    return watched_kinds.WatchedKind(group, f"{kind.lower()}s", versions, purpose, kind, failure=failure)


class CustomWorkload(interfaces.WorkloadOperator):
    """An operator for a custom resource whose pods form one gang, except pods that name another gang or group."""

    is_provisional = True

    @abstractmethod
    def templates(self, item: JsonObject) -> Iterator[JsonObject]:
        """Yield all pod templates of an owner."""

    @abstractmethod
    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> Iterable[gang_specs.RoleSpec]:
        """Return the owner's roles in rank order. The templates in `item` already have admission defaults applied."""

    def can_watch_owner_objects(self, objects: gang_specs.Objects) -> bool:
        return objects.is_watched(self.watches[0])

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        item = gang_specs.required(objects, self.kind, identity.namespace, identity.owner)
        owner = gang_specs.owner_of(item, self.watches[0].api_version, self.kind)
        whole = gang_specs.GangSpec(identity, owner, identity.where, (), item)
        if self.describe_owner_completion(identity, item, objects):
            return (whole,)
        # Pods of a previous owner with the same name may still be terminating.
        own = [pod for pod in members if pod.owner.kind != self.kind or pod.owner.uid in (owner.uid, "")]
        every = self.parts(objects.after_admission(identity.namespace, item), identity.where, own)
        parts = tuple(part for part in every if part.indexed_pods or self._joins(identity, part.template, objects))
        optional = sum(part.optional for part in parts)
        return (
            replace(whole, parts=parts, spare_parts=optional, suspended=self.is_owner_suspended(identity, objects)),
        )

    def _joins(self, identity: observed_gangs.Identity, template: JsonObject, objects: gang_specs.Objects) -> bool:
        """Return whether a template's pods will join this gang. Kueue or the user may have assigned them to another."""
        metadata = {**(template.get("metadata") or {}), "name": identity.owner, "namespace": identity.namespace}
        spec = {"schedulingGroup": (template.get("spec") or {}).get("schedulingGroup") or {}}
        pod = pods.read({"metadata": metadata, "spec": spec})
        gang = self.gang_as_child(pod, identity.owner, objects)
        return gang is None or gang.kind in (self.kind, identities.STANDALONE)  # what-if also runs without the CRD

    def gang_as_child(self, pod: pods.Pod, owner: str, objects: gang_specs.Objects) -> observed_gangs.Identity | None:
        """Return the gang that a pod would belong to if its controller were the object of this kind named `owner`."""
        controller = pods.Owner(self.watches[0].api_version, self.kind, owner)
        return identities.gang_of(replace(pod, owner=controller), objects)

    def should_gate_pod_without_claims(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: gang_specs.Objects
    ) -> bool:
        try:
            parts = self.build_gang_specs(identity, (), objects)[0].parts
        except gang_specs.NotYet:
            return True  # the operator has seen its object before Muster has
        return any(part.slots and not part.optional and gang_specs.has_devices(part.template) for part in parts)

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the owner would recreate the gang's pods. It would not if all device roles are scaled to zero."""
        if not super().would_recreate_missing_pods(stage, objects):
            return False
        try:
            parts = self.parts(
                objects.after_admission(stage.namespace, self.object_with_gang_settings(stage, objects)),
                stage.where,
                (),
            )
            needed = any(part.slots and gang_specs.has_devices(part.template) for part in parts)
        except ValueError:
            return True
        return needed or not self.any_template_requests_devices(stage, objects)

    def any_template_requests_devices(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        try:
            item = objects.after_admission(identity.namespace, self.object_with_gang_settings(identity, objects))
        except ValueError:
            return True  # the webhook would reject the pods because of their device requests
        return any(map(gang_specs.has_devices, self.templates(item)))
